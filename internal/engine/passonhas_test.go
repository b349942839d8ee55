package engine

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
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
		ID: msgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 2, Publisher: "p",
		Origin: origin,
	}
	n.forwarder.redeliverGroups(&outgoingBatch{
		picks: []groupPick{{groups: []string{group}, msg: msg, wait: newPending(nil), origin: origin}},
	})
	require.Equal(t, 1, m.queue.Len())
	n.replicator = proposing{n.replicator.(idle), new([][]byte)}
	go n.logStore.run(t.Context())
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
				n.state.SetRoute("y", group, fsm.Members{All: 1, Online: 1})
				begin := time.Now()
				n.replicator = calling{n.replicator, func(string) ([]byte, error) {
					if taken && time.Since(begin) > relayTimeout/2 {
						return newAnswer(relayTaken), nil
					}
					return nil, errors.New("the store fails")
				}, new([]string)}
				r := &routed{
					packet: &packets.Publish{TopicName: "t", QoS: 2},
					id:     msgID{Origin: 4, Number: 2}, publisher: "p",
					origin: &core.Origin{PacketID: 7, At: 3},
				}
				var result error
				(*stateMachine)(n.clusterNode).Receive("x",
					appendForward(newBatchBuffer(), r, []string{group}), func(err error) { result = err })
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
		n.state.SetRoute("y", group, fsm.Members{All: 1, Online: 1})
		r := &routed{
			packet: &packets.Publish{TopicName: "t", QoS: 2},
			id:     msgID{Origin: 4, Number: 2}, publisher: "p", groupsOnly: true,
		}
		asked := 0
		n.replicator = calling{n.replicator, func(string) ([]byte, error) {
			if asked++; asked > 1 {
				return newAnswer(relayTaken), nil
			}
			(*stateObserver)(n.clusterNode).SessionTook("m", &core.Entry{
				QoS: 2, Share: group, Msg: &core.Message{ID: r.id},
			})
			return newAnswer(relayNoMember), nil
		}, new([]string)}
		accepted := false
		batch := appendForward(newBatchBuffer(), r, []string{group})
		stampBatch(batch, batchID{index: 1})
		n.finishChange(1)
		(*stateMachine)(n.clusterNode).Receive("x", batch, func(error) { accepted = true })
		time.Sleep(time.Second)
		synctest.Wait()
		require.True(t, accepted)
		require.Equal(t, 2, asked, "no member has the message")
		n.cancel()
		n.wg.Wait()
	})
}
