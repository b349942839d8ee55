package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
)

// Guarantees 4 and 7: the session of a member ends, and other members get its messages. Meanwhile
// the cluster removes this node, which joins again and inherits the session with these messages.
// The end must not delete it.
func TestRemovedNodeDoesNotForgetWhatItInherits(t *testing.T) {
	const group = "$share/g/t"
	for name, removed := range map[string]bool{"removed": true, "not removed": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newSending(t, "x")
				var proposed [][]byte
				*n.Member.Internals().Replicator = proposing{n.Replicator().(idle), &proposed}
				n.finishChange(4)
				n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
				n.State().SetRoute("x", group, fsm.Members{All: 1, Online: 1})
				m := n.member("m", group)
				*m.Internals().Expiry = 60
				m.Internals().SetDurable(true)
				m.Queue().Push(core.Entry{
					Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1, Share: group,
				})
				n.logStore.Internals().Propose()
				go m.End()
				synctest.Wait()
				if removed {
					n.State().Leave(5, "self")
					n.State().Enter("self", fsm.Member{Since: 6})
					n.finishChange(6)
				}
				count := func() int {
					n.sent.mu.Lock()
					defer n.sent.mu.Unlock()
					return len(proposed)
				}
				before := count()
				if !removed {
					n.take()[0].done(nil) // x accepts the message
				}
				time.Sleep(2 * engine.RedeliverTimeout)
				synctest.Wait()
				n.logStore.Internals().Propose()
				require.Equal(t, removed, count() == before)
			})
		})
	}
}

// Guarantee 7: this node was sending a message to a member on a node that is lost, and has
// inherited the member's session from the shared store, with the message. No other member may get
// it, even if no other node knows of it yet.
func TestHeirDoesNotChooseAgainWhatItHas(t *testing.T) {
	const group = "$share/g/t"
	o := &core.Origin{PacketID: 7, At: 3}
	for name, has := range map[string]bool{"it has it": true, "it does not": false} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t, "x", "y")
			n.State().SetRoute("y", group, fsm.Members{All: 1, Online: 1})
			msg := &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: o}
			if has {
				n.RestoreSession(&engine.FailoverSession{ClientID: "m", Stored: &fsm.Session{Entries: []core.Entry{{
					Seq: 1, Fresh: true, Share: group, QoS: 2, Msg: msg,
				}}}})
			}
			n.Forwarder.Internals().RedeliverGroups(forward.OutgoingBatchFixture{Picks: []forward.GroupPick{{
				Groups: []string{group}, Wait: ack.NewPending(nil), Origin: o, Msg: msg,
			}}}.Build())
			require.Equal(t, has, len(n.take()) == 0)
		})
	}
}
