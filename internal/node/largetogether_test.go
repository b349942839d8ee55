package node

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/replication"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// applying is a cluster that applies commands when the test calls apply.
type applying struct {
	idle
	commands *[][]byte
	done     *[]func(any, error)
}

func (a applying) ProposeAsync(cmd []byte, done func(any, error)) {
	*a.commands, *a.done = append(*a.commands, cmd), append(*a.done, done)
}

// apply applies the commands that were proposed since the last call, and returns their size.
func (a applying) apply(n *clusterNode) (size int) {
	commands, done := *a.commands, *a.done
	*a.commands, *a.done = nil, nil
	for i, cmd := range commands {
		size += len(cmd)
		done[i](n.State().Apply(1, "self", cmd), nil)
	}
	return size
}

// Large messages for one session that arrive together are replicated one after another. Their
// publishers wait until all of them are. A Replicator would refuse them together, again and again.
func TestLargeMessagesAreReplicatedInTurn(t *testing.T) {
	n := newAgreed(t).n
	c := applying{commands: new([][]byte), done: new([]func(any, error))}
	*n.Member.Internals().Replicator = c
	n.State().Facts().Placements["s"] = &fsm.Placement{Node: "self", Owner: "self"}
	s, r := n.b.Internals().NewSession("s"), n.logStore
	*s.Internals().Expiry = 60
	s.Internals().SetDurable(true)
	s.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 2})
	r.Meta(s)
	payload := make([]byte, 20<<20)
	for range 3 {
		s.Queue().PushRetained(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", Payload: payload}})
	}
	acknowledged := false
	wait := ack.NewPending(func(packets.ReasonCode) { acknowledged = true })
	r.Await(wait, ack.DurabilityQuorum)
	wait.Finish(packets.Success)
	for i := range 3 {
		require.False(t, acknowledged)
		r.Internals().Propose()
		require.Less(t, c.apply(n), replication.MaxUnreplicatedBytes)
		require.Len(t, n.State().Stored("self", "s").Stored.Entries, i+1)
	}
	require.True(t, acknowledged)
	require.Zero(t, r.Internals().Bytes.Load())
}

// A large message for many sessions is replicated once, and not once for each of them. So are many
// messages that are large together.
func TestLargeMessagesForManySessionsAreReplicatedOnce(t *testing.T) {
	for _, messages := range []int{1, 20} {
		n := newAgreed(t).n
		c := applying{commands: new([][]byte), done: new([]func(any, error))}
		*n.Member.Internals().Replicator = c
		const sessions, size = 30, 3 << 20
		payload := make([]byte, size/messages)
		var list []*core.Message
		for i := range messages {
			list = append(list, &core.Message{ID: engine.MsgID{Number: uint64(i)}, Payload: payload})
		}
		r := n.logStore
		for i := range sessions {
			id := fmt.Sprint(i)
			n.State().Facts().Placements[id] = &fsm.Placement{Node: "self", Owner: "self"}
			s := n.b.Internals().NewSession(id)
			*s.Internals().Expiry = 60
			s.Internals().SetDurable(true)
			r.Meta(s)
			for _, m := range list {
				s.Queue().PushRetained(core.Entry{QoS: 1, Msg: m})
			}
		}
		replicated := 0
		for r.Internals().Bytes.Load() > 0 {
			r.Internals().Propose()
			replicated += c.apply(n)
		}
		require.Less(t, replicated, 2*size)
		for i := range sessions {
			require.Len(t, n.State().Stored("self", fmt.Sprint(i)).Stored.Entries, messages)
		}
	}
}
