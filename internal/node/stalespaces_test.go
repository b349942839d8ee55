package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a member of a shared group gets a message that is handed on. In the same commit, the
// shared store refuses a session that this node has lost. Only if that is the member's own session,
// the message may be lost, and the sender must give it to another member.
func TestOnlyTheLossOfTheTakerIsAnError(t *testing.T) {
	const group = "$share/g/t"
	lost := &fsm.Placement{Node: "x", Owner: "x", Epoch: 3, MovedEpoch: 3, FailoverIndex: 9}
	for name, c := range map[string]struct {
		gone string
		want packets.ReasonCode
	}{
		"another session is lost": {"other", packets.Success},
		"the member is lost":      {"m", packets.ServerUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t)
			*n.Member.Internals().Replicator = agreeing{n.Replicator().(idle)}
			store := &heldStore{stale: []string{kv.SessionPrefix + c.gone}}
			j := kv.NewFencedWriter(store, n.b.Internals().Log, nil, nil)
			shareLog(n.clusterNode, j)
			*j.Internals().Stale = n.checkStale
			*j.Internals().ProposeDedup = func(_ [][]byte, wait *ack.Pending) {}
			fence := kv.Fence{Epoch: 3, Step: 2}
			for _, id := range []string{"m", "other"} {
				n.State().Facts().Placements[id] = &fsm.Placement{
					Node: "self", Owner: "self",
					Epoch: 3, MovedEpoch: 3, FailoverIndex: 2,
				}
			}
			m := n.member("m", group)
			*m.Internals().Expiry, *m.Internals().Fence, *m.Internals().Durable = 60, fence, true
			j.Write(kv.SessionPrefix+"other", fence, nil, kv.Op{Space: kv.SessionPrefix + "other"})

			result := make(chan packets.ReasonCode, 1)
			e := core.Entry{
				Msg: &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 1},
				QoS: 1, Share: group,
			}
			n.b.Internals().Redeliver([]core.Entry{e}, func(_ *core.Entry, given bool, code packets.ReasonCode) {
				require.True(t, given)
				result <- code
			})
			require.Empty(t, result)
			n.State().Facts().Placements[c.gone] = lost
			n.logStore.Internals().Propose()
			for j.Writer.Internals().Commit(t.Context()) {
			}
			require.Equal(t, c.want, <-result)
		})
	}
}
