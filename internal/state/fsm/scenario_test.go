package fsm

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

var update = flag.Bool("update", false, "write what scenarios bring into their files")

// TestScenarios runs the files in testdata. Each line is a command, and the indented lines behind
// it are what it brings: its result, what the Node is told, and, for "show", the State. Run it with
// -update after a change that is meant, and read the difference.
//
//	up NODE                             the node takes part, perhaps again
//	down NODE SUCCESSOR                 the node is evicted
//	claim NODE CLIENT [clean] [by=NAME] [will=DELAY] [follows=EPOCH]
//	move NODE CLIENT EPOCH OWNER whole|none|discarded [from=SEQ] [since=INDEX] [SEQ:PAYLOAD …]
//	change NODE CLIENT EPOCH [SEQ:PAYLOAD …] [ended=SEQ] [offline] [filter=F] [forget] [over]
//	committing NODE CLIENT EPOCH …      change, before the node has the result of its move
//	release NODE CLIENT EPOCH           the session has ended
//	accept NODE CLIENT EPOCH            the node accepts the CONNECT
//	begins NODE CLIENT EPOCH            the node begins to publish the will
//	published CLIENT EPOCH              the will was published
//	routes NODE INDEX FILTER=ALL/ONLINE/QUEUING …
//	lock NODE CLIENT MOVED SINCE SEQ:MESSAGE …
//	unlock NODE CLIENT SEQ:MESSAGE …
//	holds CLIENT SEQ:MESSAGE            whether the entry has the lock
//	show
func TestScenarios(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			var out strings.Builder
			s := newScenario()
			for line := range strings.Lines(string(text)) {
				line = strings.TrimRight(line, "\n")
				if strings.HasPrefix(line, "  ") {
					continue
				}
				fmt.Fprintln(&out, line)
				if line != "" && line[0] != '#' {
					for _, brings := range s.do(strings.Fields(line)) {
						fmt.Fprintln(&out, "  "+brings)
					}
				}
			}
			if *update {
				require.NoError(t, os.WriteFile(file, []byte(out.String()), 0o600))
			}
			require.Equal(t, string(text), out.String())
		})
	}
}

// scenario runs commands, and records the calls of the Node by the State.
type scenario struct {
	state *State
	index uint64
	told  []string
}

func newScenario() *scenario {
	s := new(scenario)
	s.state = New(s)
	return s
}

func (s *scenario) tell(format string, args ...any) {
	s.told = append(s.told, fmt.Sprintf(format, args...))
}

func (s *scenario) RouteChanged(filter string, old, now *Route) {
	if now == nil {
		s.tell("node %s has no more subscribers for %s", old.Node, filter)
		return
	}
	s.tell("node %s has subscribers for %s: %v", now.Node, filter, countsOf(now.Members))
}

func (s *scenario) RouteEnded(r *Route, purge func(context.Context)) {
	s.tell("the routes of %s have ended", r.Node)
	purge(context.Background())
}

func (s *scenario) ClientClaimed(node, clientID string, cleanStart bool) {
	s.tell("%s is connected to %s, clean start %v", clientID, node, cleanStart)
}

func (s *scenario) ClaimWithdrawn(owner, clientID string) {
	s.tell("%s was refused, and %s has its session", clientID, owner)
}

func (s *scenario) WillClaimed(node, clientID string, epoch uint64, due bool) {
	if due {
		s.tell("%s must publish the will of %s from epoch %d now", node, clientID, epoch)
	} else {
		s.tell("%s need not publish the will of %s from epoch %d", node, clientID, epoch)
	}
}

func (s *scenario) WillsChanged(_ uint64, clientID string) {
	s.tell("the wills of %s have changed", clientID)
}

func (s *scenario) SessionMoved(clientID, from, to string) {
	s.tell("the session of %s has moved from %q to %s", clientID, from, to)
}

func (s *scenario) SessionTook(clientID string, e *session.Entry) {
	s.tell("the session of %s has message %d", clientID, e.Seq)
}

func (s *scenario) SessionLacks(clientID string, behind uint64) {
	s.tell("the session of %s has no messages behind %d", clientID, behind)
}

func (s *scenario) LocksChanged(_ uint64, messages []Digest) {
	s.tell("%d locks have changed", len(messages))
}

func (s *scenario) LocksAged() { s.tell("the locks have aged") }

func (s *scenario) StoreChanged()                    {}
func (s *scenario) Retain(uint64, *codec.Reader) any { return nil }
func (s *scenario) Table(uint64, *codec.Reader) any  { return nil }
func (s *scenario) Ban(uint64, *codec.Reader) any    { return nil }

func (s *scenario) do(args []string) []string {
	s.told = nil
	var result any
	switch args[0] {
	case "up":
		s.up(args[1])
	case "down":
		s.down(args[1], args[2])
	case "published":
		result = s.state.Apply(s.index, "", WillDoneCommand(args[1], number(args[2])))
	case "holds":
		a := locksOf(args[1], args[2:])[0]
		holder, _ := s.state.LockHolder(a.Message)
		result = holder == a.Holder
	case "show":
		return s.state.describe()
	default:
		cmd, err := commandOf(args)
		if err != nil {
			return []string{err.Error()}
		}
		result = s.state.Apply(s.index, args[1], cmd)
	}
	if result != nil {
		s.told = append([]string{fmt.Sprintf("%+v", result)}, s.told...)
	}
	slices.Sort(s.told[min(1, len(s.told)):])
	return s.told
}

// up is the Node's reaction to a new member.
func (s *scenario) up(node string) {
	s.index++
	e := s.state.PlanRejoin(node)
	if s.state.Enter(node, Member{Since: s.index}) {
		e = s.state.PlanFailover(node, node)
	}
	s.state.ReassignSessions(s.index, e, "self")
	s.state.ReassignRoutes(e)
}

// down is the Node's reaction to the failure of a member.
func (s *scenario) down(node, successor string) {
	s.index++
	s.state.Leave(s.index, node)
	e := s.state.PlanFailover(node, successor)
	s.state.ReassignSessions(s.index, e, "self")
	s.state.ReassignRoutes(e)
}

func number(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}

// entryOf parses "SEQ:PAYLOAD".
func entryOf(arg string) (session.Entry, bool) {
	seq, payload, ok := strings.Cut(arg, ":")
	m := &session.Message{TopicName: "t", Payload: []byte(payload), QoS: 1}
	return session.Entry{Seq: number(seq), Msg: m, QoS: 1}, ok
}

// commandOf returns the command for a line of a scenario.
func commandOf(args []string) ([]byte, error) {
	verb, rest := args[0], args[2:]
	switch verb {
	case "claim":
		c := Claim{ClientID: rest[0]}
		for _, arg := range rest[1:] {
			name, value, _ := strings.Cut(arg, "=")
			switch name {
			case "clean":
				c.CleanStart = true
			case "by":
				c.By = Creator{Known: true, Name: value, Tenant: value}
			case "will":
				c.Will = append(codec.AppendUint(record.New(), number(value)), 1)
			case "follows":
				epoch := number(value)
				c.Follows = &epoch
			}
		}
		return c.Command(), nil
	case "move":
		what := map[string]Moving{"whole": Whole, "none": None, "discarded": Discarded}[rest[3]]
		m := Move{ClientID: rest[0], Claimed: Claimed{number(rest[1]), owner(rest[2])}, What: what}
		m.Expiry = 60
		for _, arg := range rest[4:] {
			if e, is := entryOf(arg); is {
				m.Tail = append(m.Tail, e)
			} else if index, is := strings.CutPrefix(arg, "since="); is {
				m.FailoverIndex = number(index)
			} else {
				m.From = number(strings.TrimPrefix(arg, "from="))
			}
		}
		return m.Command(), nil
	case "change":
		var e Encoder
		e.Add(changesOf(rest))
		return e.Take(), nil
	case "committing":
		e := EncoderAfterMove()
		e.Add(changesOf(rest))
		return e.Take(), nil
	case "lock":
		o := &Placement{MovedEpoch: number(rest[1]), FailoverIndex: number(rest[2])}
		return AcquireLocksCommand(rest[0], o, locksOf(rest[0], rest[3:])), nil
	case "unlock":
		return ReleaseLocksCommand(locksOf(rest[0], rest[1:])), nil
	case "accept":
		return AcceptCommand(rest[0], number(rest[1])), nil
	case "begins":
		return BeginWillCommand(rest[0], number(rest[1])), nil
	case "release":
		return ReleaseCommand(rest[0], number(rest[1])), nil
	case "routes":
		cmd := RoutesCommand(number(rest[0]))
		for _, arg := range rest[1:] {
			filter, members, _ := strings.Cut(arg, "=")
			var m Members
			if _, err := fmt.Sscanf(members, "%d/%d/%d", &m.All, &m.Online, &m.Queuing); err != nil {
				return nil, err
			}
			cmd = AppendRoute(cmd, filter, m)
		}
		return cmd, nil
	}
	return nil, fmt.Errorf("there is no %q", verb)
}

func owner(arg string) string { return strings.TrimPrefix(arg, "-") }

func changesOf(args []string) *Changes {
	c := &Changes{ClientID: args[0], Epoch: number(args[1])}
	for _, arg := range args[2:] {
		name, value, _ := strings.Cut(arg, "=")
		e, isEntry := entryOf(arg)
		switch {
		case isEntry:
			c.Entries = append(c.Entries, e)
		case name == "ended":
			c.Ended = append(c.Ended, number(value))
		case name == "filter":
			c.Subscriptions = map[string][]byte{value: []byte("subscription")}
		case name == "offline":
			c.Meta = &Meta{Expiry: 60, DisconnectedAt: 1000}
		case name == "forget":
			c.Forget = true
		case name == "over":
			c.Over = 1
		}
	}
	return c
}

func begun(will []byte) string {
	if hasBegun(will) {
		return " that may have come"
	}
	return ""
}

// describe returns the contents of the State in a fixed order.
func (s *State) describe() (lines []string) {
	for _, node := range sortedNames(s.members) {
		lines = append(lines, fmt.Sprintf("member %s since %d", node, s.members[node].Since))
	}
	for _, node := range sortedNames(s.failures) {
		lines = append(lines, fmt.Sprintf("failures of %s: %+v", node, s.failures[node]))
	}
	var routes []string
	for filter, r := range s.viewRoutes().own {
		routes = append(routes, fmt.Sprintf("route to %s for %s: %v", r.Node, filter, countsOf(r.Members)))
	}
	slices.Sort(routes)
	lines = append(lines, routes...)
	for id, c := range s.view().all {
		o := c.placement
		if o == nil {
			continue
		}
		line := fmt.Sprintf("%s is connected to %q, its session is at %q, epoch %d, moved in epoch %d, "+
			"failed over at %d", id, o.Node, o.Owner, o.Epoch, o.MovedEpoch, o.FailoverIndex)
		if o.Will != nil {
			line += fmt.Sprintf(", will%s with %q", begun(o.Will), o.Successor)
		}
		for _, d := range o.Due {
			is := "due"
			if d.Waits {
				is = "waits"
			}
			line += fmt.Sprintf(", will%s of epoch %d %s at %s", begun(d.Will), d.Epoch, is, d.Node)
		}
		lines = append(lines, line)
	}
	for _, id := range sortedNames(s.Facts().Sessions()) {
		k := s.session(id)
		line := fmt.Sprintf("stored of %s: disconnected at %d, subscriptions %v, messages", id, k.DisconnectedAt,
			slices.Collect(k.Subscriptions.Filters()))
		for _, e := range k.Entries {
			if e.State != session.Done {
				line += fmt.Sprintf(" %d:%s", e.Seq, e.Msg.Payload)
			}
		}
		lines = append(lines, line)
	}
	return lines
}

func countsOf(m Members) string { return fmt.Sprintf("{%d %d %d}", m.All, m.Online, m.Queuing) }
