package node

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/mirror"
	core "github.com/shoalmq/shoal/internal/session"
)

// forgetful is a shared Storage that can lose its data just before it writes.
type forgetful struct {
	emptyStore
	entries map[string][]byte
	loses   bool
}

func (s *forgetful) CommitFenced(_ context.Context, ops []kv.Op,
	_ map[string]kv.Fence,
) ([]string, error) {
	if err := s.err(); err != nil {
		return nil, err
	}
	if s.loses {
		clear(s.entries)
	}
	for _, op := range ops {
		if op.Space != kv.SpaceCluster {
			s.entries[string(op.Key)] = op.Value
		}
	}
	return nil, nil
}

func (s *forgetful) Scan(_ context.Context, _ string, _ []byte,
	fn func(key, value []byte) error,
) error {
	for key, value := range s.entries {
		if err := fn([]byte(key), value); err != nil {
			return err
		}
	}
	return nil
}

// A node notices that the store has lost its data, even if that happens after the node has looked
// for its last sign and before it writes the next one.
func TestLossJustBeforeASignIsNoticed(t *testing.T) {
	store := &forgetful{entries: make(map[string][]byte)}
	k := keeping(t, store, 0).Mirror()
	w := mirror.CanaryFixture{K: k, RewriteSessions: noSessions, Space: mirror.CanaryPrefix + "x", Run: 1}.Build()
	w.Internals().Check()
	w.Internals().Check()
	*k.Internals().Ready = true
	store.loses = true
	w.Internals().Check()
	store.loses = false
	w.Internals().Check()
	require.False(t, *k.Internals().Ready, "the node does not write its data again")
	*k.Internals().Ready = true
	w.Internals().Check()
	require.True(t, *k.Internals().Ready, "it writes its data once")
}

// The store loses its data twice: the second time after the nodes have begun to write it again, and
// before it has their next signs.
func TestLossWhileDataIsWrittenAgainIsNoticed(t *testing.T) {
	store := &forgetful{entries: make(map[string][]byte)}
	k := keeping(t, store, 0).Mirror()
	w := mirror.CanaryFixture{K: k, RewriteSessions: noSessions, Space: mirror.CanaryPrefix + "x", Run: 1}.Build()
	w.Internals().Check()
	*k.Internals().Ready = true
	clear(store.entries)
	store.away.Store(true)
	w.Internals().Check()
	*k.Internals().Ready = true // the journal has written everything
	clear(store.entries)
	store.away.Store(false)
	w.Internals().Check()
	require.False(t, *k.Internals().Ready, "the node does not write its data again")
}

// The store loses its data while a session is moving to another node, being adopted, or handing on
// its messages after its end. If the session stays, the store must have all of it.
func TestSessionThatIsMovingIsWrittenAgain(t *testing.T) {
	for _, p := range []engine.Phase{engine.PhaseOwned, engine.PhaseTransferring, engine.PhaseRestoring, engine.PhaseEnded} {
		t.Run(p.String(), func(t *testing.T) {
			n := keeping(t, new(emptyStore), 0)
			j := n.SharedWriter()
			s := n.b.Internals().NewSession("x")
			*s.Internals().Phase, *s.Internals().Durable, *s.Internals().Expiry, *s.Internals().DisconnectedAt = p, p != engine.PhaseRestoring, 60, n.b.Now()
			s.Queue().Resume(core.Entry{Seq: 1, QoS: 1, Msg: &core.Message{TopicName: "t"}})
			n.b.Sessions().Internals().Put(s)
			_, err := n.RewriteSessions(t.Context())
			require.NoError(t, err)
			if p == engine.PhaseRestoring {
				s.FinishRestore()
				s.Internals().StopExpiry()
			}
			var keys []string
			for _, u := range j.Writer.Internals().Units {
				for _, op := range u.Internals().Ops {
					keys = append(keys, string(op.Key[:min(1, len(op.Key))]))
				}
			}
			require.Contains(t, keys, "q")
		})
	}
}

// The store has lost its data, and fails while a node writes it again. The node must not encode all
// of its sessions in memory meanwhile.
func TestMemoryIsBoundedWhileDataIsWrittenAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(emptyStore)
		store.away.Store(true)
		n := keeping(t, store, 0)
		j := n.SharedWriter()
		const sessions, size = 200, 1 << 20
		m := &core.Message{TopicName: "t", Payload: make([]byte, size)}
		for i := range sessions {
			s := n.b.Internals().NewSession(strconv.Itoa(i))
			*s.Internals().Durable, *s.Internals().Expiry = true, 60
			s.Queue().Resume(core.Entry{Seq: 1, QoS: 1, Msg: m})
			n.b.Sessions().Internals().Put(s)
		}
		var wg sync.WaitGroup
		wg.Go(func() { j.Run(n.Context()) })
		wg.Go(func() { _, _ = n.RewriteSessions(n.Context()) })
		defer wg.Wait()
		defer (*n.Member.Internals().Cancel)()
		written := func() (waiting int, all uint64) {
			time.Sleep(time.Minute)
			j.Writer.Internals().Mu.Lock()
			defer j.Writer.Internals().Mu.Unlock()
			return j.Writer.Internals().Bytes, j.Writer.Internals().Last
		}
		waiting, _ := written()
		require.LessOrEqual(t, waiting, kv.MaxPendingBytes+2*size)
		store.away.Store(false)
		waiting, all := written()
		require.Zero(t, waiting)
		require.GreaterOrEqual(t, all, uint64(sessions))
	})
}

func noSessions(context.Context) (int, error) { return 0, nil }
