package durability_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// TestConsumersGetEveryReadingThroughRolls publishes numbered readings on all nodes, from the first
// instant on, while the nodes change to other versions of their program. Each reading that was
// acknowledged must reach each consumer that wants it both before and after the change.
func TestConsumersGetEveryReadingThroughRolls(t *testing.T) {
	for seed := range longtest.Or(t, uint64(1), 60) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPlant(t, seed, randomVersion(rand.New(rand.NewPCG(seed, 1))))
				for range 3 {
					kind := []rollKind{byStop, byKill, byNewNodes, byReload}[p.random.IntN(4)]
					p.roll(randomVersion(p.random), kind, p.random.IntN(3) == 0)
				}
			})
		})
	}
}

// TestRollThatChangesASharedFilter has chosen cases of the test above. No node fails in them, so no
// message may be counted as dropped either.
func TestRollThatChangesASharedFilter(t *testing.T) {
	for name, filters := range longtest.SomeOf(t, 2, map[string][2]string{
		"another group": {"$share/one/r/#", "$share/two/r/#"},
		"narrower":      {"$share/one/r/#", "$share/one/r/+"},
		"wider":         {"$share/one/r/+", "$share/one/r/#"},
		"not shared":    {"$share/one/r/#", "r/#"},
		"shared":        {"r/#", "$share/one/r/#"},
	}) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				all := []string{"r/#"}
				v := version{handler: filters[:1], bridge: all, rule: all}
				p := newPlant(t, 0, v)
				v.handler = filters[1:]
				p.roll(v, byStop, false)
				assert.Zero(t, p.sessionEnded.Load())
			})
		})
	}
}

// readingTopics are the topics of the readings in turn.
var readingTopics = []string{"r/a", "r/b", "r/c/d"}

func topicOfReading(number int) string { return readingTopics[number%len(readingTopics)] }

// version has the filters of the three consumers of an application.
type version struct {
	handler, bridge, rule []string
	spread                bool // of the bridge
}

func randomVersion(r *rand.Rand) version {
	filters := func(prefix string) (list []string) {
		for _, f := range [][]string{{"r/#"}, {"r/+"}, {"r/a", "r/c/#"}, {"+/a", "+/b"}}[r.IntN(4)] {
			list = append(list, prefix+f)
		}
		return list
	}
	return version{
		handler: filters([]string{"", "$share/one/", "$share/two/"}[r.IntN(3)]),
		bridge:  filters(""), rule: filters(""), spread: r.IntN(2) == 0,
	}
}

func (v version) filtersByConsumer() map[string][]string {
	return map[string][]string{"handler": v.handler, "bridge": v.bridge, "rule": v.rule}
}

func (v version) rules() []spec.Rule {
	return []spec.Rule{{Name: "copy", Filters: v.rule, Actions: []spec.Action{{Topic: "result"}}}}
}

func anyMatches(filters []string, topic string) bool {
	return slices.ContainsFunc(filters, func(f string) bool {
		if share, shared, _ := topics.ParseShare(f); shared {
			f = share.Filter
		}
		return topics.Match(f, topic)
	})
}

// rollKind is how a node gets to its next version.
type rollKind string

const (
	byStop     rollKind = "stop"
	byKill     rollKind = "kill"
	byNewNodes rollKind = "new nodes"
	byReload   rollKind = "reload" // the handler stays as it is
)

// plant is a cluster whose nodes publish readings and consume them.
type plant struct {
	t      *testing.T
	c      *clustertest.Cluster
	random *rand.Rand
	nodes  []int // that run

	numbers      atomic.Int64
	away         atomic.Bool // the consumers cannot get rid of their messages
	sessionEnded atomic.Int64

	mu       sync.Mutex
	version  version // with which a node starts
	engines  map[int]*rules.Engine
	accepted []int // the readings that have not been checked yet
	got      map[string]map[int]bool
}

// newPlant starts three nodes, and checks the readings of their first seconds.
func newPlant(t *testing.T, seed uint64, v version) *plant {
	t.Helper()
	p := &plant{
		t: t, random: rand.New(rand.NewPCG(seed, 2)), nodes: []int{0, 1, 2}, version: v,
		engines: make(map[int]*rules.Engine),
		got:     map[string]map[int]bool{"handler": {}, "bridge": {}, "rule": {}},
	}
	options := []clustertest.Option{
		clustertest.WithSeed(seed), clustertest.WithDisk(), clustertest.WithApplication(p.application),
	}
	if seed%2 == 1 {
		options = append(options, clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
	}
	p.c = clustertest.New(t, 3, options...)
	p.delayLinks()
	time.Sleep(time.Second)
	p.check(v, v)
	return p
}

// delayLinks keeps messages in flight for long enough that a change meets some.
func (p *plant) delayLinks() {
	for _, from := range p.nodes {
		for _, to := range p.nodes {
			delay := time.Duration(1+p.random.IntN(20)) * time.Millisecond
			p.c.Network().SetDelay(p.c.Node(from).Host(), p.c.Node(to).Host(), delay)
		}
	}
}

func (p *plant) application(node int) clustertest.Application {
	p.mu.Lock()
	v := p.version
	p.mu.Unlock()
	handle := func(ctx context.Context, m shoal.Message) error {
		assert.True(p.t, anyMatches(v.handler, m.TopicName), "%s is not in %v", m.TopicName, v.handler)
		return p.consume(ctx, "handler", m)
	}
	result := func(ctx context.Context, m shoal.Message) error { return p.consume(ctx, "rule", m) }
	run := func(ctx context.Context, b *shoal.Broker) error {
		e, err := rules.New(b, rules.Config{Rules: v.rules()})
		if err != nil {
			return err
		}
		p.mu.Lock()
		p.engines[node] = e
		p.mu.Unlock()
		var wg sync.WaitGroup
		wg.Go(func() { e.Run(ctx) })
		wg.Go(func() { p.publish(ctx, b) })
		wg.Go(func() { p.publish(ctx, b) })
		wg.Wait()
		return nil
	}
	return clustertest.Application{Run: run, Options: []shoal.Option{
		shoal.WithAnonymous(), shoal.WithHook(p), shoal.WithBridge(p.bridge(v)),
		shoal.WithSubscription("readings", v.handler, handle),
		shoal.WithSubscription("results", []string{"result"}, result),
	}}
}

// MessageDropped implements shoal.DropObserver.
func (p *plant) MessageDropped(e shoal.DroppedEvent) {
	if e.Reason == shoal.DropSessionEnded {
		p.sessionEnded.Add(1)
	}
}

func (p *plant) publish(ctx context.Context, b *shoal.Broker) {
	for ctx.Err() == nil {
		n := int(p.numbers.Add(1))
		err := b.Publish(ctx, shoal.Message{
			TopicName: topicOfReading(n), QoS: packets.QoS(1 + n%2), Payload: []byte(strconv.Itoa(n)),
		})
		if errors.Is(err, shoal.ErrClosed) {
			return
		}
		if err == nil && ctx.Err() == nil {
			p.mu.Lock()
			p.accepted = append(p.accepted, n)
			p.mu.Unlock()
		}
		time.Sleep(time.Duration(100+n%50) * time.Millisecond)
	}
}

// consume records a reading. It waits while the consumers are offline.
func (p *plant) consume(ctx context.Context, consumer string, m shoal.Message) error {
	for began := time.Now(); p.away.Load() && ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		if time.Since(began) > time.Second {
			return errors.New("the database is away")
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	n, err := strconv.Atoi(string(m.Payload))
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.got[consumer][n] = true
	return nil
}

func (p *plant) bridge(v version) shoal.Bridge {
	return &sink{
		subscription: shoal.BridgeSubscription{Filters: v.bridge, QoS: 2, Spread: v.spread},
		consume: func(ctx context.Context, m shoal.Message) error {
			return p.consume(ctx, "bridge", m)
		},
	}
}

// sink is a bridge that gives each message to a function, until that returns nil.
type sink struct {
	subscription shoal.BridgeSubscription
	consume      func(context.Context, shoal.Message) error
}

func (*sink) Name() string           { return "sink" }
func (*sink) Bind(*shoal.BridgeHost) {}

func (s *sink) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, s.subscription)
	if err != nil {
		return err
	}
	for m, err := range sub.All(ctx) {
		if err != nil {
			return err
		}
		for s.consume(ctx, m) != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
		m.Acknowledge()
	}
	return shoal.ErrClosed
}

// roll brings one node after another to a version. With backlog, nothing is consumed meanwhile.
func (p *plant) roll(next version, kind rollKind, backlog bool) {
	p.mu.Lock()
	before := p.version
	if kind == byReload {
		next.handler = before.handler
	}
	p.version = next
	p.mu.Unlock()
	p.t.Logf("from %v to %v by %s, backlog %v", before, next, kind, backlog)
	p.away.Store(backlog)
	for _, i := range p.random.Perm(len(p.nodes)) {
		time.Sleep(time.Duration(p.random.IntN(1500)) * time.Millisecond)
		p.replace(i, next, kind)
	}
	p.away.Store(false)
	time.Sleep(time.Second)
	p.check(before, next)
}

func (p *plant) replace(i int, next version, kind rollKind) {
	node := p.nodes[i]
	switch kind {
	case byStop:
		p.c.Stop(node)
		p.c.Restart(node)
	case byKill:
		p.c.Kill(node)
		time.Sleep(time.Duration(p.random.IntN(5)) * time.Second)
		p.c.Restart(node)
	case byNewNodes:
		p.nodes[i] = p.c.Add()
		p.c.Leave(node)
		p.delayLinks()
	case byReload:
		b := p.c.Node(node).Broker()
		require.NoError(p.t, b.RemoveBridge(p.t.Context(), "sink"))
		require.NoError(p.t, b.AddBridge(p.bridge(next)))
		p.mu.Lock()
		e := p.engines[node]
		p.mu.Unlock()
		require.NoError(p.t, e.SetRules(p.t.Context(), next.rules()))
	}
}

// check waits until the consumers have the readings so far that both versions want.
func (p *plant) check(before, after version) {
	p.mu.Lock()
	accepted := p.accepted
	p.accepted = nil
	p.mu.Unlock()
	require.NotEmpty(p.t, accepted)
	deadline := time.Now().Add(time.Minute)
	for len(p.missing(accepted, before, after)) > 0 && time.Now().Before(deadline) {
		time.Sleep(100 * time.Millisecond)
	}
	require.Empty(p.t, p.missing(accepted, before, after), "of %d readings", len(accepted))
}

func (p *plant) missing(accepted []int, before, after version) map[string][]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	missing := make(map[string][]int)
	for consumer, old := range before.filtersByConsumer() {
		now := after.filtersByConsumer()[consumer]
		for _, n := range accepted {
			topic := topicOfReading(n)
			if anyMatches(old, topic) && anyMatches(now, topic) && !p.got[consumer][n] {
				missing[consumer] = append(missing[consumer], n)
			}
		}
	}
	return missing
}

// TestClientChangesItsSharedFilter has a client move to another node, subscribe to a new filter and
// unsubscribe from the old one. Messages that both match are still on their way to its old node.
func TestClientChangesItsSharedFilter(t *testing.T) {
	for _, change := range []string{"$share/a/t $share/b/t", "$share/a/t t", "t $share/a/t"} {
		t.Run(change, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				before, after, _ := strings.Cut(change, " ")
				c := clustertest.New(t, 3)
				worker := mqtt.Connect(t, c, 0, "worker", mqtt.Expiry(600))
				worker.Subscribe(1, before)
				const count = 200
				var wg sync.WaitGroup
				defer wg.Wait()
				for n := range count {
					wg.Go(func() {
						time.Sleep(time.Duration(n) * time.Millisecond)
						m := shoal.Message{TopicName: "t", QoS: 1, Payload: []byte(strconv.Itoa(n))}
						assert.NoError(t, c.Node(2).Broker().Publish(t.Context(), m))
					})
				}
				c.Network().SetDelay(c.Node(2).Host(), c.Node(0).Host(), 5*time.Millisecond)
				worker.Disconnect()
				worker = mqtt.Connect(t, c, 1, "worker", mqtt.Expiry(600))
				worker.Subscribe(1, after)
				worker.Unsubscribe(before)
				got := make(map[string]bool)
				for len(got) < count {
					got[string(worker.Receive().Payload)] = true
				}
			})
		})
	}
}
