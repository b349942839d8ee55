package inspect

import (
	"fmt"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// bridgePatience is how long the problem of a bridge must have lasted before it degrades the
// health. A bridge usually gets over a broken connection sooner.
const bridgePatience = 5 * time.Second

// statusAnswer is the answer of a node to a request for its status.
type statusAnswer struct {
	NodeStatus
	Bridges  []inventory.Bridge `json:",omitempty"`
	Problem  string             `json:",omitempty"` // see shoal.ClusterReport
	Warnings []string           `json:",omitempty"` // those of the program, and of the limits
	Problems []string           `json:",omitempty"` // those of the limits
	Common   *common            `json:",omitempty"` // nil for a witness
}

// addBridges adds the problems of a node's bridges, and a warning for those with dead letters.
func (s *ClusterStatus) addBridges(node string, a *statusAnswer) {
	for i := range a.Bridges {
		b := &a.Bridges[i]
		switch lasted := a.Time.Sub(b.ProblemSince); {
		case b.Problem != "" && lasted >= bridgePatience:
			s.Problems = append(s.Problems, bridgeProblem(node, b, lasted))
		case b.DeadLetters > 0:
			s.Warnings = append(s.Warnings, fmt.Sprintf("%s keeps %s: send them again or "+
				"discard them, before they expire", titleOf(b), counted(b.DeadLetters, "dead letter")))
		}
	}
}

// titleOf returns how the status calls a bridge, or a subscription that is listed as one.
func titleOf(b *inventory.Bridge) string {
	if strings.HasPrefix(b.Name, naming.SubscriptionLetters) {
		return b.Name
	}
	return "bridge " + b.Name
}

// bridgeProblem describes a problem.
func bridgeProblem(node string, b *inventory.Bridge, lasted time.Duration) string {
	who := titleOf(b)
	if node != "" {
		who += " on node " + node
	}
	facts := []string{"no backlog"}
	if b.Queued > 0 {
		facts[0] = fmt.Sprintf("a backlog of %s, the oldest %v old", counted(b.Queued, "message"),
			b.OldestAge.Round(time.Second))
	}
	for _, q := range b.Queues {
		if len(b.Queues) > 1 && q.Queued > 0 {
			facts = append(facts, fmt.Sprintf("%d in %s, the oldest %v old", q.Queued,
				titleOfQueue(q.Name), q.OldestAge.Round(time.Second)))
		}
		if q.Dropped > 0 {
			facts = append(facts, fmt.Sprintf("%d dropped from %s", q.Dropped, titleOfQueue(q.Name)))
		}
	}
	if b.DeadLetters > 0 {
		facts = append(facts, counted(b.DeadLetters, "dead letter"))
	}
	return fmt.Sprintf("%s has been failing for %v (%s): %.300s", who, lasted.Round(time.Second),
		strings.Join(facts, "; "), b.Problem)
}

func titleOfQueue(name string) string {
	if name == "" {
		return "the main queue"
	}
	return "the queue " + name
}

// counted returns a number with its noun.
func counted(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
