package fsm

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/session"
)

// TestNoInterleavingRepeatsAMessage tries every order of events in which a client publishes two
// QoS 2 messages, one after another and with the same packet identifier, while the client's node or
// the node of the only subscriber fails at any moment. The subscriber's session must get each
// message exactly once, in order.
//
// The nodes are reduced to the rules of the broker (engine/publish_qos2.go and forward/reroute.go):
//
//   - A node records when each exchange started. For a message with DUP, it also records when the
//     connection started.
//   - The owner of the subscriber's session takes a message unless it knows that the session has
//     had it. It accepts the message when all its earlier proposals are applied, even if the
//     session has had the message.
//   - The publisher's node answers when the message is accepted and all nodes know that its
//     packet identifier is in use.
//   - Messages that a failed node has not accepted go to its successor. Messages that it has
//     sent are no longer accepted, and their publisher repeats those that were not answered.
func TestNoInterleavingRepeatsAMessage(t *testing.T) {
	for name, losses := range map[string]string{
		"the publisher's node fails": "a", "the subscriber's node fails": "h", "both fail": "ah",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			seen := make(map[string]bool)
			var walk func(path []string)
			walk = func(path []string) {
				x := newExchanges(losses)
				for _, step := range path {
					x.steps()[step]()
				}
				k := x.key()
				if seen[k] {
					return
				}
				seen[k] = true
				steps := sortedNames(x.steps())
				for _, step := range steps {
					walk(append(slices.Clip(path), step))
				}
				if len(steps) == 0 {
					require.Equal(t, []string{"1", "2"}, x.received(), path)
				}
			}
			walk(nil)
			t.Logf("%d states", len(seen))
			require.Greater(t, len(seen), 20)
		})
	}
}

// exchanges is the state of the model: a client that publishes at node a, or at b after a fails,
// and a session at node h, or at its successor.
type exchanges struct {
	nodes     map[string]*scenario // that are there; all apply the same commands
	clocks    map[string]*dedup.Clock
	losses    string
	at        string // where the client is connected
	connected uint64 // when, for that node
	owner     string // of the subscriber's session
	epoch     uint64 // of the client's last claim

	message  int // that the client publishes now; 3 when it is through
	answered bool
	sent     bool // on this connection
	attempts int  // to publish the message
	onTheWay []transmission
	proposed []proposed
}

// transmission is a message on its way to the subscriber's node.
type transmission struct {
	from     string // the publisher's node, which is told when the message is accepted
	payload  string
	origin   session.Origin
	rerouted bool // it had been sent to a node that failed
}

// proposed is a change that the owner of the session has proposed, and the transmission that caused
// it.
type proposed struct {
	cmd []byte
	of  transmission
}

func newExchanges(losses string) *exchanges {
	x := &exchanges{
		nodes: make(map[string]*scenario), clocks: make(map[string]*dedup.Clock), losses: losses,
		at: "a", owner: "h", message: 1,
	}
	for _, node := range []string{"a", "b", "h", "x"} {
		x.nodes[node] = newScenario()
		x.clocks[node] = dedup.NewClock(x.nodes[node].state.Applied)
	}
	for _, line := range []string{
		"up a", "up b", "up h", "up x", "claim a pub", "move a pub 1 - none",
		"claim h sub", "move h sub 2 - none",
	} {
		x.everywhere(func(s *scenario) { s.do(strings.Fields(line)) })
	}
	x.epoch = 1
	x.connected = x.clocks["a"].Next()
	return x
}

func (x *exchanges) everywhere(fn func(s *scenario)) {
	for _, s := range x.nodes {
		fn(s)
	}
}

func (x *exchanges) apply(node string, cmd []byte) {
	x.everywhere(func(s *scenario) { _ = s.state.Apply(s.index, node, cmd) })
}

func (x *exchanges) state() *State { return x.nodes["x"].state }

func (x *exchanges) received() (payloads []string) {
	for _, e := range x.state().session("sub").Entries {
		payloads = append(payloads, string(e.Msg.Payload))
	}
	return payloads
}

func (x *exchanges) key() string {
	taken := x.state().session("pub").Received
	return fmt.Sprint(x.losses, x.at, x.owner, x.message, x.answered, x.sent, x.attempts, x.onTheWay,
		x.proposed, x.received(), taken)
}

func (x *exchanges) steps() map[string]func() {
	steps := make(map[string]func())
	if x.message <= 2 && !x.sent {
		steps["publish"] = x.publish
	}
	if x.answered {
		steps["release"] = x.release
	}
	for i := range x.onTheWay {
		steps[fmt.Sprint("arrive ", i)] = func() { x.arrive(i) }
	}
	if len(x.proposed) > 0 {
		steps["commit"] = x.commit
	}
	for _, node := range x.losses {
		steps["lose "+string(node)] = func() { x.lose(string(node)) }
	}
	return steps
}

// publish sends the message. This can happen once on each connection.
func (x *exchanges) publish() {
	x.sent = true
	x.attempts++
	if _, taken := x.state().session("pub").Received[7]; taken {
		x.answered = true // the node knows that everybody has the message
		return
	}
	o := session.Origin{PacketID: 7, At: x.clocks[x.at].Next()}
	if x.attempts > 1 {
		o.Again = x.connected
	}
	x.onTheWay = append(x.onTheWay, transmission{
		from: x.at, payload: fmt.Sprint(x.message), origin: o,
	})
}

func (x *exchanges) arrive(i int) {
	m := x.onTheWay[i]
	x.onTheWay = slices.Delete(x.onTheWay, i, i+1)
	owner := x.nodes[x.owner].state
	to := dedup.Recipient{Kind: dedup.Session, Name: "sub"}
	if !owner.Delivered.Take("pub", &m.origin, to, m.rerouted) {
		// What the session has may not be committed yet.
		x.proposed = append(x.proposed, proposed{NoChangesCommand(), m})
		return
	}
	last := owner.session("sub").Top
	last += uint64(len(x.proposed))
	var e Encoder
	e.Add(&Changes{ClientID: "sub", Epoch: 2, Entries: []session.Entry{{
		Seq: last + 1, QoS: 2, Fresh: true, Msg: &session.Message{
			TopicName: "t", Payload: []byte(m.payload), Publisher: "pub", Origin: &m.origin,
		},
	}}})
	x.proposed = append(x.proposed, proposed{e.Take(), m})
}

func (x *exchanges) commit() {
	p := x.proposed[0]
	x.proposed = x.proposed[1:]
	x.apply(x.owner, p.cmd)
	x.accept(p.of)
}

// accept tells the publisher's node that the message was accepted.
func (x *exchanges) accept(m transmission) {
	if m.from != x.at || !x.sent || x.answered || m.payload != fmt.Sprint(x.message) {
		return
	}
	x.identifier(true)
	x.answered = true
}

func (x *exchanges) identifier(taken bool) {
	var e Encoder
	e.Add(&Changes{ClientID: "pub", Epoch: x.epoch, Received: map[uint16]Identifier{
		7: {Taken: taken, Time: x.clocks[x.at].Next()},
	}})
	x.apply(x.at, e.Take())
}

// release completes the exchange. The client then publishes the next message.
func (x *exchanges) release() {
	x.identifier(false)
	x.message++
	x.answered = false
	x.sent = false
	x.attempts = 0
}

func (x *exchanges) lose(node string) {
	x.losses = strings.ReplaceAll(x.losses, node, "")
	delete(x.nodes, node)
	x.everywhere(func(s *scenario) { s.down(node, "x") })
	if node == x.owner {
		x.failOwner()
	}
	if node == x.at {
		x.reconnect()
	}
}

// failOwner returns messages that were not accepted to their sender, which sends them to the
// successor.
func (x *exchanges) failOwner() {
	x.owner = x.state().Placement("sub").Owner
	for _, p := range x.proposed {
		if x.nodes[p.of.from] != nil {
			x.onTheWay = append(x.onTheWay, p.of)
		}
	}
	x.proposed = nil
	for i := range x.onTheWay {
		x.onTheWay[i].rerouted = true
	}
}

// reconnect connects the client to another node, which gets its session.
func (x *exchanges) reconnect() {
	x.onTheWay = nil // what the failed node had sent is not accepted any more
	x.at = "b"
	x.sent = false
	x.answered = false
	claim := Claim{ClientID: "pub"}
	x.apply("b", claim.Command())
	o := x.state().Placement("pub")
	x.epoch = o.Epoch
	move := Move{
		ClientID: "pub", Claimed: Claimed{o.Epoch, o.Owner}, Expiry: 60, From: math.MaxUint64 - 1,
	}
	x.apply("b", move.Command())
	x.connected = x.clocks["b"].Next()
}
