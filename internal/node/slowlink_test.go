package node

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	core "github.com/shoalmq/shoal/internal/session"
)

// slowLink is a store behind a slow connection.
type slowLink struct {
	oneSession
	each time.Duration // for one record
}

func (s *slowLink) Scan(ctx context.Context, space string, from []byte,
	fn func(_, _ []byte) error,
) error {
	return s.oneSession.Scan(ctx, space, from, func(key, value []byte) error {
		select {
		case <-time.After(s.each):
			return fn(key, value)
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

// Guarantee 5: a node inherits a session, and needs longer than FailureTimeout to read it, because
// its link to the shared store is slow. It must read the session to its end, and not begin anew
// each time. Meanwhile nobody waits for the session for longer than FailureTimeout.
func TestSessionIsReadOverASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t)
		defer (*n.Member.Internals().Cancel)()
		s := n.b.Internals().NewSession("m")
		*s.Internals().Expiry, *s.Internals().Durable = 60, true
		for range 100 {
			s.Queue().Push(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}})
		}
		store := &slowLink{each: kv.FailureTimeout / 50}
		store.ops = append([]kv.Op{s.MetaOp()}, s.Internals().WholeOps()...)
		shareLog(n.clusterNode, kv.NewFencedWriter(store, n.b.Internals().Log, nil, nil))
		o := &fsm.Placement{Owner: "self", Epoch: 1, MovedEpoch: 1}
		n.State().Facts().Placements["m"] = o
		a := &failover{sessions: []engine.FailoverSession{{ClientID: "m", Placement: *o, Stored: new(fsm.Session)}}}
		done := make(chan struct{})
		go func() { n.placement.loadFailover(a); close(done) }()
		time.Sleep(kv.FailureTimeout + time.Second)
		require.NotNil(t, n.failovers.unreadable.Load(), "messages for the session wait for too long")
		time.Sleep(time.Minute)
		(*n.Member.Internals().Cancel)()
		<-done
		require.Len(t, a.sessions, 1)
		require.Len(t, a.sessions[0].Stored.Entries, 100)
		require.Nil(t, n.failovers.unreadable.Load())
	})
}

// restlessStore is a store that does not answer before a given time.
type restlessStore struct {
	oneSession
	back time.Time
}

func (s *restlessStore) Scan(ctx context.Context, space string, from []byte,
	fn func(_, _ []byte) error,
) error {
	if time.Now().Before(s.back) {
		<-ctx.Done()
		return ctx.Err()
	}
	return s.oneSession.Scan(ctx, space, from, fn)
}

// Guarantee 5: a new cluster begins with the sessions in the store, which stops answering when a
// node has just begun to read them. The node must not crash, and must continue when the store is
// back.
func TestStoreStopsWhileANewClusterReadsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t)
		defer (*n.Member.Internals().Cancel)()
		*n.Member.Internals().Replicator = alone{n.Replicator().(idle), n.State()}
		s := n.b.Internals().NewSession("m")
		*s.Internals().Expiry, *s.Internals().Durable = 60, true
		store := &restlessStore{back: time.Now().Add(2 * kv.FailureTimeout)}
		store.ops = []kv.Op{s.MetaOp()}
		log := kv.NewFencedWriter(store, n.b.Internals().Log, nil, nil)
		*log.Internals().ProposeDedup = func([][]byte, *ack.Pending) {}
		shareLog(n.clusterNode, log)
		go n.logStore.Run(n.Context())
		go n.failovers.run()
		go func() { _, _ = joinAttempt{n: n.clusterNode}.restoreSessions(n.Context()) }()
		time.Sleep(4 * kv.FailureTimeout)
		restored := n.b.Sessions().Get("m")
		require.NotNil(t, restored)
		restored.Internals().Mu.Lock()
		restored.Internals().StopExpiry()
		restored.Internals().Mu.Unlock()
	})
}

// Guarantee 5: some records of a session in the shared store are damaged. The heir ignores them.
// Otherwise it could adopt neither this session nor any later one.
func TestDamagedRecordsInTheSharedStoreAreIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t)
		defer (*n.Member.Internals().Cancel)()
		s := n.b.Internals().NewSession("m")
		*s.Internals().Expiry, *s.Internals().Durable = 60, true
		for range 3 {
			s.Queue().Push(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}})
		}
		whole := append([]kv.Op{s.MetaOp()}, s.Internals().WholeOps()...)
		for i := range whole {
			for _, value := range [][]byte{whole[i].Value[:1], whole[i].Value[:3], {77}, {}} {
				store := new(oneSession)
				store.ops = slices.Clone(whole)
				store.ops[i].Value = value
				store.ops = append(store.ops, kv.Op{Key: []byte{}, Value: value})
				shareLog(n.clusterNode, kv.NewFencedWriter(store, n.b.Internals().Log, nil, nil))
				kept, err := n.loadStored(t.Context(), "m", kv.Fence{}, func() {})
				require.NoError(t, err)
				require.Len(t, kept.Entries, 3-min(i, 1))
				require.GreaterOrEqual(t, kept.Expiry, uint32(60))
			}
		}
	})
}

// narrow is a store that can be sent only so many bytes within FailureTimeout.
type narrow struct {
	emptyStore
	bytes int
}

func (s *narrow) CommitFenced(ctx context.Context, ops []kv.Op, _ map[string]kv.Fence) ([]string, error) {
	select {
	case <-time.After(kv.FailureTimeout * time.Duration(kv.SizeOf(ops)) / time.Duration(s.bytes)):
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// The link to the shared store is too slow for one large commit. The journal must commit less at a
// time. Otherwise the node could store nothing any more.
func TestJournalIsStoredOverASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := kv.NewFencedWriter(&narrow{bytes: kv.MaxCommitBytes / 10}, slog.New(slog.DiscardHandler), nil, nil)
		*j.Internals().ProposeDedup = func([][]byte, *ack.Pending) {}
		for i := range 2 * kv.MaxCommitBytes >> 14 {
			j.Write(strconv.Itoa(i), kv.Fence{Epoch: 1}, nil,
				kv.Op{Key: []byte{1}, Value: make([]byte, 1<<14)})
		}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { j.Run(ctx) })
		defer wg.Wait()
		defer cancel()
		time.Sleep(40 * kv.FailureTimeout)
		j.Writer.Internals().Mu.Lock()
		left, fails := j.Writer.Internals().Bytes, j.Writer.Internals().Health.Internals().Fails()
		j.Writer.Internals().Mu.Unlock()
		require.Zero(t, left)
		require.False(t, fails)
	})
}

// The queue of one session is written at once, and needs longer than FailureTimeout. The commit must
// get more time. Otherwise the node could store nothing any more. A node that stops does not wait
// that long.
func TestLargeSessionIsStoredOverASlowLink(t *testing.T) {
	for _, stops := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			j := kv.NewFencedWriter(&narrow{bytes: kv.MaxCommitBytes / 8}, slog.New(slog.DiscardHandler), nil, nil)
			*j.Internals().ProposeDedup = func([][]byte, *ack.Pending) {}
			j.Write("m", kv.Fence{Epoch: 1}, nil, kv.Op{Key: []byte{1}, Value: make([]byte, kv.MaxCommitBytes)})
			ctx, cancel := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			wg.Go(func() { j.Run(ctx) })
			if stops {
				time.Sleep(9 * kv.FailureTimeout) // the fourth attempt has begun
			} else {
				time.Sleep(40 * kv.FailureTimeout)
			}
			cancel()
			began := time.Now()
			wg.Wait()
			require.Equal(t, stops, j.Writer.Internals().Bytes > 0)
			require.LessOrEqual(t, time.Since(began), 2*kv.FailureTimeout)
		})
	}
}
