package durability_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

// TestHandlersKeepTheOrderOfEachKeyThroughFaults lets devices publish numbered readings with QoS 2,
// while nodes are killed, stopped and cut off, and while calls fail at random. No handler may start
// with a reading before the device's last one is handled, and each must get all readings.
func TestHandlersKeepTheOrderOfEachKeyThroughFaults(t *testing.T) {
	longtest.Only(t, "each seed takes seconds")
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runMeters(t, seed) })
		})
	}
}

const meters = 12

func clockTime() string { return time.Now().Format("04:05.000") }

// ledger checks the calls of one handler on all nodes.
type ledger struct {
	t    *testing.T
	name string

	mu     sync.Mutex
	random *rand.Rand
	next   map[string]int      // by publisher, the first number that is not handled
	ids    map[string][16]byte // by publisher and number
}

func (l *ledger) handle(ctx context.Context, batch []shoal.Message) error {
	l.mu.Lock()
	inBatch := make(map[string]int) // next, if this call succeeds
	for _, m := range batch {
		n, _ := strconv.Atoi(string(m.Payload))
		next := max(l.next[m.Publisher], inBatch[m.Publisher])
		if n > next {
			l.t.Errorf("%s at %s: reading %d of %s passes %d", l.name, clockTime(), n, m.Publisher, next)
		}
		inBatch[m.Publisher] = max(next, n+1)
		key := fmt.Sprint(m.Publisher, " ", n)
		if id, isRepeated := l.ids[key]; isRepeated {
			assert.Equal(l.t, id, m.ID(), "%s: the ID of %s", l.name, key)
		}
		l.ids[key] = m.ID()
	}
	takes, fails := time.Duration(l.random.IntN(150))*time.Millisecond, l.random.IntN(20) == 0
	l.mu.Unlock()
	if !syncx.Sleep(ctx, takes) || fails {
		return errors.New("the database is away")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for publisher, next := range inBatch {
		l.next[publisher] = max(l.next[publisher], next)
	}
	return nil
}

func (l *ledger) handleOne(ctx context.Context, m shoal.Message) error {
	return l.handle(ctx, []shoal.Message{m})
}

func (l *ledger) handleHistory(ctx context.Context, batch []streams.Message) error {
	var plain []shoal.Message
	for _, m := range batch {
		plain = append(plain, m.Message)
	}
	return l.handle(ctx, plain)
}

func (l *ledger) total() (n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, next := range l.next {
		n += int64(next)
	}
	return n
}

func runMeters(t *testing.T, seed uint64) {
	t.Helper()
	var ledgers []*ledger
	newLedger := func(name string) *ledger {
		l := &ledger{
			t: t, name: name, random: rand.New(rand.NewPCG(seed, uint64(len(ledgers)))),
			next: make(map[string]int), ids: make(map[string][16]byte),
		}
		ledgers = append(ledgers, l)
		return l
	}
	calls, batches := newLedger("calls"), newLedger("batches")
	spread, archive := newLedger("spread"), newLedger("archive")
	small := shoal.MaxBatch(8, 50*time.Millisecond)
	application := func(int) clustertest.Application {
		history, err := streams.New(streams.Config{Streams: []streams.Stream{{Name: "all", Filters: []string{"r/#"}}}})
		require.NoError(t, err)
		return clustertest.Application{Options: []shoal.Option{
			shoal.WithAnonymous(), shoal.WithHook(history),
			shoal.WithSubscription(calls.name, []string{"r/#"}, calls.handleOne, shoal.ConcurrentByTopic(8)),
			shoal.WithBatchSubscription(batches.name, []string{"r/#"}, batches.handle, small, shoal.ConcurrentByPublisher(3)),
			shoal.WithBatchSubscription(spread.name, []string{"$share/g/r/#"}, spread.handle, small, shoal.ConcurrentByTopic(2)),
			shoal.WithService(history.BatchHandler(archive.name, "all", streams.Query{}, archive.handleHistory,
				small, shoal.ConcurrentByPublisher(3))),
		}}
	}
	options := []clustertest.Option{
		clustertest.WithSeed(seed), clustertest.WithDisk(), clustertest.WithApplication(application),
	}
	if seed%2 == 1 {
		options = append(options, clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
	}
	c := clustertest.New(t, 3, options...)
	random := rand.New(rand.NewPCG(seed, 100))
	for from := range 3 {
		for to := range 3 {
			c.Network().SetDelay(c.Node(from).Host(), c.Node(to).Host(), time.Duration(1+random.IntN(20))*time.Millisecond)
		}
	}
	time.Sleep(5 * time.Second) // until all nodes vote

	var wg sync.WaitGroup
	defer wg.Wait()
	connected, disconnect := context.WithCancel(t.Context())
	defer disconnect()
	publishing, stop := context.WithCancel(connected)
	defer stop()
	var published atomic.Int64
	for i := range meters {
		meter := client.New(client.Config{Version: packets.V5, QoS2: true})
		wg.Go(func() { stayConnected(connected, c, meter, i) })
		wg.Go(func() {
			for n := 0; syncx.Sleep(publishing, time.Duration(200+10*i)*time.Millisecond); n++ {
				published.Add(1)
				m := &session.Message{TopicName: fmt.Sprint("r/", i), Payload: fmt.Append(nil, n), QoS: 2}
				meter.Publish(m, 2, false, func(session.Why, packets.ReasonCode) {})
			}
		})
	}
	for range 5 {
		time.Sleep(time.Duration(2000+random.IntN(3000)) * time.Millisecond)
		failNode(t, c, random)
	}
	stop()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		for _, l := range ledgers {
			assert.Equal(c, published.Load(), l.total(), l.name)
		}
	}, 2*time.Minute, time.Second)
}

// stayConnected tries the nodes in turn, with a persistent session.
func stayConnected(ctx context.Context, c *clustertest.Cluster, meter *client.Client, number int) {
	for node := number; syncx.Sleep(ctx, 200*time.Millisecond); node++ {
		if conn, err := c.DialContext(ctx, node%3); err == nil {
			connect := &packets.Connect{ProtocolVersion: packets.V5, ClientID: fmt.Sprint("meter", number), KeepAlive: 5}
			connect.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
			_ = meter.Run(ctx, conn, connect, nil, func() {})
		}
	}
}

// failNode takes a node away for some seconds, mostly one that has the session of a handler.
func failNode(t *testing.T, c *clustertest.Cluster, random *rand.Rand) {
	t.Helper()
	node, away := random.IntN(3), time.Duration(500+random.IntN(6000))*time.Millisecond
	id := "$shoal/" + []string{"calls", "batches", "spread", "archive"}[random.IntN(4)]
	if info, err := c.Node(node).Broker().Client(t.Context(), id, shoal.ClientOptions{}); err == nil {
		for i := range 3 {
			if c.Node(i).Name == info.Node {
				node = i
			}
		}
	}
	fault := []string{"kill", "stop", "partition"}[random.IntN(3)]
	t.Logf("%s: %s of node %d for %v", clockTime(), fault, node, away)
	if fault == "partition" {
		c.Partition([]int{node}, []int{(node + 1) % 3, (node + 2) % 3})
		time.Sleep(away)
		c.Heal()
		c.AwaitServing(node)
		return
	}
	map[string]func(int){"kill": c.Kill, "stop": c.Stop}[fault](node)
	time.Sleep(away)
	c.Restart(node)
}
