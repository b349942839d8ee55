package node

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
)

// A node that leaves the cluster first refuses messages for sessions that it has not created yet.
// From then on, it must refuse all messages, or it would accept one behind another that it has
// refused. The node that inherits the session would take the earlier one for a repetition.
func TestLeavingNodeAcceptsNothingBehindARefusal(t *testing.T) {
	n := newAgreed(t).n
	q := &n.failovers
	q.done.Store(5)
	require.NoError(t, q.awaitReadableIndex(t.Context(), 5))
	n.StopReceiving()
	require.ErrorIs(t, q.awaitReadableIndex(t.Context(), 6), errs.ErrClosed)
	require.ErrorIs(t, q.awaitReadableIndex(t.Context(), 5), errs.ErrClosed)
}

// [MQTT-3.3.1-1]: a client is connecting to a node while an heir inherits its session. The node may
// be lost before the shared store knows that the client is connected. The next heir then sees that
// the client may have got everything that was in the queue.
func TestHeirStoresNoClaimThatWasNotServed(t *testing.T) {
	for connectsTo, doubt := range map[string]uint64{"self": 1, "other": 1, "": 0} {
		n := newAgreed(t).n
		shareStore(n)
		in := engine.FailoverSession{
			ClientID: "x", Stored: &fsm.Session{Expiry: 60, DisconnectedAt: n.b.Now().Unix()},
			Placement: fsm.Placement{Node: connectsTo, Owner: "self", Epoch: 9, MovedEpoch: 4, FailoverIndex: 2},
		}
		in.Stored.Add(core.Entry{Msg: &core.Message{TopicName: "t"}, Seq: 1, QoS: 1})
		s := n.RestoreSession(&in)
		s.FinishRestore()
		s.Internals().StopExpiry()
		l := engine.NewSessionLoader()
		for _, u := range n.SharedWriter().Writer.Internals().Units {
			for _, op := range u.Internals().Ops {
				require.NoError(t, l.Read(op.Key, op.Value))
			}
		}
		l.Session.Top = 1
		applyLoaded(&engine.FailoverSession{Served: 9}, &l.Session)
		require.Equal(t, doubt, l.Session.MaybeSentUpTo, connectsTo)
	}
}

// Guarantee 3: a client connects with Clean Start to the heir of its session, which has not created
// that session yet. The connection waits for it. Otherwise there would be two sessions of the
// client, and the node might not find the one with the connection when another node claims the
// client.
func TestCleanStartWaitsForTheInheritedSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t)
		go n.failovers.run()
		begun := make(chan struct{})
		n.failovers.add(&failover{index: 3, failed: "self", begun: begun, sessions: []engine.FailoverSession{{
			ClientID: "x", Stored: &fsm.Session{Expiry: 60}, Placement: fsm.Placement{Owner: "self", FailoverIndex: 3},
		}}})
		var found *engine.Session
		go func() {
			found, _ = n.currentSession(t.Context(), "x", true)
		}()
		synctest.Wait()
		require.Nil(t, found)
		close(begun)
		synctest.Wait()
		require.NotNil(t, found)
		require.Same(t, n.b.Sessions().Get("x"), found)

		late := n.b.Internals().NewSession("x") // for example because the store could not be read until now
		require.False(t, n.b.Sessions().Internals().PutAfter(nil, late))
		require.True(t, n.b.Sessions().Internals().PutAfter(found, late))
		found.Internals().StopExpiry()
		(*n.Member.Internals().Cancel)()
	})
}

// Guarantee 8: the store works again, and the inherited sessions are read while a batch waits. The
// batch also waits until these sessions exist.
func TestBatchWaitsForSessionsThatWereJustRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		shareStore(n.clusterNode)
		n.failovers.busy = true
		n.failovers.advance(3)
		looked := make(chan error, 1)
		go func() {
			_, err := n.placement.viewStore("x", 3)
			looked <- err
		}()
		synctest.Wait()
		require.Empty(t, looked)
		n.failovers.finish()
		require.NoError(t, <-looked)
	})
}
