package node

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/replication"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// bareNode is a cluster node without other nodes, together with its replicated state.
type bareNode struct {
	*fsm.State
	n *clusterNode
}

func newBareNode(t testing.TB) *bareNode {
	t.Helper()
	b := engine.New(engine.Config{})
	n := newClusterNode(b, stubCluster{forwarded: new(forwardedBatches)}, nil)
	*n.Member.Internals().Context, *n.Member.Internals().Cancel = context.WithCancel(t.Context())
	*b.Internals().Life = n.Context()
	return &bareNode{n.State(), n}
}

// The first node of a cluster decides where sessions are stored: in the replicated log or in a
// shared store. Nodes with the other setting are refused, also after the state was restored from a
// snapshot.
func TestSessionsAreKeptWhereTheFirstNodeKeepsThem(t *testing.T) {
	node := func(where string) membership.Node {
		return membership.Node{Name: "x", Attributes: map[string]string{membership.AttributeSessions: where}}
	}
	for first, other := range map[string]string{
		membership.SessionsInLog:   membership.SessionsInStore,
		membership.SessionsInStore: membership.SessionsInLog,
	} {
		a := newBareNode(t)
		sm := (*stateMachine)(a.n)
		require.NoError(t, sm.Admits(node(first)))
		require.NoError(t, sm.Admits(node(other)))
		sm.NodeUp(1, node(first))
		require.NoError(t, sm.Admits(node(first)))
		require.ErrorContains(t, sm.Admits(node(other)), first)
		require.Equal(t, first == membership.SessionsInStore, (a.Store().Sessions == fsm.SharedStore))

		write, err := sm.Snapshot()
		require.NoError(t, err)
		var buf bytes.Buffer
		require.NoError(t, write(&buf))
		again := newBareNode(t)
		require.NoError(t, (*stateMachine)(again.n).Restore(&buf))
		require.Equal(t, first == membership.SessionsInStore, (again.Store().Sessions == fsm.SharedStore))
		require.Error(t, (*stateMachine)(again.n).Admits(node(other)))
	}
}

// useSharedStore makes the node one of those that share a store.
func useSharedStore(n *clusterNode) { useSharedWriter(n, kv.NewFencedWriter(nil, n.Log(), nil, nil)) }

func useSharedWriter(n *clusterNode, common *kv.FencedWriter) {
	*n.Cluster.Internals().SharedWriter = common
	*n.Mirror().Internals().Log = common
	n.chooseStore(common)
	n.State().Facts().Store.Sessions = membership.SessionsInStore
}

// takeAll removes all messages from a session, as if other members of its groups had them.
func takeAll(s *engine.Session) []core.Entry {
	list := s.Queue().Reserve(func(*core.Entry) bool { return true })
	for i := range list {
		s.Queue().CommitReserved(list[i].Seq)
	}
	return list
}

// stubCluster is a cluster in which nothing happens by itself. It records what is forwarded.
type stubCluster struct {
	membership.Replicator
	forwarded *forwardedBatches
}

type forwardedBatches struct {
	mu   sync.Mutex
	list []forwardedBatch
}

type forwardedBatch struct {
	node string
	buf  []byte
	done func(error)
}

func (stubCluster) Self() (membership.Node, error) { return membership.Node{Name: "self"}, nil }

func (stubCluster) Serving() bool { return true }

func (stubCluster) ProposeAsync([]byte, func(any, error)) {}

func (i stubCluster) Forward(node string, batch []byte, done func(error)) bool {
	if i.forwarded == nil {
		return false // closed
	}
	i.forwarded.mu.Lock()
	defer i.forwarded.mu.Unlock()
	i.forwarded.list = append(i.forwarded.list, forwardedBatch{node, batch, done})
	return true
}

// payloads returns the payloads of the messages in a batch.
func (f forwardedBatch) payloads(t *testing.T) (list []string) {
	t.Helper()
	f.messages(t, func(m *engine.Forwarded) { list = append(list, string(m.Packet.Payload)) })
	return list
}

// failoverIndexes returns the losses that the messages in a batch belong to, 0 for none.
func (f forwardedBatch) failoverIndexes(t *testing.T) (list []uint64) {
	t.Helper()
	f.messages(t, func(m *engine.Forwarded) { list = append(list, m.FailoverIndex) })
	return list
}

func (f forwardedBatch) messages(t *testing.T, fn func(m *engine.Forwarded)) {
	t.Helper()
	_, r, err := forward.OpenBatch(f.buf)
	require.NoError(t, err)
	for r.More() {
		var m engine.Forwarded
		m.Read(r, 0)
		fn(&m)
	}
}

// failureAt returns the list of losses of a node that was lost once.
func failureAt(index uint64, heirs ...string) []fsm.Failure {
	return []fsm.Failure{{Successors: heirs, Index: index}}
}

// C3: a running node that was cut off gets a snapshot. It drops all its sessions, because other
// nodes may have them. If the snapshot says that it is a member and has sessions, it creates these
// again when it is up. Until then it accepts no messages.
func TestSnapshotForARunningNode(t *testing.T) {
	for name, up := range map[string]bool{"that takes part": true, "that was given up": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				source := newBareNode(t)
				if up {
					source.Enter("self", fsm.Member{Since: 2, Reference: "self:1883"})
				}
				*source.Facts().MembershipIndex = 8
				source.Facts().Placements["mine"] = &fsm.Placement{
					Owner: "self", Epoch: 3, MovedEpoch: 2, FailoverIndex: 7,
					EarlierFailovers: []uint64{4, 5},
				}
				source.StoreForTest("mine").Expiry = 60
				source.Facts().Sessions["mine"].Add(core.Entry{
					Msg: &core.Message{TopicName: "t"}, Seq: 1,
					QoS: 1,
				})
				source.Facts().Placements["moved"] = &fsm.Placement{Owner: "other", Epoch: 4, MovedEpoch: 4}
				source.StoreForTest("moved").Expiry = 60
				write, err := (*stateMachine)(source.n).Snapshot()
				require.NoError(t, err)
				var buf bytes.Buffer
				require.NoError(t, write(&buf))

				n := newBareNode(t).n
				n.Member.Internals().Up.Store(true)
				n.finishChange(5)
				n.b.Sessions().Internals().Put(n.b.Internals().NewSession("moved"))
				n.b.Sessions().Internals().Put(n.b.Internals().NewSession("mine"))
				require.NoError(t, (*stateMachine)(n).Restore(&buf))
				go n.failovers.run()
				synctest.Wait()
				require.False(t, n.IsUp())
				require.Nil(t, n.b.Sessions().Get("moved"))
				require.Nil(t, n.b.Sessions().Get("mine"))
				require.Equal(t, uint64(5), n.failovers.done.Load(),
					"nothing that came later is accepted before it is back")
				if up {
					n.Member.Internals().Up.Store(true)
					n.applyFailure(9, "self", "self")
					synctest.Wait()
					require.Nil(t, n.b.Sessions().Get("moved"))
					s := n.b.Sessions().Get("mine")
					require.Equal(t, 1, s.Queue().Len())
					require.True(t, s.Durable())
					require.Equal(t, uint64(9), s.FailoverIndex())
					require.Equal(t, uint64(9), n.failovers.done.Load())
					s.Internals().StopExpiry()
				}
				(*n.Member.Internals().Cancel)()
			})
		})
	}
}

// The changes of a session that have not been proposed yet count towards a limit. When the node
// drops the session, they no longer count.
func TestLettingGoMakesRoom(t *testing.T) {
	n := newBareNode(t).n
	r := n.logStore
	s := n.b.Internals().NewSession("client")
	*s.Internals().Expiry = max(s.Expiry(), 60)
	s.Internals().SetDurable(true)
	s.Queue().Push(core.Entry{Msg: &core.Message{TopicName: "t", Payload: make([]byte, 1000)}, QoS: 1})
	require.Greater(t, r.Internals().Bytes.Load(), int64(1000))
	s.Abandon()
	require.Zero(t, r.Internals().Bytes.Load())
}

// Guarantee 5: when a node is lost, its heir gets the routes of the inherited sessions in the same
// step. So no message is missed before the heir has announced its subscribers itself. Routes that
// belonged only to sessions that ended with the node are removed.
func TestRoutesGoToTheHeir(t *testing.T) {
	for _, heirName := range []string{"y", "self"} {
		t.Run(heirName, func(t *testing.T) {
			a := newBareNode(t)
			a.n.Member.Internals().Up.Store(true)
			sm := (*stateMachine)(a.n)
			for i, node := range []string{"self", "x", "y"} {
				a.Enter(node, fsm.Member{})
				a.n.finishChange(uint64(i + 1))
			}
			for _, filter := range []string{"t/+", "$share/g/s", "of/guests"} {
				a.SetRoute("x", filter, fsm.Members{All: 2, Online: 1, Queuing: 1})
			}
			for i := 0; len(a.Facts().Placements) < 2; i++ { // some go to each survivor
				id := fmt.Sprint(i)
				a.Facts().Placements[id] = &fsm.Placement{Node: "x", Owner: "x"}
				a.StoreForTest(id).Subscriptions = map[string][]byte{"t/+": {1}, "$share/g/s": {1}}
			}
			sm.NodeDown(4, membership.Node{Name: "x"}, heirName)
			found := a.n.remote.index.Load().AppendMatches(nil, "t/1")
			require.NotEmpty(t, found)
			for _, rt := range found {
				require.Equal(t, rt.Node == "self", rt.isHeld())
			}
			members := 0
			for rt := range a.Group("$share/g/s") {
				require.Equal(t, fsm.Members{All: rt.Members.All, Queuing: rt.Members.All}, rt.Members)
				members += rt.Members.All
			}
			require.Equal(t, 2, members)
			require.Empty(t, a.n.remote.index.Load().AppendMatches(nil, "of/guests"),
				"of sessions that ended with the node")
			require.Empty(t, a.Facts().Routes["x"])
		})
	}
}

// fail tells the sender that the node was lost before it accepted the batch.
func (f forwardedBatch) fail() {
	go f.done(errs.ErrNodeLost)
	synctest.Wait()
}

// If all nodes share a store, the replicated log contains only the expiry and the subscriptions of
// a session. Its queue is only in the store.
func TestNarrowReplication(t *testing.T) {
	a := newBareNode(t)
	n := a.n
	useSharedStore(n)
	s := n.b.Internals().NewSession("x")
	*s.Internals().Expiry, *s.Internals().Epoch = 60, 1
	*s.Internals().Expiry = max(s.Expiry(), 60)
	s.Internals().SetDurable(true)
	n.b.Internals().Journal.Replace(s)
	sub, err := n.b.Internals().ParseSubscription(&packets.Subscription{TopicFilter: "t", QoS: 1}, nil)
	require.NoError(t, err)
	*sub.Internals().S = s
	_, err = s.Internals().Subscribe(sub)
	require.NoError(t, err)
	s.Internals().Mu.Lock()
	s.Queue().Push(core.Entry{
		Msg: &core.Message{TopicName: "t", Payload: []byte("secret"), QoS: 1},
		QoS: 1,
	})
	s.LogMeta()
	var enc fsm.Encoder
	enc.Add(n.logStore.Internals().ChangesOf(s, replication.PendingChanges(s)))
	s.Internals().Mu.Unlock()
	a.Facts().Placements["x"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 1, MovedEpoch: 1}
	(*stateMachine)(n).Apply(1, "self", enc.Take())
	k := a.Facts().Sessions["x"]
	require.Equal(t, uint32(60), k.Expiry)
	require.Empty(t, k.Entries)
	require.Contains(t, k.Subscriptions, "t", "they decide what the session's heir is sent")
	require.Len(t, n.SharedWriter().Writer.Internals().Units, 4, "all of it goes to the store")
}

// A node restarts after its clock was set back, so that its earlier run has a greater incarnation.
// When it replays the log, it must not take the entries about the earlier run for entries about
// this one.
func TestEarlierRunIsNotThisOne(t *testing.T) {
	n := newBareNode(t).n
	n.Member.Internals().Self.Incarnation = 100
	earlier := membership.Node{
		Name: n.Member.Internals().Self.Name, Incarnation: 200,
		Attributes: map[string]string{membership.AttributeRun: "earlier"},
	}
	(*stateMachine)(n).NodeUp(1, earlier)
	require.False(t, n.IsUp())
	n.Member.Internals().Up.Store(true) // as this run does later
	(*stateMachine)(n).NodeDown(2, earlier, "other")
	require.True(t, n.IsUp())
}

// replicationOf returns the replication of the node that has a session.
func replicationOf(s *engine.Session) *replication.Store {
	return s.Internals().B.Cluster().Internals().Node.(*clusterNode).logStore
}
