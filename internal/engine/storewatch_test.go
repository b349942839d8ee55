package engine

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	core "github.com/shoalmq/shoal/internal/session"
)

// forgetful is a shared Storage that can lose its data just before it writes.
type forgetful struct {
	emptyStore
	entries map[string][]byte
	loses   bool
}

func (s *forgetful) CommitFenced(_ context.Context, ops []Op,
	_ map[string]Fence,
) ([]string, error) {
	if err := s.err(); err != nil {
		return nil, err
	}
	if s.loses {
		clear(s.entries)
	}
	for _, op := range ops {
		if op.Space != spaceCluster {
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
	k := keeping(t, store, 0).mirror
	w := &canary{k: k, rewriteSessions: noSessions, space: canaryPrefix + "x", run: 1}
	w.check()
	w.check()
	k.ready = true
	store.loses = true
	w.check()
	store.loses = false
	w.check()
	require.False(t, k.ready, "the node does not write its data again")
	k.ready = true
	w.check()
	require.True(t, k.ready, "it writes its data once")
}

// The store loses its data twice: the second time after the nodes have begun to write it again, and
// before it has their next signs.
func TestLossWhileDataIsWrittenAgainIsNoticed(t *testing.T) {
	store := &forgetful{entries: make(map[string][]byte)}
	k := keeping(t, store, 0).mirror
	w := &canary{k: k, rewriteSessions: noSessions, space: canaryPrefix + "x", run: 1}
	w.check()
	k.ready = true
	clear(store.entries)
	store.away.Store(true)
	w.check()
	k.ready = true // the journal has written everything
	clear(store.entries)
	store.away.Store(false)
	w.check()
	require.False(t, k.ready, "the node does not write its data again")
}

// The store loses its data while a session is moving to another node, being adopted, or handing on
// its messages after its end. If the session stays, the store must have all of it.
func TestSessionThatIsMovingIsWrittenAgain(t *testing.T) {
	for _, p := range []phase{phaseOwned, phaseTransferring, phaseRestoring, phaseEnded} {
		t.Run(p.String(), func(t *testing.T) {
			n := keeping(t, new(emptyStore), 0)
			j := n.sharedWriter
			s := n.b.newSession("x")
			s.phase, s.durable, s.expiry, s.disconnectedAt = p, p != phaseRestoring, 60, n.b.now()
			s.queue.Resume(core.Entry{Seq: 1, QoS: 1, Msg: &core.Message{TopicName: "t"}})
			n.b.sessions.put(s)
			_, err := n.rewriteSessions(t.Context())
			require.NoError(t, err)
			if p == phaseRestoring {
				s.finishRestore()
				s.stopExpiry()
			}
			var keys []string
			for _, u := range j.units {
				for _, op := range u.ops {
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
		j := n.sharedWriter
		const sessions, size = 200, 1 << 20
		m := &core.Message{TopicName: "t", Payload: make([]byte, size)}
		for i := range sessions {
			s := n.b.newSession(strconv.Itoa(i))
			s.durable, s.expiry = true, 60
			s.queue.Resume(core.Entry{Seq: 1, QoS: 1, Msg: m})
			n.b.sessions.put(s)
		}
		var wg sync.WaitGroup
		wg.Go(func() { j.run(n.context) })
		wg.Go(func() { _, _ = n.rewriteSessions(n.context) })
		defer wg.Wait()
		defer n.cancel()
		written := func() (waiting int, all uint64) {
			time.Sleep(time.Minute)
			j.mu.Lock()
			defer j.mu.Unlock()
			return j.bytes, j.last
		}
		waiting, _ := written()
		require.LessOrEqual(t, waiting, maxPendingBytes+2*size)
		store.away.Store(false)
		waiting, all := written()
		require.Zero(t, waiting)
		require.GreaterOrEqual(t, all, uint64(sessions))
	})
}

func noSessions(context.Context) (int, error) { return 0, nil }
