package engine

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a session does not move while it hands on a message of a shared group. The session
// that moves would lack the message, and the old home could no longer remove it from the replicated
// state. If the new home was lost, its heir would give the message to the member, although another
// one has it.
func TestSessionStaysWhileItHandsOn(t *testing.T) {
	const group = "$share/g/t"
	n := newSending(t, "x")
	m := n.member("m", group)
	m.queue.Push(core.Entry{
		Msg: &core.Message{TopicName: "t", QoS: 2}, QoS: 2, Share: group,
	})
	lent := m.queue.Lend(func(*core.Entry) bool { return true })
	require.Len(t, lent, 1)
	_, err := m.encodeTransfer(0, 1)
	require.ErrorIs(t, err, errSessionBusy)
	require.Equal(t, phaseOwned, m.phase)
	m.finishRedelivery(&lent[0], true, packets.Success, n.b.watchEviction())
	_, err = m.encodeTransfer(0, 1)
	require.NoError(t, err)
	require.Equal(t, phaseTransferring, m.phase)
}

// Guarantee 4: with WithDeliveryPerSubscription, a session is not handed over between two copies of
// one message. The next home would drop both copies that it has collected.
func TestSessionStaysBetweenTwoCopiesOfAMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		n.b.cfg.PerSubscription = true
		m := n.member("m", "t")
		e := core.Entry{Msg: &core.Message{ID: msgID{Origin: 4, Number: 1}, QoS: 1}, QoS: 1}
		routing := n.routing.enter()
		m.queue.Push(e)
		result := make(chan error, 1)
		go func() {
			_, err := m.transfer(t.Context(), 0, 0)
			result <- err
		}()
		synctest.Wait()
		m.queue.Push(e)
		n.routing.leave(routing)
		require.ErrorIs(t, <-result, errSessionBusy)
		_, err := m.transfer(t.Context(), 0, 0)
		require.NoError(t, err)
	})
}
