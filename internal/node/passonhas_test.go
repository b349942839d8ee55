package node

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a message for a shared group was sent to a node that is lost, and a member on this
// node gets it instead. This node records that the group has the message, so that the group does
// not get it again when the publisher repeats it.
func TestGroupHasWhatWasSentToALostNode(t *testing.T) {
	const group = "$share/g/t"
	n := newSending(t, "x")
	m := n.member("m", group)
	origin := &core.Origin{PacketID: 7, At: 3}
	msg := &core.Message{
		ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 2, Publisher: "p",
		Origin: origin,
	}
	n.Forwarder.Internals().RedeliverGroups(forward.OutgoingBatchFixture{
		Picks: []forward.GroupPick{{Groups: []string{group}, Msg: msg, Wait: ack.NewPending(nil), Origin: origin}},
	}.Build())
	require.Equal(t, 1, m.Queue().Len())
	*n.Member.Internals().Replicator = proposing{n.Replicator().(idle), new([][]byte)}
	go n.logStore.Run(t.Context())
	has, err := n.anyNodeDelivered(t.Context(), &core.Message{
		Publisher: "p",
		Origin:    &core.Origin{PacketID: 7, At: 9, Again: 5},
	}, group)
	require.NoError(t, err)
	require.True(t, has)
}

// Guarantees 6 and 7: this node passes a QoS 2 message for a shared group on to another node. The
// group has the message only when a member has it. If the publisher sends the message again
// meanwhile, it must not be taken for a repetition before that is certain.
func TestGroupHasWhatIsPassedOnWhenAMemberHasIt(t *testing.T) {
	const group = "$share/g/t"
	for name, taken := range map[string]bool{"taken": true, "refused": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newSending(t, "x", "y")
				n.State().SetRoute("y", group, fsm.Members{All: 1, Online: 1})
				begin := time.Now()
				*n.Member.Internals().Replicator = calling{n.Replicator(), func(string) ([]byte, error) {
					if taken && time.Since(begin) > relayTimeout/2 {
						return membership.NewAnswer(relayTaken), nil
					}
					return nil, errors.New("the store fails")
				}, new([]string)}
				r := engine.RoutedFixture{
					Packet: &packets.Publish{TopicName: "t", QoS: 2},
					ID:     engine.MsgID{Origin: 4, Number: 2}, Publisher: "p",
					Origin: &core.Origin{PacketID: 7, At: 3},
				}.Build()
				var result error
				(*stateMachine)(n.clusterNode).Receive("x",
					engine.AppendForward(forward.NewBatchBuffer(), r, []string{group}), func(err error) { result = err })
				has, err := n.hasDelivered(t.Context(), 0, "p",
					&core.Origin{PacketID: 7, At: 9, Again: 5}, group)
				require.NoError(t, err)
				require.Equal(t, taken, has)
				synctest.Wait()
				require.Equal(t, taken, result == nil)
			})
		})
	}
}

// Guarantee 7: x hands a QoS 2 message on to a member here, which is gone, so this node passes it
// on to y. Only now does the log say that the session on x has the message. That is where it comes
// from, so the group does not have it yet.
func TestPassedOnMessageIsStillWhereItComesFrom(t *testing.T) {
	const group = "$share/g/t"
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "y")
		n.State().SetRoute("y", group, fsm.Members{All: 1, Online: 1})
		r := engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: "t", QoS: 2},
			ID:     engine.MsgID{Origin: 4, Number: 2}, Publisher: "p", GroupsOnly: true,
		}.Build()
		asked := 0
		*n.Member.Internals().Replicator = calling{n.Replicator(), func(string) ([]byte, error) {
			if asked++; asked > 1 {
				return membership.NewAnswer(relayTaken), nil
			}
			(*stateObserver)(n.clusterNode).SessionTook("m", &core.Entry{
				QoS: 2, Share: group, Msg: &core.Message{ID: r.ID()},
			})
			return membership.NewAnswer(relayNoMember), nil
		}, new([]string)}
		accepted := false
		batch := engine.AppendForward(forward.NewBatchBuffer(), r, []string{group})
		forward.StampBatch(batch, forward.BatchID{Index: 1})
		n.finishChange(1)
		(*stateMachine)(n.clusterNode).Receive("x", batch, func(error) { accepted = true })
		time.Sleep(time.Second)
		synctest.Wait()
		require.True(t, accepted)
		require.Equal(t, 2, asked, "no member has the message")
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}
