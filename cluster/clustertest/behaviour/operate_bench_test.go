package behaviour_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/packets"
)

var (
	manySessions = flag.Int("sessions", 500_000, "sessions in the benchmarks")
	nodeCount    = flag.Int("nodes", 1, "nodes in the benchmarks; 1 is a broker without a cluster")
)

// startBrokers starts the nodes of a benchmark, in real time.
func startBrokers(b *testing.B) (nodes []*shoal.Broker) {
	b.Helper()
	if *nodeCount > 1 {
		c := clustertest.New(b, *nodeCount)
		for i := range c.Nodes() {
			nodes = append(nodes, c.Node(i).Broker())
		}
		return nodes
	}
	broker, err := shoal.New(shoal.WithAnonymous(), shoal.WithSysInterval(time.Hour))
	require.NoError(b, err)
	require.NoError(b, broker.Start(b.Context()))
	b.Cleanup(func() { require.NoError(b, broker.Shutdown(context.Background())) })
	return []*shoal.Broker{broker}
}

// send connects to a node and writes packets of MQTT 3.1.1.
func send(ctx context.Context, node *shoal.Broker, list ...packets.Packet) (net.Conn, error) {
	var out []byte
	for _, p := range list {
		var err error
		out, err = packets.Append(out, p, packets.V311)
		if err != nil {
			return nil, err
		}
	}
	conn, err := node.Dial(ctx)
	if err == nil {
		_, err = conn.Write(out)
	}
	return conn, err
}

// sendByTCP is send over a socket. A connection in memory allocates for each write, so that traffic
// over it would mostly measure the garbage collector.
func sendByTCP(b *testing.B, node *shoal.Broker, list ...packets.Packet) net.Conn {
	b.Helper()
	l, err := new(net.ListenConfig).Listen(b.Context(), "tcp", "127.0.0.1:0")
	require.NoError(b, err)
	conn, err := new(net.Dialer).DialContext(b.Context(), "tcp", l.Addr().String())
	require.NoError(b, err)
	served, err := l.Accept()
	require.NoError(b, errors.Join(err, l.Close()))
	require.NoError(b, node.ServeConn(served))
	for _, p := range list {
		out, err := packets.Append(nil, p, packets.V311)
		require.NoError(b, err)
		_, err = conn.Write(out)
		require.NoError(b, err)
	}
	return conn
}

func connectV3(id string) *packets.Connect {
	return &packets.Connect{ProtocolVersion: packets.V311, ClientID: id}
}

func subscribeTo(filter string) *packets.Subscribe {
	return &packets.Subscribe{PacketID: 1, Subscriptions: []packets.Subscription{{TopicFilter: filter}}}
}

// addSessions makes the sessions from..to of disconnected clients, with one subscription each.
func addSessions(b *testing.B, nodes []*shoal.Broker, from, to int) {
	b.Helper()
	const workers = 256
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for i := from + w; i < to; i += workers {
				id := fmt.Sprintf("%08x", uint32(i)*2654435761) // not in the order of the list
				conn, err := send(b.Context(), nodes[i%len(nodes)], connectV3(id), subscribeTo("to/"+id),
					&packets.Disconnect{})
				if err != nil {
					b.Error(err)
					return
				}
				_, _ = io.Copy(io.Discard, conn) // the count below finds failures
				_ = conn.Close()
			}
		})
	}
	wg.Wait()
	count := 0
	for _, n := range nodes {
		count += n.Metrics().Sessions
	}
	require.Equal(b, to, count)
}

// BenchmarkPage measures a page of 100 from the middle of a list, with few and with many sessions.
func BenchmarkPage(b *testing.B) {
	nodes := startBrokers(b)
	have := 0
	for _, sessions := range []int{1000, *manySessions} {
		addSessions(b, nodes, have, sessions)
		have = sessions
		benchmarkPage(b, fmt.Sprint("clients/", sessions), nodes[0].ClientsPage,
			shoal.ClientQuery{Prefix: "8"})
		benchmarkPage(b, fmt.Sprint("filters/", sessions), nodes[0].FiltersPage,
			shoal.FilterQuery{Prefix: "to/8"})
		benchmarkPage(b, fmt.Sprint("subscriptions/", sessions), nodes[0].SubscriptionsPage,
			shoal.SubscriptionQuery{})
	}
}

// benchmarkPage repeats the page that follows the first item of a query.
func benchmarkPage[Query, Item any](b *testing.B, name string,
	get func(context.Context, Query, shoal.Paging) (shoal.Page[Item], error), start Query,
) {
	b.Helper()
	b.Run(name, func(b *testing.B) {
		first, err := get(b.Context(), start, shoal.Paging{Limit: 1})
		require.NoError(b, err)
		var all Query
		b.ReportAllocs()
		used := processorTime()
		defer func() { b.ReportMetric(float64(processorTime()-used)/float64(b.N), "cpu-ns/op") }()
		for b.Loop() {
			if page, err := get(b.Context(), all, shoal.Paging{Cursor: first.Next}); len(page.Items) != 100 {
				b.Fatal(len(page.Items), page.Unanswered, err)
			}
		}
	})
}

// startTraffic lets pairs of clients exchange QoS 0 messages as fast as they can, until the
// benchmark ends. It returns a function that counts the messages that were delivered.
func startTraffic(b *testing.B, nodes []*shoal.Broker) (delivered func() uint64) {
	b.Helper()
	var wg sync.WaitGroup
	var count atomic.Uint64
	b.Cleanup(wg.Wait)
	for i := range 4 {
		topic := fmt.Sprint("load/", i)
		sub := sendByTCP(b, nodes[(i+1)%len(nodes)], connectV3("sub"+topic), subscribeTo(topic))
		pub := sendByTCP(b, nodes[i%len(nodes)], connectV3("pub"+topic))
		b.Cleanup(func() { _, _ = sub.Close(), pub.Close() })
		_, err := io.ReadFull(sub, make([]byte, 4+5)) // CONNACK and SUBACK
		require.NoError(b, err)
		var burst []byte
		for range 100 {
			burst, err = packets.Append(burst, &packets.Publish{TopicName: topic, Payload: make([]byte, 64)},
				packets.V311)
			require.NoError(b, err)
		}
		wg.Go(func() {
			for received, err := make([]byte, len(burst)), error(nil); err == nil; {
				_, err = pub.Write(burst)
				if err == nil {
					_, err = io.ReadFull(sub, received)
					count.Add(100)
				}
			}
		})
	}
	return count.Load
}

// compare runs the traffic alone and beside work, in turns, and reports both rates. In each turn,
// work runs until its context ends.
func compare(b *testing.B, delivered func() uint64, turn time.Duration, work func(context.Context)) {
	b.Helper()
	var messages, seconds, processor [2]float64
	for b.Loop() {
		// In a fixed order, the cycles of the garbage collector may keep falling into the same turn.
		for _, i := range rand.Perm(2) {
			fn := []func(context.Context){func(context.Context) {}, work}[i]
			ctx, cancel := context.WithTimeout(b.Context(), turn)
			before := delivered()
			began := time.Now()
			used := processorTime()
			fn(ctx)
			<-ctx.Done()
			cancel()
			messages[i] += float64(delivered() - before)
			seconds[i] += time.Since(began).Seconds()
			processor[i] += (processorTime() - used).Seconds()
		}
	}
	alone, beside := messages[0]/seconds[0], messages[1]/seconds[1]
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(alone, "msg/s")
	b.ReportMetric(100*(1-beside/alone), "%slower")
	// Other programs on the machine change this figure less.
	b.ReportMetric(100*(processor[1]/messages[1]/(processor[0]/messages[0])-1), "%cpu/msg")
}

// BenchmarkTrafficWhileListing measures how much a listing of all sessions slows down clients that
// keep all processors busy. Use -benchtime 20x or more, for as many turns.
func BenchmarkTrafficWhileListing(b *testing.B) {
	nodes := startBrokers(b)
	addSessions(b, nodes, 0, *manySessions)
	listed := 0
	p := shoal.Paging{Limit: 1000}
	compare(b, startTraffic(b, nodes), time.Second, func(ctx context.Context) {
		for ctx.Err() == nil {
			if page, err := nodes[0].ClientsPage(ctx, shoal.ClientQuery{}, p); err == nil {
				listed += len(page.Items)
				p.Cursor = page.Next
			}
		}
	})
	b.ReportMetric(float64(listed)/float64(b.N), "listed/s")
}

// BenchmarkTrafficWhileTracing measures what a trace costs the clients that it does not follow. The
// case "off" shows the error of the method.
func BenchmarkTrafficWhileTracing(b *testing.B) {
	nodes := startBrokers(b)
	delivered := startTraffic(b, nodes)
	for _, tc := range []struct {
		name    string
		options *shoal.TraceOptions
	}{
		{"off", nil},
		{"client", &shoal.TraceOptions{ClientID: "other"}},
		{"filter", &shoal.TraceOptions{Filter: "other/#"}},
	} {
		b.Run(tc.name, func(b *testing.B) {
			compare(b, delivered, time.Second/2, func(ctx context.Context) {
				if tc.options != nil {
					trace, err := nodes[0].Trace(ctx, *tc.options)
					require.NoError(b, err)
					<-ctx.Done()
					require.NoError(b, trace.Close())
				}
			})
		})
	}
}
