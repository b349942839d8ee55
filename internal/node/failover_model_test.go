package node

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// Guarantees 5 and 8: nodes fail and come back at random moments. Every session gets every message
// once and in order, wherever it is. ORDER_SEED repeats one run, and shows what happened.
func TestOrderWhateverIsLost(t *testing.T) {
	from, n := uint64(0), longtest.Or[uint64](t, 100, 500)
	if text := os.Getenv("ORDER_SEED"); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		require.NoError(t, err, "ORDER_SEED")
		from = seed
		n = 1
	}
	for seed := from; seed < from+n && !t.Failed(); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newOrderModel(t, seed)
				for range 60 {
					m.randomStep()
					m.collect()
				}
				m.recoverAll()
				m.verify()
				if t.Failed() || n == 1 {
					for _, line := range m.trace {
						t.Log(line)
					}
				}
				m.cancelAndWait()
			})
		})
	}
}

// orderModel is one node that sends, with a model of the others: each accepts batches in order,
// fails and comes back, and has persistent sessions that subscribe to everything.
type orderModel struct {
	*testNode
	rnd       *rand.Rand
	index     uint64
	nodes     []string
	links     map[string][]forwardedBatch // on their way to the present run of each node
	failing   map[string][]forwardedBatch // to nodes or runs that have failed
	sessions  map[string]*modelSession
	published int
	trace     []string
}

// firstIndex is the log index before the first failure.
const firstIndex = 10

// modelSession has the numbers of the messages that a session has got. watermark is the largest
// that it had when it moved for the last time, and seen are those that came from failed nodes
// since. Its client acknowledges each message at once, so its node knows nothing else about them.
type modelSession struct {
	got       []int
	watermark int
	seen      map[int]bool
}

func newOrderModel(t *testing.T, seed uint64) *orderModel {
	t.Helper()
	m := &orderModel{
		testNode: newTestNode(t, "x", "y", "z"), rnd: rand.New(rand.NewPCG(seed, 0)), index: firstIndex,
		nodes: []string{"x", "y", "z"}, links: make(map[string][]forwardedBatch),
		failing: make(map[string][]forwardedBatch), sessions: make(map[string]*modelSession),
	}
	delete(m.State().Facts().Members, "self") // it must not be a successor
	for _, owner := range m.nodes {
		id := "session of " + owner
		m.State().StoreForTest(id)
		m.State().Facts().Placements[id] = &fsm.Placement{Owner: owner, Epoch: 1, MovedEpoch: 1}
		m.sessions[id] = new(modelSession)
	}
	m.Member.Internals().BegunAt.Store(m.index)
	return m
}

func (m *orderModel) logf(format string, args ...any) {
	m.trace = append(m.trace, fmt.Sprintf(format, args...))
}

// randomStep does one random thing.
func (m *orderModel) randomStep() {
	members := m.State().Facts().Members
	node := m.nodes[m.rnd.IntN(len(m.nodes))]
	_, up := members[node]
	switch k := m.rnd.IntN(20); {
	case k < 6:
		m.publish()
	case k < 11 && len(m.links[node]) > 0:
		m.accept(node)
	case k < 15 && len(m.failing[node]) > 0:
		m.fail(node)
	case k == 19:
		time.Sleep(time.Duration(m.rnd.IntN(30)) * time.Millisecond)
	case k < 15 || m.index-firstIndex >= fsm.MaxFailures:
	case k == 15 && up && len(members) > 1:
		others := slices.DeleteFunc(slices.Sorted(maps.Keys(members)), func(name string) bool {
			return name == node
		})
		m.evict(node, others[m.rnd.IntN(len(others))])
	case k == 16 || (k > 16 && !up):
		m.start(node)
	}
}

// collect takes what the node has forwarded.
func (m *orderModel) collect() {
	synctest.Wait()
	for _, f := range m.takeBatches() {
		to := m.links
		if _, up := m.State().Facts().Members[f.node]; !up {
			to = m.failing
		}
		m.logf("  sent to %s: %v", f.node, f.payloads(m.t))
		to[f.node] = append(to[f.node], f)
	}
}

// publish publishes a message to all sessions.
func (m *orderModel) publish() {
	m.published++
	var owners []string
	for _, id := range slices.Sorted(maps.Keys(m.sessions)) {
		if o := m.State().Placement(id); !slices.Contains(owners, o.Owner) {
			owners = append(owners, o.Owner)
		}
	}
	m.logf("%d is published to %v", m.published, owners)
	batch := m.b.NewBatch()
	p := packets.Publish{TopicName: "t", QoS: 1, Payload: []byte(strconv.Itoa(m.published))}
	beginPublish(batch, &p, "publisher")
	m.stampRouted(batch)
	for _, owner := range owners {
		m.Forwarder.Peer(owner).Send(batch, nil)
	}
	a := batch.Routed().Wait()
	a.OnDone(func(packets.ReasonCode) { m.acks.Add(1) })
	batch.Release()
	a.Finish(packets.Success)
}

func (m *orderModel) evict(node, successor string) {
	m.cut(node)
	m.logf("%d: %s is lost", m.index, node)
	m.machine().NodeDown(m.index, membership.Node{Name: node}, successor)
	m.moved()
}

// start starts a node, or restarts it.
func (m *orderModel) start(node string) {
	m.cut(node)
	m.logf("%d: %s starts", m.index, node)
	m.machine().NodeUp(m.index, membership.Node{Name: node})
	m.moved()
}

// cut starts a change of the members after which nothing more arrives at the present run of a node.
func (m *orderModel) cut(node string) {
	m.index++
	m.failing[node] = append(m.failing[node], m.links[node]...)
	delete(m.links, node)
}

func (m *orderModel) moved() {
	for id, s := range m.sessions {
		if o := m.State().Placement(id); o.FailoverIndex == m.index {
			m.logf("  %s fails over by %s", id, o.Owner)
			s.seen = make(map[int]bool)
			if len(s.got) > 0 {
				s.watermark = slices.Max(s.got)
			}
		}
	}
}

func (m *orderModel) fail(node string) {
	f := m.failing[node][0]
	m.failing[node] = m.failing[node][1:]
	m.logf("%v comes back from %s", f.payloads(m.t), node)
	f.done(errs.ErrNodeLost)
}

// accept lets a node accept the first batch on its way there.
func (m *orderModel) accept(node string) {
	f := m.links[node][0]
	m.links[node] = m.links[node][1:]
	id, r, err := forward.OpenBatch(f.buf)
	require.NoError(m.t, err)
	index := id.Index
	m.logf("%s accepts %v", node, f.payloads(m.t))
	for r.More() {
		var came engine.Forwarded
		came.Read(r, 0)
		number, err := strconv.Atoi(string(came.Packet.Payload))
		require.NoError(m.t, err)
		for id, s := range m.sessions {
			if o := m.State().Placement(id); o.Owner == node {
				m.arrive(s, id, number, index, &came.Target, reroute.HistoryOf(o))
			}
		}
	}
	f.done(nil)
}

// arrive decides as the broker does whether a session gets a message; see Session.wasSeen.
func (m *orderModel) arrive(s *modelSession, id string, number int, senderIndex uint64,
	to *reroute.Target, history reroute.History,
) {
	switch {
	case to.IsSet() && !to.Includes(id, history), !to.IsSet() && history.IsUnknownAt(senderIndex), s.seen[number]:
		return
	case to.IsSet() && number <= s.watermark:
		m.logf("  %s takes %d for one that it has had", id, number)
		return
	}
	s.got = append(s.got, number)
	if to.IsSet() {
		s.seen[number] = true
	}
}

// recoverAll starts all nodes, and lets everything arrive.
func (m *orderModel) recoverAll() {
	for _, node := range m.nodes {
		if _, up := m.State().Facts().Members[node]; !up {
			m.start(node)
			m.collect()
		}
	}
	for calm := 0; calm < 3; calm++ {
		for _, node := range m.nodes {
			for ; len(m.failing[node]) > 0; calm = 0 {
				m.fail(node)
				m.collect()
			}
			for ; len(m.links[node]) > 0; calm = 0 {
				m.accept(node)
				m.collect()
			}
		}
		time.Sleep(time.Second)
		m.collect()
	}
}

func (m *orderModel) verify() {
	if acked := int(m.acks.Load()); acked != m.published {
		m.t.Errorf("%d of %d messages were acknowledged", acked, m.published)
	}
	for id, s := range m.sessions {
		if len(s.got) != m.published || !slices.IsSorted(s.got) {
			m.t.Errorf("%s has got %v", id, s.got)
		}
	}
}
