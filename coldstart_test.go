package shoal

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
)

// uncertain is a cluster that does not know the result of the first command.
type uncertain struct {
	idle
	asked int
}

func (u *uncertain) Propose(context.Context, []byte) (any, error) {
	if u.asked++; u.asked == 1 {
		return nil, ErrResultUnknown
	}
	return fsm.Store{Restored: true}, nil
}

// A node asks whether the data of the shared store is restored, and the result of the command is
// unknown. It must ask again. Otherwise it would never serve clients.
func TestNodeAsksAgainWhetherTheStoreIsRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := newSending(t), new(uncertain)
		n.c = c
		require.NoError(t, n.beginWithStore(t.Context()))
		require.Equal(t, 2, c.asked)
	})
}

// oneSession is a store that has one session.
type oneSession struct {
	heldStore
	ops []Op
}

func (o *oneSession) Spaces(_ context.Context, _ string, fn func(string) error) error {
	return fn(o.ops[0].Space)
}

func (o *oneSession) Scan(_ context.Context, _ string, _ []byte, fn func(_, _ []byte) error) error {
	for _, op := range o.ops {
		if err := fn(op.Key, op.Value); err != nil {
			return err
		}
	}
	return nil
}

// Guarantee 5: a new cluster begins with the sessions in the store, and the node that restores them
// is lost. Its heirs must not take the messages that were accepted in the last cluster for ones
// that were not. So the log has a session only when the store no longer has the old exchanges.
func TestRestoredSessionIsStoredBeforeItHasHeirs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t)
		n.c = alone{n.c.(idle), n.state}
		s := n.b.newSession("m")
		s.expiry, s.durable = 60, true
		s.core.Push(core.Entry{QoS: 2, Share: "$share/g/t", Fresh: true, Msg: &core.Message{
			TopicName: "t", QoS: 2, Publisher: "p", Origin: &core.Origin{PacketID: 7, At: 3},
		}})
		log := newCommonLog(&oneSession{ops: append([]Op{s.metaOp()}, s.wholeOps()...)}, n.b.log)
		log.note = func([][]byte, *acceptance) {}
		shareLog(n.clusterNode, log)
		go n.b.journal.replication.run(n.life)
		go func() { _, _ = n.restoreCommonSessions(n.life) }()
		synctest.Wait()
		require.Equal(t, 1, n.b.sessions.get("m").core.Len())
		n.b.sessions.get("m").core.Entries(func(e *core.Entry) {
			require.Nil(t, e.Msg.Origin, "the moments of the last cluster mean nothing in this one")
		})
		require.Nil(t, n.state.Kept("self", "m"))
		log.commit(t.Context())
		synctest.Wait()
		require.NotNil(t, n.state.Kept("self", "m"))
		n.b.sessions.get("m").stopExpiry()
		n.cancel()
	})
}
