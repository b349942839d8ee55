package node

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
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
	m.Queue().Push(core.Entry{
		Msg: &core.Message{TopicName: "t", QoS: 2}, QoS: 2, Share: group,
	})
	lent := m.Queue().Reserve(func(*core.Entry) bool { return true })
	require.Len(t, lent, 1)
	_, err := m.Internals().EncodeTransfer(0, 1)
	require.ErrorIs(t, err, engine.ErrSessionBusy)
	require.Equal(t, engine.PhaseOwned, m.Phase())
	m.Internals().FinishRedelivery(&lent[0], true, packets.Success, n.b.Internals().WatchEviction())
	_, err = m.Internals().EncodeTransfer(0, 1)
	require.NoError(t, err)
	require.Equal(t, engine.PhaseTransferring, m.Phase())
}

// Guarantee 4: with WithDeliveryPerSubscription, a session is not handed over between two copies of
// one message. The next home would drop both copies that it has collected.
func TestSessionStaysBetweenTwoCopiesOfAMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		n.b.Internals().Cfg.PerSubscription = true
		m := n.member("m", "t")
		e := core.Entry{Msg: &core.Message{ID: engine.MsgID{Origin: 4, Number: 1}, QoS: 1}, QoS: 1}
		routing := n.Routing().Enter()
		m.Queue().Push(e)
		result := make(chan error, 1)
		go func() {
			_, err := m.Transfer(t.Context(), 0, 0)
			result <- err
		}()
		synctest.Wait()
		m.Queue().Push(e)
		n.Routing().Leave(routing)
		require.ErrorIs(t, <-result, engine.ErrSessionBusy)
		_, err := m.Transfer(t.Context(), 0, 0)
		require.NoError(t, err)
	})
}
