package node

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantees 7 and 11: x and y have the members of a shared group, and cannot take a message. Only
// if the queues on both are full, it is dropped, and at once. A message that is handed on from a
// session is kept waiting instead, since its session still has it.
func TestMessageThatIsPassedOnWhileQueuesAreFull(t *testing.T) {
	const group = "$share/g/t"
	for name, c := range map[string]struct {
		x, y    byte // their answers for two seconds, after which x takes the message
		patient bool
		takes   time.Duration
	}{
		"all are full":               {x: relayFull, y: relayFull},
		"one has room":               {x: relayFull, y: relayTaken},
		"a member moves":             {x: relayMoving, y: relayFull, takes: 2 * time.Second},
		"this is not known yet":      {x: relayNoMember, y: relayFull, takes: 2 * time.Second},
		"handed on, and all is full": {x: relayFull, y: relayFull, patient: true, takes: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newSending(t, "x", "y")
				for _, node := range []string{"x", "y"} {
					n.State().SetRoute(node, group, fsm.Members{All: 1, Queuing: 1})
				}
				began := time.Now()
				var asked []string
				*n.Member.Internals().Replicator = calling{n.Replicator(), func(node string) ([]byte, error) {
					switch {
					case node == "y":
						return membership.NewAnswer(c.y), nil
					case time.Since(began) >= 2*time.Second:
						return membership.NewAnswer(relayTaken), nil
					}
					return membership.NewAnswer(c.x), nil
				}, &asked}
				p := &relay{
					msg: &core.Message{TopicName: "t", QoS: 1}, group: group, redelivery: c.patient,
					until: time.Now().Add(relayTimeout),
				}
				require.Equal(t, packets.Success, n.relayOne(p))
				require.InDelta(t, c.takes, time.Since(began), float64(2*engine.RelayInterval))
				if c.takes == 0 && c.y == relayFull {
					slices.Sort(asked)
					require.Equal(t, []string{"x", "y"}, asked)
				}
				(*n.Member.Internals().Cancel)()
			})
		})
	}
}
