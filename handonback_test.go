package shoal

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

const returningGroup = "$share/g/t"

// sendForGroup sends a QoS 2 message to x for a member there, and x does not answer. The replicated
// log says that the member has the message. The result is an entry with this message.
func sendForGroup(n *sending) core.Entry {
	n.state.SetRoute("x", returningGroup, fsm.Members{All: 1, Online: 1})
	sc := n.b.scratch()
	sc.r.begin(&packets.Publish{TopicName: "t", QoS: 2}, "pub", nil, sc)
	n.peer("x").send(sc, []string{returningGroup})
	e := core.Entry{QoS: 2, Share: returningGroup, Msg: sc.r.message()}
	sc.release()
	require.Len(n.t, n.take(), 1)
	(*follower)(n.clusterNode).SessionTook("first", &e)
	return e
}

// Guarantee 7: before x has answered, its member has handed the message on to a member here. That
// one leaves too, and hands the message back to x, which is lost. What the replicated log has said
// of the first member is outdated, so another member must get the message.
func TestMessageThatIsHandedBackSurvivesTheLossOfTheNode(t *testing.T) {
	n := newSending(t, "x", "y")
	e := sendForGroup(n)
	sc := n.b.scratch()
	n.b.prepareHandOn(sc, &e, nil)
	require.True(t, n.routeGroup(sc, returningGroup))
	back := n.peer("x").batch
	sc.release()
	require.Len(t, n.take(), 1)

	n.state.SetRoute("x", returningGroup, fsm.Members{})
	n.state.SetRoute("y", returningGroup, fsm.Members{All: 1, Online: 1})
	n.repick(back)
	require.Len(t, n.take(), 1, "no member has the message")
}

// Guarantee 7: the same holds if the message is passed on by a request, because the member that
// should get it is moving to another node.
func TestMessageThatIsHandedBackIsPassedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		e := sendForGroup(n)
		asked := 0
		n.c = calling{n.c, func(string) ([]byte, error) {
			asked++
			return answer(passTaken), nil
		}, new([]string)}
		sc := n.b.scratch()
		n.b.prepareHandOn(sc, &e, nil)
		sc.r.groupsOnly = true
		n.passLater(&sc.r, returningGroup)
		sc.release()
		time.Sleep(time.Second)
		n.cancel()
		n.wg.Wait()
		require.Equal(t, 1, asked, "no member has the message")
	})
}
