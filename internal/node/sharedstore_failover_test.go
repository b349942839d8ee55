package node

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// A failed node had stored a QoS 2 message, but the replicated log has no deduplication record of
// it. The successor must propose the record before the client can complete the message: the sender
// of the message may have no answer yet, and would send it to the next successor if this one fails
// too.
func TestSuccessorRecordsWhatTheFailedNodeHadNot(t *testing.T) {
	for name, origin := range map[string]*core.Origin{
		"publisher's session is persistent": {PacketID: 7, At: 3},
		"publisher's session is clean":      nil,
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x")
			log := kv.NewFencedWriter(new(acceptingStore), n.Log(), nil, nil)
			var recorded []byte
			*log.Internals().ProposeDedup = func(records [][]byte, _ *ack.Pending) {
				recorded = append(recorded, bytes.Join(records, nil)...)
			}
			useSharedWriter(n.clusterNode, log)
			msg := &core.Message{
				ID: engine.MsgID{Origin: 4, Number: 1}, Publisher: "p", TopicName: "t", QoS: 2,
				Origin: origin,
			}
			// The client had disconnected before the message came.
			stored := &fsm.Session{Expiry: 60, DisconnectedAt: time.Now().Unix()}
			stored.Add(core.Entry{Seq: 1, QoS: 2, Msg: msg, Fresh: origin != nil})
			o := fsm.Placement{Node: "", Owner: "self", Epoch: 3, MovedEpoch: 3, FailoverIndex: 9}
			n.State().Facts().Placements["m"] = &o
			in := &engine.FailoverSession{ClientID: "m", Placement: o, Stored: &fsm.Session{}}
			applyLoaded(in, stored)
			m := n.RestoreSession(in)
			m.Place().FinishRestore()
			n.connect(m)
			lockSession(m)
			defer unlockSession(m)
			m.Internals().SendQueued(n.b.Nano())
			require.Equal(t, 1, m.Queue().InFlight(), "the client gets it")
			want := fsm.RecordDelivered("m", 3, 9,
				&core.Entry{Seq: 1, QoS: 2, Msg: msg, Fresh: origin != nil})
			m.Queue().PubRec(n.newOutbox(), 1, packets.Success)
			require.True(t, m.Queue().PubComp(1))
			for commit(context.Background(), log) {
			}
			require.True(t, bytes.Contains(recorded, want), "another node must know that it had it")
		})
	}
}

// A member of a shared group reserves a QoS 2 message for redelivery, and rolls that back. The
// exchange with the publisher is over. So the packet identifier's next message is a new one, even
// if it is sent again after the publisher's node failed, and the group must get it.
func TestRolledBackMessageIsNotRecordedAgain(t *testing.T) {
	for _, takesBack := range []bool{false, true} {
		n := newTestNode(t, "x")
		log := kv.NewFencedWriter(new(acceptingStore), n.Log(), nil, nil)
		*log.Internals().ProposeDedup = func(records [][]byte, _ *ack.Pending) {
			cmd := append(fsm.DedupRecordsCommand(), bytes.Join(records, nil)...)
			require.Nil(t, n.machine().Apply(1, "self", cmd))
		}
		useSharedWriter(n.clusterNode, log)
		n.State().Facts().Placements["m"] = &fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
		n.State().StoreForTest("m").Expiry = 60
		m := n.subscriber("m", testGroup)
		setExpiry(m, 60)
		*m.Internals().Fence = kv.Fence{Epoch: 3}
		m.Internals().SetDurable(true)
		first := &core.Origin{PacketID: 7, At: n.Clock().Next()}
		m.Queue().Push(core.Entry{Share: testGroup, QoS: 2, Fresh: true, Msg: &core.Message{
			ID: engine.MsgID{Origin: 4, Number: 1}, Publisher: "p", TopicName: "t", QoS: 2, Origin: first,
		}})
		for commit(t.Context(), log) {
		}
		to := dedup.Recipient{Kind: dedup.Group, Name: testGroup}
		require.True(t, n.State().Delivered.HasAgreed("p", first, to))
		over := append(fsm.DedupRecordsCommand(), fsm.RecordReleased("p", 7, n.Clock().Next())...) // PUBREL
		require.Nil(t, n.machine().Apply(2, "x", over))
		require.False(t, n.State().Delivered.Has("p", first, to))
		if takesBack {
			reserved := m.Queue().Reserve(func(*core.Entry) bool { return true })
			m.Internals().FinishRedelivery(&reserved[0], false, packets.Success, n.b.Internals().WatchEviction())
			for commit(t.Context(), log) {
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
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t)
				var proposed [][]byte
				n.useCluster(commandRecorder{n.stub(), &proposed})
				useSharedWriter(n.clusterNode, kv.NewFencedWriter(&acceptingStore{stale: stale}, n.Log(), nil, nil))
				o := fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
				n.State().Facts().Placements["m"] = &o
				require.False(t, n.loadOne(&engine.FailoverSession{ClientID: "m", Placement: o}, 0, func() {}))
				require.Equal(t, stale == nil, len(proposed) == 1)
			})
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

// Guarantee 5: a node takes over a session, and needs longer than FailureTimeout to read it,
// because its link to the shared store is slow. It must read the session to its end, and not start
// anew each time. Meanwhile nobody waits for the session for longer than FailureTimeout.
func TestSessionIsReadOverASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer n.cancel()
		s := n.newSession("m")
		markPersistent(s)
		for range 100 {
			s.Queue().Push(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}})
		}
		store := &slowStore{each: kv.FailureTimeout / 50}
		store.ops = storedOps(s)
		useSharedWriter(n.clusterNode, kv.NewFencedWriter(store, n.Log(), nil, nil))
		o := &fsm.Placement{Owner: "self", Epoch: 1, MovedEpoch: 1}
		n.State().Facts().Placements["m"] = o
		a := &failover{sessions: []engine.FailoverSession{{ClientID: "m", Placement: *o, Stored: new(fsm.Session)}}}
		done := make(chan struct{})
		go func() { n.placement.loadFailover(a); close(done) }()
		time.Sleep(kv.FailureTimeout + time.Second)
		require.NotNil(t, n.failovers.unreadable.Load(), "messages for the session wait for too long")
		time.Sleep(time.Minute)
		n.cancel()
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

// Guarantee 5: a new cluster starts with the sessions in the store, which stops answering when a
// node has just started to read them. The node must not crash, and must continue when the store is
// back.
func TestStoreStopsWhileANewClusterReadsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer n.cancel()
		n.useCluster(singleNodeCluster{n.stub(), n.State()})
		s := n.newSession("m")
		markPersistent(s)
		store := &lateStore{back: time.Now().Add(2 * kv.FailureTimeout)}
		store.ops = []kv.Op{s.Place().MetaOp()}
		useStore(n.clusterNode, store)
		go n.logStore.Run(n.Context())
		go n.failovers.run()
		go func() { _, _ = joinAttempt{n: n.clusterNode}.restoreSessions(n.Context()) }()
		time.Sleep(4 * kv.FailureTimeout)
		restored := n.b.Sessions().Wake("m")
		require.NotNil(t, restored)
		lockSession(restored)
		stopExpiry(restored)
		unlockSession(restored)
	})
}

// Guarantee 5: some records of a session in the shared store are damaged. The successor ignores
// them. Otherwise it could restore neither this session nor any later one.
func TestDamagedRecordsInTheSharedStoreAreIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer n.cancel()
		s := n.newSession("m")
		markPersistent(s)
		for range 3 {
			s.Queue().Push(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}})
		}
		whole := storedOps(s)
		for i := range whole {
			for _, value := range [][]byte{whole[i].Value[:1], whole[i].Value[:3], {77}, {}} {
				store := new(oneSessionStore)
				store.ops = slices.Clone(whole)
				store.ops[i].Value = value
				store.ops = append(store.ops, kv.Op{Key: []byte{}, Value: value})
				useSharedWriter(n.clusterNode, kv.NewFencedWriter(store, n.Log(), nil, nil))
				in := &engine.FailoverSession{ClientID: "m"}
				_, err := n.loadStored(t.Context(), in, 0, func() {})
				require.NoError(t, err)
				stored := in.Stored
				require.Len(t, stored.Entries, 3-min(i, 1))
				require.GreaterOrEqual(t, stored.Expiry, uint32(60))
			}
		}
	})
}
