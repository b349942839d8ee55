package node

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/retain"
	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// unknownResultCluster is a cluster that does not know the result of the first command.
type unknownResultCluster struct {
	stubCluster
	asked int
}

func (u *unknownResultCluster) ProposeAsync(_ []byte, done func(any, error)) {
	u.asked++
	if u.asked == 1 {
		done(nil, errs.ErrResultUnknown)
		return
	}
	done(fsm.Store{Restored: true}, nil)
}

// A node asks whether the data of the shared store is restored, and the result of the command is
// unknown. It must ask again. Otherwise it would never serve clients.
func TestNodeAsksAgainWhetherTheStoreIsRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		c := new(unknownResultCluster)
		n.useCluster(c)
		useSharedStore(n.clusterNode)
		require.NoError(t, sharedPlacement{}.begin(t.Context(), joinAttempt{n: n.clusterNode}))
		require.Equal(t, 2, c.asked)
	})
}

// oneSessionStore is a store that has one session.
type oneSessionStore struct {
	acceptingStore
	ops []kv.Op
}

func (o *oneSessionStore) Spaces(_ context.Context, _ string, fn func(string) error) error {
	return fn(o.ops[0].Space)
}

func (o *oneSessionStore) Commit(context.Context, []kv.Op) error { return nil }

func (o *oneSessionStore) Scan(_ context.Context, space string, _ []byte,
	fn func(_, _ []byte) error,
) error {
	for _, op := range o.ops {
		if op.Space != space {
			continue
		}
		if err := fn(op.Key, op.Value); err != nil {
			return err
		}
	}
	return nil
}

// Guarantee 5: a new cluster starts with the sessions in the store, and the node that restores them
// fails. Its successors must not take the messages that were accepted in the last cluster for ones
// that were not. So the log has a session only when the store no longer has the old exchanges.
func TestRestoredSessionIsStoredBeforeItHasSuccessors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		n.useCluster(singleNodeCluster{n.stub(), n.State()})
		s := n.newSession("m")
		markPersistent(s)
		s.Queue().Push(core.Entry{QoS: 2, Share: "$share/g/t", Fresh: true, Msg: &core.Message{
			TopicName: "t", QoS: 2, Publisher: "p", Origin: &core.Origin{PacketID: 7, At: 3},
		}})
		log := useStore(n.clusterNode, &oneSessionStore{ops: storedOps(s)})
		go n.logStore.Run(n.Context())
		go n.failovers.run()
		go func() { _, _ = joinAttempt{n: n.clusterNode}.restoreSessions(n.Context()) }()
		synctest.Wait()
		require.Equal(t, 1, n.b.Sessions().Wake("m").Queue().Len())
		n.b.Sessions().Wake("m").Queue().Entries(func(e *core.Entry) {
			require.Nil(t, e.Msg.Origin, "the moments of the last cluster mean nothing in this one")
		})
		require.Nil(t, n.State().Stored("self", "m"))
		commit(t.Context(), log)
		synctest.Wait()
		require.NotNil(t, n.State().Stored("self", "m"))
		n.b.Sessions().Wake("m").Internals().StopExpiry()
		n.cancel()
	})
}

// newRestorer returns a node that has not joined yet, and whose store has one session with a
// subscription. Nothing announces the routes of the node.
func newRestorer(t *testing.T, expiry uint32, store func(*oneSessionStore) kv.FencedStorage) *testNode {
	t.Helper()
	n := newTestNode(t)
	s := n.subscriber("m", "t")
	setExpiry(s, expiry)
	*s.Internals().Durable = true
	ops := storedOps(s)

	n = newTestNode(t)
	n.setUp(false)
	n.State().Leave(1, "self")
	n.useCluster(singleNodeCluster{n.stub(), n.State()})
	log := useStore(n.clusterNode, store(&oneSessionStore{ops: ops}))
	n.Spawn(func() { n.logStore.Run(n.Context()) })
	n.Spawn(n.failovers.run)
	n.Spawn(n.Rounds().Run)
	n.Spawn(func() {
		for n.Sleep(time.Millisecond) {
			commit(n.Context(), log)
		}
	})
	t.Cleanup(func() {
		n.cancelAndWait()
	})
	return n
}

// Guarantee 2: the other nodes serve clients as soon as the store is restored. Without the routes
// of the restored sessions, they would acknowledge messages that these sessions never get.
func TestStoreIsRestoredOnlyWhenAllNodesKnowTheRoutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newRestorer(t, engine.NeverExpires, func(s *oneSessionStore) kv.FencedStorage { return s })
		n.machine().NodeUp(2, n.identity())
		time.Sleep(2 * routes.SubscribeTimeout)
		require.NotNil(t, n.State().Stored("self", "m"))
		require.False(t, n.State().Store().Restored)

		n.Spawn(n.Routes().Run)
		require.NoError(t, n.AwaitServing(t.Context()))
		require.True(t, n.State().Store().Restored)
		require.True(t, n.State().HasRoute("self", "t"))
	})
}

// stoppingStore is a store that stops answering when a Space is read, until goOn is closed. It has
// a retained message.
type stoppingStore struct {
	*oneSessionStore
	at   string
	goOn chan struct{}
}

func (s stoppingStore) Spaces(ctx context.Context, prefix string, fn func(string) error) error {
	if prefix == s.at {
		<-s.goOn
	}
	return s.oneSessionStore.Spaces(ctx, prefix, fn)
}

func (s stoppingStore) Scan(ctx context.Context, space string, from []byte,
	fn func(_, _ []byte) error,
) error {
	if space == s.at {
		<-s.goOn
	}
	if space == kv.SpaceRetained {
		op := retain.OpFor(&core.Message{TopicName: "r", Payload: []byte("old"), Retain: true})
		return fn(op.Key, op.Value)
	}
	return s.oneSessionStore.Scan(ctx, space, from, fn)
}

// Guarantees 2 and 6: the restorer is evicted while it reads the store, and joins again. Another
// node has restored the store since. The first one must not go on: it would become the owner of
// sessions for which nobody waits, or replace a newer retained message.
func TestRestorerThatWasEvictedDoesNotGoOn(t *testing.T) {
	for _, at := range []string{kv.SessionPrefix, kv.SessionPrefix + "m", kv.SpaceRetained} {
		synctest.Test(t, func(t *testing.T) {
			goOn := make(chan struct{})
			n := newRestorer(t, engine.NeverExpires, func(s *oneSessionStore) kv.FencedStorage {
				return stoppingStore{s, at, goOn}
			})
			sm := n.machine()
			n.Spawn(n.Routes().Run)
			sm.NodeUp(2, n.identity())
			time.Sleep(time.Second)
			sm.NodeDown(3, n.identity(), "")
			n.State().Apply(4, "x", fsm.StoreCommand(fsm.StoreBegin, 2))
			n.State().Apply(5, "x", fsm.StoreCommand(fsm.StoreDone, 0))
			sm.NodeUp(6, n.identity())
			time.Sleep(time.Second)
			close(goOn)
			time.Sleep(time.Second)
			require.True(t, n.Serving(), at)
			require.Nil(t, n.b.Sessions().Wake("m"), at)
			require.False(t, n.State().IsOwner("self", "m"), at)
			for range n.b.RetainedStore().All {
				require.Fail(t, "the old retained message was restored", at)
			}
		})
	}
}

// Guarantee 2: a node is evicted before the others know its routes, and joins again. It must not
// serve clients before it has restored its sessions, even if the earlier announcement succeeds now.
func TestEarlierAnnouncementDoesNotLetTheNodeServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer n.cancel()
		n.useCluster(singleNodeCluster{n.stub(), n.State()})
		sm := n.machine()
		n.Routes().Count("t", 1)
		n.setUp(false)
		n.State().Leave(1, "self")
		sm.NodeUp(2, n.identity())
		synctest.Wait()
		sm.NodeDown(3, n.identity(), "") // nothing carries out the failovers from here on
		sm.NodeUp(4, n.identity())
		go n.Routes().Run()
		go n.Rounds().Run()
		synctest.Wait()
		require.True(t, n.State().HasRoute("self", "t"))
		require.False(t, n.Serving())
	})
}

// Guarantees 5 and 7: a restored session has ended with its connection. It needs a successor until
// the node serves clients, because only then can it redeliver the messages of its groups. After
// that the replicated state must learn of its end, for which a will may wait [MQTT-3.1.2-8].
func TestRestoredSessionEndsWhenItsNodeServes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newRestorer(t, 0, func(s *oneSessionStore) kv.FencedStorage { return s })
		n.b.Internals().Cfg.Clock = clock.Local()
		n.Spawn(n.b.Sessions().Internals().RunTimers)
		n.machine().NodeUp(2, n.identity())
		time.Sleep(time.Second)
		require.NotNil(t, n.State().Stored("self", "m"))

		n.Spawn(n.Routes().Run)
		time.Sleep(time.Minute)
		require.Nil(t, n.b.Sessions().Wake("m"))
		require.Nil(t, n.State().Placement("m"))
	})
}

// largeStore is a store with many large retained messages.
type largeStore struct{ acceptingStore }

func (*largeStore) Scan(_ context.Context, _ string, _ []byte, fn func(_, _ []byte) error) error {
	op := retain.OpFor(&core.Message{TopicName: "r", Payload: make([]byte, 1<<20), Retain: true})
	for range 100 {
		if err := fn(op.Key, op.Value); err != nil {
			return err
		}
	}
	return nil
}

// boundedLog is a cluster that refuses commands while those that wait have more than 64 MiB.
type boundedLog struct {
	stubCluster
	waiting atomic.Int64
}

func (l *boundedLog) ProposeAsync(cmd []byte, done func(any, error)) {
	size := int64(len(cmd))
	var err error
	if l.waiting.Add(size) > 64<<20 {
		err = errs.ErrNotReplicated
	}
	time.AfterFunc(time.Second, func() {
		l.waiting.Add(-size)
		done(nil, err)
	})
}

// The store has more than the replicated log accepts at once. If the restorer proposed it all, it
// would fail and start again forever, and no node would serve clients.
func TestLargeStoreIsRestoredInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer n.cancel()
		n.useCluster(new(boundedLog))
		useSharedWriter(n.clusterNode, kv.NewFencedWriter(new(largeStore), n.Log(), nil, nil))
		count, err := joinAttempt{n: n.clusterNode}.restoreSpace(t.Context(), kv.SpaceRetained,
			func(r *codec.Reader) []byte { return r.Rest() })
		require.NoError(t, err)
		require.Equal(t, 100, count)
	})
}

// Guarantee 7: the restorer fails when the replicated log has only some of the sessions. A
// successor must not redeliver the messages of one of them, since the other members are not
// restored yet.
func TestSuccessorEndsNoSessionWhileTheStoreIsRestored(t *testing.T) {
	for _, restored := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newRestorer(t, 0, func(s *oneSessionStore) kv.FencedStorage { return s })
			n.b.Internals().Cfg.Clock = clock.Local()
			n.setUp(true)
			o := &fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3, FailoverIndex: 5}
			n.State().Facts().Placements["m"] = o
			n.State().Facts().Store.Restored = restored
			n.failovers.add(&failover{index: 5, failed: "x", sessions: []engine.FailoverSession{
				{ClientID: "m", Placement: *o, Stored: new(fsm.Session)},
			}})
			time.Sleep(time.Minute)
			s := n.b.Sessions().Wake("m")
			require.Equal(t, restored, s == nil)
			n.b.Sessions().Internals().StopTimers()
		})
	}
}

// unopenedStore is a store that cannot be opened for a while.
type unopenedStore struct {
	emptyStore
	why    atomic.Pointer[error]
	opened atomic.Bool
}

func (u *unopenedStore) Open(context.Context) error {
	if why := u.why.Load(); why != nil {
		return *why
	}
	u.opened.Store(true)
	return nil
}

func (u *unopenedStore) because(why error) { u.why.Store(&why) }

// A node is restarted while the store that all nodes share is offline. It must start nevertheless:
// the others may need it for a majority, and most clients need no store. But it must not start if
// the store refuses it.
func TestNodeStartsWhileTheStoreIsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(unopenedStore)
		store.because(errors.New("wrong password"))
		n := bareNodeWith(t, engine.Config{Storage: store}).n
		useSharedWriter(n, kv.NewFencedWriter(store, n.Log(), nil, nil))
		require.ErrorContains(t, n.b.Internals().OpenStorage(t.Context()), "wrong password")
		store.because(&net.OpError{Op: "dial", Err: errors.New("connection refused")})
		defer func() {
			n.cancel()
			n.b.Internals().Wg.Await(context.Background())
			n.b.Internals().JournalEnd()
		}()
		require.NoError(t, n.b.Internals().OpenStorage(t.Context()))
		time.Sleep(time.Minute)
		require.False(t, store.opened.Load())
		store.why.Store(nil)
		time.Sleep(2 * time.Second)
		require.True(t, store.opened.Load())
	})
}
