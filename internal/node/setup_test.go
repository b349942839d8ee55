package node

import (
	"bytes"
	"context"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/node/replication"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/lease"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// bareNode is a cluster node without other nodes, together with its replicated state.
type bareNode struct {
	*fsm.State
	n *clusterNode
}

func newBareNode(t testing.TB) *bareNode {
	t.Helper()
	return bareNodeWith(t, engine.Config{})
}

func bareNodeWith(t testing.TB, cfg engine.Config) *bareNode {
	t.Helper()
	b := engine.New(cfg)
	n := newClusterNode(b, stubCluster{forwarded: new(forwardedBatches)}, lease.Config{}, nil)
	n.Member.Internals().SetContext(t.Context())
	b.Internals().SetLife(n.Context())
	return &bareNode{n.State(), n}
}

// useSharedStore makes the node one of those that share a store.
func useSharedStore(n *clusterNode) { useSharedWriter(n, kv.NewFencedWriter(nil, n.Log(), nil, nil)) }

func useSharedWriter(n *clusterNode, lane *kv.FencedWriter) {
	writer := kv.NewSharedWriter(lane)
	*n.Cluster.Internals().SharedWriter = writer
	*n.Mirror().Internals().Log = writer
	n.chooseStore(writer)
	n.storeLease = new(storeLease)
	n.storeLease.n = n
	n.storeLease.acquired.Store(1)
	n.State().Facts().Store.Sessions = membership.SessionsInStore
}

// takeAll removes all messages from a session, as if other members of its groups had them.
func takeAll(s *engine.Session) []core.Entry {
	list := s.Queue().Reserve(func(*core.Entry) bool { return true })
	for i := range list {
		s.Queue().RemoveReserved(list[i].Seq)
	}
	return list
}

// failureAt returns the list of failures of a node that failed once.
func failureAt(index uint64, successors ...string) []fsm.Failure {
	return []fsm.Failure{{Successors: successors, Index: index}}
}

// replicationOf returns the replication of the node that has a session.
func replicationOf(s *engine.Session) *replication.Store {
	return s.Internals().B.Cluster().Node().(*clusterNode).logStore
}

const testGroup = "$share/g/t"

// testNode is a node on which publishers send messages to other nodes.
type testNode struct {
	*clusterNode
	t    *testing.T
	sent *forwardedBatches
	acks atomic.Int64
}

func newTestNode(t *testing.T, others ...string) *testNode {
	t.Helper()
	n := newBareNode(t).n
	n.setUp(true)
	for _, node := range append(others, "self") {
		n.State().Enter(node, fsm.Member{})
	}
	return &testNode{clusterNode: n, t: t, sent: n.stub().forwarded}
}

// publish sends one message to a node, in a batch of its own, and expects that it is acknowledged
// with success.
func (s *testNode) publish(to, payload string) { s.publishThen(to, payload, packets.Success) }

// publishThen is publish for a message that is acknowledged with another reason code.
func (s *testNode) publishThen(to, payload string, want packets.ReasonCode) {
	batch := s.b.NewBatch()
	p := packets.Publish{TopicName: "t", QoS: 1, Payload: []byte(payload)}
	beginPublish(batch, &p, "publisher")
	s.stampRouted(batch)
	s.Forwarder.Peer(to).Send(batch, nil)
	a := batch.Routed().Wait()
	a.OnDone(func(code packets.ReasonCode) {
		require.Equal(s.t, want, code)
		s.acks.Add(1)
	})
	batch.Release()
	a.Finish(packets.Success)
}

// publishHere routes a message to the sessions of this node.
func (s *testNode) publishHere(payload string) {
	s.t.Helper()
	batch := s.b.NewBatch()
	defer batch.Release()
	p := packets.Publish{TopicName: "t", QoS: 1, Payload: []byte(payload)}
	beginPublish(batch, &p, "publisher")
	batch.Internals().Match()
	s.b.Internals().RouteLocal(batch, false)
}

// takeBatches returns the batches that were forwarded since the last call.
func (s *testNode) takeBatches() []forwardedBatch {
	s.sent.mu.Lock()
	defer s.sent.mu.Unlock()
	list := s.sent.list
	s.sent.list = nil
	return list
}

// accept accepts batches, all of which must have been sent to the same node, and returns their
// payloads.
func (s *testNode) accept(node string, batches []forwardedBatch) (payloads []string) {
	s.t.Helper()
	for _, f := range batches {
		require.Equal(s.t, node, f.node)
		payloads = append(payloads, f.payloads(s.t)...)
		f.done(nil)
	}
	return payloads
}

// subscriber returns a session with one subscription, which may be a shared one.
func (s *testNode) subscriber(id, filter string) *engine.Session {
	s.t.Helper()
	m := s.newSession(id)
	s.subscribe(m, filter)
	lockSession(m)
	defer unlockSession(m)
	m.Internals().SetDurable(false) // nothing commits here
	return m
}

// subscribe adds a subscription to a session.
func (s *testNode) subscribe(m *engine.Session, filter string) {
	s.t.Helper()
	sub, err := s.b.Internals().ParseSubscription(&packets.Subscription{TopicFilter: filter, QoS: 1}, nil)
	require.NoError(s.t, err)
	*sub.Internals().S = m
	_, err = m.Internals().Subscribe(sub)
	require.NoError(s.t, err)
}

// connect gives a session a client that reads nothing, so that sent messages stay in the outbox.
func (s *testNode) connect(m *engine.Session) {
	one, other := net.Pipe()
	s.t.Cleanup(func() { _, _ = one.Close(), other.Close() })
	*m.Internals().Conn = engine.NewConn(s.b, one, engine.InProcess)
	*connOf(m).Internals().S = m
	*connOf(m).Internals().Writing = true
	m.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 10})
}

// persistentSession returns a persistent session with changes that have not been proposed.
func (s *testNode) persistentSession(id string) *engine.Session {
	m := s.newSession(id)
	s.register(m)
	lockSession(m)
	defer unlockSession(m)
	markPersistent(m)
	s.logStore.Replace(m)
	return m
}

// storedMember returns a member of a group with one message, which the replicated log has. Node x
// has other members.
func (s *testNode) storedMember(others fsm.Members) *engine.Session {
	s.t.Helper()
	s.useCluster(singleNodeCluster{s.stub(), s.State()})
	s.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
	s.State().SetRoute("x", testGroup, others)
	m := s.subscriber("m", testGroup)
	setEpoch(m, 3)
	makePersistent(m)
	m.LogMeta()
	m.Queue().Push(core.Entry{
		Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1, Share: testGroup,
	})
	s.proposeChanges()
	return m
}

// restoredAt returns a session with a plain subscription that this node has taken over at a log
// index.
func (s *testNode) restoredAt(index uint64, id, filter string) *engine.Session {
	s.t.Helper()
	stored := &fsm.Session{
		Expiry:        60,
		Subscriptions: fsm.SubscriptionsOf(map[string][]byte{filter: storedSubscription(filter, 1)}),
	}
	m := s.RestoreSession(&engine.FailoverSession{ClientID: id, Stored: stored, Placement: fsm.Placement{FailoverIndex: index}})
	m.Place().FinishRestore()
	return m
}

// receives delivers a message that another node has forwarded. index is the last log index that the
// sender had applied. failoverIndex is 0, or the log index of a failure: the message is then for
// the sessions of that failed node only.
func (s *testNode) receives(index, number, failoverIndex uint64) {
	s.t.Helper()
	s.receivesBack(index, number, failoverIndex, failoverIndex)
}

// receivesBack is receives for a message that the sender had first sent to a failed node, at the
// log index sent.
func (s *testNode) receivesBack(index, number, failoverIndex, sent uint64) {
	s.t.Helper()
	r := engine.RoutedFixture{
		Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: engine.MsgID{Origin: 4, Number: number},
		Publisher: "p",
	}.Build()
	r.LimitToRestored(reroute.Target{FailoverIndex: failoverIndex, SentAt: sent})
	b := batchOf(r)
	forward.StampBatch(b, forward.BatchID{Index: index})
	s.machine().Receive("x", b, func(err error) { require.NoError(s.t, err) })
}

// numbers returns the numbers of the messages in a session's queue, in their order.
func numbers(s *engine.Session) (list []uint64) {
	s.Queue().Entries(func(e *core.Entry) { list = append(list, e.Msg.ID.Number) })
	return list
}

func firstOfBatch(t *testing.T, batch []byte) (f engine.Forwarded) {
	t.Helper()
	_, r, err := forward.OpenBatch(batch)
	require.NoError(t, err)
	f.Read(r, 0)
	return f
}

// changesNow returns the command that replicates the changes of a session.
func changesNow(s *engine.Session) []byte {
	var enc fsm.Encoder
	enc.Add(replicationOf(s).Internals().ChangesOf(s, replication.PendingChanges(s)))
	s.SetChanges(nil)
	return enc.Take()
}

func waitForOne() *ack.Pending {
	a := ack.NewPending(nil)
	a.Add()
	return a
}

// awaitCallOf returns when a goroutine is in a function, where the test holds it up with a mutex.
func awaitCallOf(t *testing.T, function string) {
	t.Helper()
	stacks := make([]byte, 4<<20)
	require.Eventually(t, func() bool {
		return bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte(function+"("))
	}, timelimit.Of(time.Minute), time.Millisecond)
}

// propagateRoutes acts as if all nodes had learned of the node's routes.
func propagateRoutes(n *testNode) {
	l := n.Routes()
	l.Internals().Mu.Lock()
	defer l.Internals().Mu.Unlock()
	*l.Internals().Propagated = l.Internals().Seq()
	close(*l.Internals().Done)
	*l.Internals().Done = make(chan struct{})
}

// mirrorNode returns a node that is the mirror writer.
func mirrorNode(t testing.TB, store kv.FencedStorage) *clusterNode {
	n := newBareNode(t).n
	useStore(n, store)
	*n.Mirror().Internals().Fence = kv.Fence{Epoch: 1, Step: 1}
	return n
}

// machine returns the node as the Replicator sees it.
func (n *clusterNode) machine() *stateMachine { return (*stateMachine)(n) }

// identity returns this run of the node, as it is named in the replicated log.
func (n *clusterNode) identity() membership.Node { return *n.Member.Internals().Self }

// useCluster replaces the node's Replicator.
func (n *clusterNode) useCluster(c membership.Replicator) { *n.Member.Internals().Replicator = c }

// stub returns the cluster that the node was created with, to be embedded in another fake.
func (n *clusterNode) stub() stubCluster { return n.Replicator().(stubCluster) }

// setUp sets whether the node is a member of the cluster.
func (n *clusterNode) setUp(up bool) { n.Member.Internals().Up.Store(up) }

// markAnnounced acts as if all nodes knew the node's routes, so that it may serve clients.
func (n *clusterNode) markAnnounced() { n.Member.Internals().Announced.Store(true) }

// endTerm ends the node's term, which is one of the first things that its eviction does.
func (n *clusterNode) endTerm() { n.Member.Internals().Terms.Internals().End() }

// cancel tells the node's goroutines to end.
func (n *clusterNode) cancel() { (*n.Member.Internals().Cancel)() }

// wait waits for the node's goroutines.
func (n *clusterNode) wait() { n.Member.Internals().Spawned.Await(context.Background()) }

func (n *clusterNode) cancelAndWait() {
	n.cancel()
	n.wait()
}

// newSession returns an empty session that is not registered.
func (n *clusterNode) newSession(id string) *engine.Session { return n.b.Internals().NewSession(id) }

// register makes s the node's session for its ClientID.
func (n *clusterNode) register(s *engine.Session) { n.b.Sessions().Internals().Put(s) }

// proposeChanges proposes the changes of the node's sessions to the replicated log.
func (n *clusterNode) proposeChanges() { n.logStore.Internals().Propose() }

// flushJournal waits until a majority has the changes of the node's sessions.
func (n *clusterNode) flushJournal(ctx context.Context) error {
	return n.b.FlushStore(ctx)
}

// redeliver gives an entry to another member of its group, and ignores the result.
func (n *clusterNode) redeliver(e core.Entry) {
	n.b.Internals().Redeliver([]core.Entry{e}, false, func(*core.Entry, bool, packets.ReasonCode) {})
}

// useStore makes store the shared store of a node, and returns its writer. The writer's
// deduplication records are dropped.
func useStore(n *clusterNode, store kv.FencedStorage) *kv.FencedWriter {
	w := kv.NewFencedWriter(store, n.Log(), nil, func([][]byte, *ack.Pending) {})
	useSharedWriter(n, w)
	return w
}

// setHealth sets what a writer believes about its store.
func setHealth(w *kv.FencedWriter, state kv.HealthState) {
	w.Writer.Internals().Health.Internals().Phase.Store(uint32(state))
}

// commit writes what is pending to the store, and reports whether there is more.
func commit(ctx context.Context, w *kv.FencedWriter) (more bool) {
	return w.Writer.Internals().Commit(ctx)
}

// makePersistent gives a session an expiry interval, and makes the node store it.
func makePersistent(s *engine.Session) {
	setExpiry(s, 60)
	s.Internals().SetDurable(true)
}

// markPersistent is makePersistent for a session that counts as stored already: nothing is written.
func markPersistent(s *engine.Session) {
	setExpiry(s, 60)
	*s.Internals().Durable = true
}

func setExpiry(s *engine.Session, seconds uint32) { *s.Internals().Expiry = seconds }

// setPhase puts a session into a phase, whether or not it may follow the present one.
func setPhase(s *engine.Session, p engine.Phase) { *s.Internals().Phase = p }

// setQoS changes the QoS of a subscription.
func setQoS(s *engine.Session, filter string, qos packets.QoS) {
	*s.Internals().Subs.Get(filter).Internals().QoS = qos
}

func lockSession(s *engine.Session) { s.Internals().Lock() }

func unlockSession(s *engine.Session) { s.Internals().Unlock() }

func stopExpiry(s *engine.Session) { s.Internals().StopExpiry() }

func connOf(s *engine.Session) *engine.Conn { return *s.Internals().Conn }

// outboxOf returns what was sent to the client of a session; see testNode.connect.
func outboxOf(s *engine.Session) *outbox.Buffer { return connOf(s).Internals().Out }

// storedOps returns the operations that write all of a session.
func storedOps(s *engine.Session) []kv.Op {
	return append([]kv.Op{s.Place().MetaOp()}, s.Internals().WholeOps()...)
}

// storedSubscription returns a subscription as it is stored.
func storedSubscription(filter string, qos packets.QoS) []byte {
	return engine.AppendSubscription(nil, engine.SubscriptionFixture{Filter: filter, QoS: qos}.Build())
}

// beginPublish makes p the message that a batch routes.
func beginPublish(batch *engine.Batch, p *packets.Publish, publisher string) {
	batch.Routed().Internals().Begin(p, publisher, nil, batch)
}

// beginAgain makes a message that was routed before the one that a batch routes.
func beginAgain(batch *engine.Batch, m *core.Message) {
	p := packets.Publish{TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain}
	batch.Routed().Internals().BeginAgain(&p, m, batch.Nano())
}

// allocate makes a field point to a new value of its type, which the engine need not export.
func allocate[T any](field **T) *T {
	*field = new(T)
	return *field
}

// batchOf returns a batch in which another node forwards one message, also to some shared groups.
func batchOf(r *engine.Routed, groups ...string) []byte {
	return engine.AppendForward(forward.NewBatchBuffer(), r, groups)
}

func setEpoch(s *engine.Session, epoch uint64) { *s.Internals().Epoch = epoch }

// enterPhase changes the phase of a session as the broker does.
func enterPhase(s *engine.Session, p engine.Phase) { s.Internals().Enter(p) }

// beginMove makes messages for a session wait until its move is committed.
func beginMove(s *engine.Session) { allocate(s.Internals().Move()) }

// redeliverGroups gives the messages of a session's groups to other members, as a disconnect does.
func redeliverGroups(s *engine.Session) { s.Internals().RedeliverGroups() }

// transferOf returns a session as its owner sends it to the next one, for FinishFetch.
func transferOf(t *testing.T, s *engine.Session, index, stored uint64) *codec.Reader {
	t.Helper()
	answer, err := s.Internals().EncodeTransfer(index, stored)
	require.NoError(t, err)
	r, err := record.Open(answer)
	require.NoError(t, err)
	require.Equal(t, engine.AnswerSession, r.Byte())
	require.Equal(t, index, r.Uint())
	return r
}

// setOrigin sets the origin of the message that a batch routes.
func setOrigin(batch *engine.Batch, o *core.Origin) { *batch.Routed().Internals().Origin = o }

// stampRouted marks the message of a batch as routed with the members that the node knows now.
func (n *clusterNode) stampRouted(batch *engine.Batch) {
	batch.Routed().RoutedAt(n.Member.Internals().BegunAt.Load())
}

func (n *clusterNode) newOutbox() *outbox.Buffer {
	return &outbox.Buffer{Pool: n.b.Internals().Pool}
}
