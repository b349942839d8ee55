package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

const returningGroup = "$share/g/t"

// sendForGroup sends a QoS 2 message to x for a member there, and x does not answer. The replicated
// log says that the member has the message. The result is an entry with this message.
func sendForGroup(n *sending) core.Entry {
	n.State().SetRoute("x", returningGroup, fsm.Members{All: 1, Online: 1})
	sc := n.b.NewBatch()
	sc.Routed().Internals().Begin(&packets.Publish{TopicName: "t", QoS: 2}, "pub", nil, sc)
	n.Forwarder.Peer("x").Send(sc, []string{returningGroup})
	e := core.Entry{QoS: 2, Share: returningGroup, Msg: sc.Routed().Message()}
	sc.Release()
	require.Len(n.t, n.take(), 1)
	(*stateObserver)(n.clusterNode).SessionTook("first", &e)
	return e
}

// repickAfterLoss hands an entry on to x, calls meanwhile, and lets x be lost before it answers. It
// returns the batches that are then sent to y, which has another member.
func repickAfterLoss(n *sending, e *core.Entry, meanwhile func()) []forwardedBatch {
	n.State().SetRoute("x", returningGroup, fsm.Members{All: 1, Online: 1})
	sc := n.b.NewBatch()
	n.b.Internals().PrepareRedelivery(sc, e, nil)
	require.True(n.t, n.RouteGroup(sc, returningGroup))
	batch := n.Forwarder.Peer("x").Internals().Batch
	sc.Release()
	require.Len(n.t, n.take(), 1)
	meanwhile()
	n.State().SetRoute("x", returningGroup, fsm.Members{})
	n.State().SetRoute("y", returningGroup, fsm.Members{All: 1, Online: 1})
	n.Forwarder.Internals().RedeliverGroups(batch)
	return n.take()
}

// passOnRequests passes an entry on to a member on x, and returns the number of requests for that.
// reply is called for each of them. The caller runs in a bubble.
func passOnRequests(n *sending, e *core.Entry, reply func() byte) (requests int) {
	n.State().SetRoute("x", returningGroup, fsm.Members{All: 1, Online: 1})
	*n.Member.Internals().Replicator = calling{n.Replicator(), func(string) ([]byte, error) {
		requests++
		return membership.NewAnswer(reply()), nil
	}, new([]string)}
	sc := n.b.NewBatch()
	n.b.Internals().PrepareRedelivery(sc, e, e.Msg.Origin)
	*sc.Routed().Internals().GroupsOnly = true
	n.relayLater(sc.Routed(), returningGroup)
	sc.Release()
	time.Sleep(time.Second)
	(*n.Member.Internals().Cancel)()
	n.Member.Internals().Wg.Wait()
	return requests
}

func memberTakes() byte { return relayTaken }

// Guarantee 7: before x has answered, its member has handed the message on to a member here. That
// one leaves too, and hands the message back to x, which is lost. What the replicated log has said
// of the first member is outdated, so another member must get the message.
func TestMessageThatIsHandedBackSurvivesTheLossOfTheNode(t *testing.T) {
	n := newSending(t, "x", "y")
	e := sendForGroup(n)
	require.Len(t, repickAfterLoss(n, &e, func() {}), 1, "no member has the message")
}

// Guarantee 7: the same holds if the message is passed on by a request, because the member that
// should get it is moving to another node.
func TestMessageThatIsHandedBackIsPassedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		e := sendForGroup(n)
		require.Equal(t, 1, passOnRequests(n, &e, memberTakes), "no member has the message")
	})
}

// Guarantee 7: a message is handed on with its origin. Meanwhile its exchange ends, and the group
// gets the publisher's next message with the same packet identifier. That says nothing about the
// first message.
func TestHandedOnMessageIsNotTakenForTheNextWithItsIdentifier(t *testing.T) {
	first := core.Entry{QoS: 2, Share: returningGroup, Fresh: true, Msg: &core.Message{
		TopicName: "t", QoS: 2, Publisher: "pub", Origin: &core.Origin{PacketID: 7, At: 3},
	}}
	reuse := func(n *sending) {
		n.State().Delivered.End("pub", dedup.Key{PacketID: 7}, 5)
		next := &core.Origin{PacketID: 7, At: 9}
		n.State().Delivered.Agree("pub", next, dedup.GroupOf(returningGroup))
	}
	t.Run("after a loss", func(t *testing.T) {
		n := newSending(t, "x", "y")
		n.RecordGroupDelivery(first.Msg, returningGroup)
		require.Len(t, repickAfterLoss(n, &first, func() { reuse(n) }), 1)
	})
	t.Run("passed on", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := newSending(t, "x")
			reuse(n)
			require.Equal(t, 1, passOnRequests(n, &first, memberTakes))
		})
	})
}

// Guarantee 7: a member on x wins a message that is passed on, but this node gets no such answer.
// The message goes to no other member, which might need no award for it.
func TestAwardedMessageIsNotPassedOnAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		e := sendForGroup(n)
		require.Equal(t, 1, passOnRequests(n, &e, func() byte {
			n.State().Apply(1, "x", fsm.RestoreLockCommand(fsm.LockFor("winner", &e).Append(nil)))
			return relayNoMember
		}))
	})
}
