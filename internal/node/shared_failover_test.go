package node

import (
	"bytes"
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
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/outbox"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// A lost node had stored a QoS 2 message, but the replicated log has no note of it. The heir must
// propose the note before the client can complete the message: the sender of the message may have
// no answer yet, and would send it to the next heir if this one is lost too.
func TestHeirNotesWhatTheLostNodeHadNot(t *testing.T) {
	for name, origin := range map[string]*core.Origin{
		"publisher's session lasts":    {PacketID: 7, At: 3},
		"publisher's session is clean": nil,
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x")
			log := kv.NewFencedWriter(new(acceptingStore), n.b.Internals().Log, nil, nil)
			var noted []byte
			*log.Internals().ProposeDedup = func(notes [][]byte, _ *ack.Pending) {
				noted = append(noted, bytes.Join(notes, nil)...)
			}
			useSharedWriter(n.clusterNode, log)
			msg := &core.Message{
				ID: engine.MsgID{Origin: 4, Number: 1}, Publisher: "p", TopicName: "t", QoS: 2,
				Origin: origin,
			}
			// The client had disconnected before the message came.
			kept := &fsm.Session{Expiry: 60, DisconnectedAt: time.Now().Unix()}
			kept.Add(core.Entry{Seq: 1, QoS: 2, Msg: msg, Fresh: origin != nil})
			o := fsm.Placement{Node: "", Owner: "self", Epoch: 3, MovedEpoch: 3, FailoverIndex: 9}
			n.State().Facts().Placements["m"] = &o
			in := &engine.FailoverSession{ClientID: "m", Placement: o, Stored: &fsm.Session{}}
			applyLoaded(in, kept)
			m := n.RestoreSession(in)
			m.FinishRestore()
			n.connect(m)
			m.Internals().Mu.Lock()
			defer m.Internals().Mu.Unlock()
			m.Internals().Pump(n.b.Nano())
			require.Equal(t, 1, m.Queue().InFlight(), "the client gets it")
			want := fsm.RecordDelivered("m", 3, 9,
				&core.Entry{Seq: 1, QoS: 2, Msg: msg, Fresh: origin != nil})
			m.Queue().PubRec(&outbox.Buffer{Pool: &*n.b.Internals().Pool}, 1, packets.Success)
			require.True(t, m.Queue().PubComp(1))
			for log.Writer.Internals().Commit(context.Background()) {
			}
			require.True(t, bytes.Contains(noted, want), "another node must know that it had it")
		})
	}
}

// A member of a shared group lends a QoS 2 message, and gets it back. The exchange with the
// publisher is over. So the packet identifier's next message is a new one, also if it is sent again
// after the publisher's node was lost, and the group must get it.
func TestMessageTakenBackIsNotNotedAgain(t *testing.T) {
	const group = "$share/g/t"
	for _, takesBack := range []bool{false, true} {
		n := newTestNode(t, "x")
		log := kv.NewFencedWriter(new(acceptingStore), n.b.Internals().Log, nil, nil)
		*log.Internals().ProposeDedup = func(notes [][]byte, _ *ack.Pending) {
			cmd := append(fsm.DedupRecordsCommand(), bytes.Join(notes, nil)...)
			require.Nil(t, (*stateMachine)(n.clusterNode).Apply(1, "self", cmd))
		}
		useSharedWriter(n.clusterNode, log)
		n.State().Facts().Placements["m"] = &fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
		n.State().StoreForTest("m").Expiry = 60
		m := n.subscriber("m", group)
		*m.Internals().Expiry, *m.Internals().Fence = 60, kv.Fence{Epoch: 3}
		m.Internals().SetDurable(true)
		first := &core.Origin{PacketID: 7, At: n.Clock().Next()}
		m.Queue().Push(core.Entry{Share: group, QoS: 2, Fresh: true, Msg: &core.Message{
			ID: engine.MsgID{Origin: 4, Number: 1}, Publisher: "p", TopicName: "t", QoS: 2, Origin: first,
		}})
		for log.Writer.Internals().Commit(t.Context()) {
		}
		to := dedup.Recipient{Kind: dedup.Group, Name: group}
		require.True(t, n.State().Delivered.HasAgreed("p", first, to))
		over := append(fsm.DedupRecordsCommand(), fsm.RecordReleased("p", 7, n.Clock().Next())...) // PUBREL
		require.Nil(t, (*stateMachine)(n.clusterNode).Apply(2, "x", over))
		require.False(t, n.State().Delivered.Has("p", first, to))
		if takesBack {
			lent := m.Queue().Reserve(func(*core.Entry) bool { return true })
			m.Internals().FinishRedelivery(&lent[0], false, packets.Success, n.b.Internals().WatchEviction())
			for log.Writer.Internals().Commit(t.Context()) {
			}
		}
		since := n.Clock().Next() // the publisher connects again, and repeats its next message
		next := &core.Origin{PacketID: 7, At: n.Clock().Next(), Again: since}
		require.False(t, n.State().Delivered.Has("p", next, to),
			"the group counts as having a message that it never got; taken back: %v", takesBack)
	}
}

// Guarantee 5: the store says that another node has a session already. This node must not end the
// session, which may belong to it again by now.
func TestSessionOfAnotherNodeIsNotEnded(t *testing.T) {
	for name, stale := range map[string][]string{
		"taken over": {"session/m"}, "not in the store": nil,
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			var proposed [][]byte
			*n.Member.Internals().Replicator = commandRecorder{n.Replicator().(stubCluster), &proposed}
			useSharedWriter(n.clusterNode, kv.NewFencedWriter(&acceptingStore{stale: stale}, n.b.Internals().Log, nil, nil))
			o := fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
			n.State().Facts().Placements["m"] = &o
			require.False(t, n.loadOne(&engine.FailoverSession{ClientID: "m", Placement: o}, func() {}))
			require.Equal(t, stale == nil, len(proposed) == 1)
		})
	}
}

// slowStore is a store behind a slow connection.
type slowStore struct {
	oneSessionStore
	each time.Duration // for one record
}

func (s *slowStore) Scan(ctx context.Context, space string, from []byte,
	fn func(_, _ []byte) error,
) error {
	return s.oneSessionStore.Scan(ctx, space, from, func(key, value []byte) error {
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
		n := newTestNode(t)
		defer (*n.Member.Internals().Cancel)()
		s := n.b.Internals().NewSession("m")
		*s.Internals().Expiry, *s.Internals().Durable = 60, true
		for range 100 {
			s.Queue().Push(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}})
		}
		store := &slowStore{each: kv.FailureTimeout / 50}
		store.ops = append([]kv.Op{s.MetaOp()}, s.Internals().WholeOps()...)
		useSharedWriter(n.clusterNode, kv.NewFencedWriter(store, n.b.Internals().Log, nil, nil))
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

// lateStore is a store that does not answer before a given time.
type lateStore struct {
	oneSessionStore
	back time.Time
}

func (s *lateStore) Scan(ctx context.Context, space string, from []byte,
	fn func(_, _ []byte) error,
) error {
	if time.Now().Before(s.back) {
		<-ctx.Done()
		return ctx.Err()
	}
	return s.oneSessionStore.Scan(ctx, space, from, fn)
}

// Guarantee 5: a new cluster begins with the sessions in the store, which stops answering when a
// node has just begun to read them. The node must not crash, and must continue when the store is
// back.
func TestStoreStopsWhileANewClusterReadsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer (*n.Member.Internals().Cancel)()
		*n.Member.Internals().Replicator = singleNodeCluster{n.Replicator().(stubCluster), n.State()}
		s := n.b.Internals().NewSession("m")
		*s.Internals().Expiry, *s.Internals().Durable = 60, true
		store := &lateStore{back: time.Now().Add(2 * kv.FailureTimeout)}
		store.ops = []kv.Op{s.MetaOp()}
		log := kv.NewFencedWriter(store, n.b.Internals().Log, nil, nil)
		*log.Internals().ProposeDedup = func([][]byte, *ack.Pending) {}
		useSharedWriter(n.clusterNode, log)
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
		n := newTestNode(t)
		defer (*n.Member.Internals().Cancel)()
		s := n.b.Internals().NewSession("m")
		*s.Internals().Expiry, *s.Internals().Durable = 60, true
		for range 3 {
			s.Queue().Push(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}})
		}
		whole := append([]kv.Op{s.MetaOp()}, s.Internals().WholeOps()...)
		for i := range whole {
			for _, value := range [][]byte{whole[i].Value[:1], whole[i].Value[:3], {77}, {}} {
				store := new(oneSessionStore)
				store.ops = slices.Clone(whole)
				store.ops[i].Value = value
				store.ops = append(store.ops, kv.Op{Key: []byte{}, Value: value})
				useSharedWriter(n.clusterNode, kv.NewFencedWriter(store, n.b.Internals().Log, nil, nil))
				kept, err := n.loadStored(t.Context(), "m", kv.Fence{}, func() {})
				require.NoError(t, err)
				require.Len(t, kept.Entries, 3-min(i, 1))
				require.GreaterOrEqual(t, kept.Expiry, uint32(60))
			}
		}
	})
}

// narrowStore is a store that can be sent only so many bytes within FailureTimeout.
type narrowStore struct {
	emptyStore
	bytes int
}

func (s *narrowStore) CommitFenced(ctx context.Context, ops []kv.Op, _ map[string]kv.Fence) ([]string, error) {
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
		j := kv.NewFencedWriter(&narrowStore{bytes: kv.MaxCommitBytes / 10}, slog.New(slog.DiscardHandler), nil, nil)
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
			j := kv.NewFencedWriter(&narrowStore{bytes: kv.MaxCommitBytes / 8}, slog.New(slog.DiscardHandler), nil, nil)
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
