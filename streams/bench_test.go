package streams_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/wire"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/streams"
)

// bench is one broker or three nodes in this process, with disks and sockets.
type bench struct {
	b       *testing.B
	dir     string
	nodes   []*shoal.Broker
	history *streams.Streams // of the last node
}

func onBoth(b *testing.B, run func(b *testing.B, start func() *bench)) {
	stream.SegmentLen.Store(0)
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) {
			run(b, func() *bench {
				s := &bench{b: b, dir: b.TempDir(), nodes: make([]*shoal.Broker, nodes)}
				s.start()
				b.Cleanup(s.stop)
				return s
			})
		})
	}
}

func (s *bench) start() {
	var join []string
	for i := range s.nodes {
		history, err := streams.New(streams.Config{Streams: []streams.Stream{
			{Name: "readings", Filters: []string{"devices/#"}, MaxBytes: 1<<31 - 1},
		}})
		require.NoError(s.b, err)
		dir := filepath.Join(s.dir, fmt.Sprint(i))
		store := shoal.WithStorage(disk.Open(dir))
		var node *cluster.Cluster
		if len(s.nodes) > 1 {
			node = cluster.New(cluster.Config{
				Name: fmt.Sprint("c", i), Dir: dir, Bootstrap: i == 0, Join: join,
				GossipPort: cluster.AnyPort, Logger: logger(),
			})
			store = shoal.WithCluster(node)
		}
		s.nodes[i], err = shoal.New(store, shoal.WithHook(history), shoal.WithAnonymous(),
			shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithLogger(logger()),
			shoal.WithLimits(shoal.Limits{QueuedMessages: 1 << 20, QueuedBytes: 1 << 30}))
		require.NoError(s.b, err)
		require.NoError(s.b, s.nodes[i].Start(s.b.Context()))
		require.NoError(s.b, s.nodes[i].Ready(s.b.Context()))
		if node != nil {
			join = append(join, node.Addr())
		}
		s.history = history
	}
}

func (s *bench) stop() {
	var wg sync.WaitGroup
	for _, node := range s.nodes {
		wg.Go(func() { _ = node.Shutdown(context.Background()) })
	}
	wg.Wait()
}

// fastClient is a client of MQTT 3.1.1 that costs little beside the broker.
type fastClient struct {
	tb   testing.TB
	conn net.Conn
	in   *bufio.Reader
	out  []byte
}

func dialFast(tb testing.TB, address, id string, keepSession bool) *fastClient {
	conn, err := new(net.Dialer).DialContext(tb.Context(), "tcp", address)
	require.NoError(tb, err)
	c := &fastClient{tb: tb, conn: conn, in: bufio.NewReaderSize(conn, 64<<10)}
	c.out = wire.AppendConnect(nil, &wire.Connect{Version: wire.V4, ClientID: id, KeepSession: keepSession})
	c.next()
	return c
}

// next returns the next packet. It writes what waits before it would block.
func (c *fastClient) next() (header byte, body []byte) {
	for need := 2; ; need = c.in.Buffered() + 1 {
		if c.in.Buffered() < need && len(c.out) > 0 {
			_, err := c.conn.Write(c.out)
			require.NoError(c.tb, err)
			c.out = c.out[:0]
		}
		if _, err := c.in.Peek(need); err != nil {
			c.tb.Fatal(err)
		}
		buffered, _ := c.in.Peek(c.in.Buffered())
		if header, body, n, _ := wire.Next(buffered); n > 0 && n <= len(buffered) {
			_, _ = c.in.Discard(n)
			return header, body
		}
	}
}

func (c *fastClient) subscribe(filter string) {
	c.out = wire.AppendSubscribe(c.out, wire.V4, 1, 1, filter)
	c.next()
}

// receive acknowledges n messages.
func (c *fastClient) receive(n int) {
	var p wire.Publish
	for range n {
		header, body := c.next()
		if err := wire.ParsePublish(header, body, wire.V4, &p); err != nil {
			c.tb.Fatal(err)
		}
		c.out = wire.AppendAck(c.out, wire.PUBACK, p.PID)
	}
}

func (c *fastClient) close() {
	_, _ = c.conn.Write(wire.AppendDisconnect(c.out))
	_ = c.conn.Close()
}

// fill publishes n messages of 64 bytes, in turn to so many topics below a level.
func (s *bench) fill(level string, n, topics int) {
	const window = 1000
	c := dialFast(s.b, s.nodes[0].Addrs()[0].String(), "filler", false)
	defer c.close()
	for i := range n + window {
		if i >= window {
			c.next()
		}
		if i < n {
			c.out = wire.AppendPublish(c.out, wire.V4, fmt.Sprint(level, "/", i%topics), 1, false,
				uint16(i%65535+1), make([]byte, 64))
		}
	}
}

func median(list []float64) float64 { return slices.Sorted(slices.Values(list))[len(list)/2] }

// BenchmarkReplay divides the time of a replay by that in which a backlog is drained. The client is
// at the last node, and the messages are at the first one.
func BenchmarkReplay(b *testing.B) {
	onBoth(b, func(b *testing.B, start func() *bench) {
		const n = 300_000
		s := start()
		first, last := s.nodes[0].Addrs()[0].String(), s.nodes[len(s.nodes)-1].Addrs()[0].String()
		s.fill("devices", n, 1000)
		var ratios, rates []float64
		for b.Loop() {
			c := dialFast(b, first, "absent", true)
			c.subscribe("backlog/#")
			c.close()
			s.fill("backlog", n, 1000)
			time.Sleep(2 * time.Second)
			began := time.Now()
			c = dialFast(b, last, "absent", true)
			c.receive(n)
			drain := time.Since(began)
			c.close()

			time.Sleep(2 * time.Second)
			began = time.Now()
			c = dialFast(b, last, "late", false)
			c.subscribe("$stream/readings/#")
			c.receive(n)
			ratios = append(ratios, float64(time.Since(began))/float64(drain))
			rates = append(rates, n/time.Since(began).Seconds())
			c.close()
		}
		b.ReportMetric(median(ratios), "replay/drain")
		b.ReportMetric(median(rates), "messages/s")
	})
}

// BenchmarkLast times the last 100 messages of a topic among 100,000 messages of 1,000 topics, and
// among 10 million of 10,000 topics. It also reports the heap with both, and the time of a start.
func BenchmarkLast(b *testing.B) {
	onBoth(b, func(b *testing.B, start func() *bench) {
		s := start()
		last100 := func(topics int) float64 {
			time.Sleep(3 * time.Second)
			var times []float64
			for i := range 101 {
				q := streams.Query{Filter: fmt.Sprint("devices/", i*97%topics), Last: 100}
				began, found := time.Now(), 0
				for _, err := range s.history.Read(b.Context(), "readings", q) {
					require.NoError(b, err)
					found++
				}
				times = append(times, time.Since(began).Seconds()*1000)
				require.Equal(b, 100, found)
			}
			return median(times)
		}
		for b.Loop() {
			s.fill("devices", 100_000, 1000)
			small := last100(1000)
			b.ReportMetric(float64(alone.Heap(b))/1e6, "MB-small")
			s.fill("devices", 9_900_000, 10_000)
			large := last100(10_000)
			b.ReportMetric(float64(alone.Heap(b))/1e6, "MB-large")
			b.ReportMetric(small, "ms-small")
			b.ReportMetric(large/small, "large/small")

			// A search through the whole index must not hold up a publisher.
			began := time.Now()
			searched := make(chan struct{})
			go func() {
				defer close(searched)
				for _, err := range s.history.Read(b.Context(), "readings", streams.Query{Filter: "+/none", Last: 1}) {
					b.Error("it has found something", err)
				}
			}()
			longest := time.Duration(0)
			for isOver := false; !isOver; {
				at := time.Now()
				require.NoError(b, s.nodes[0].Publish(b.Context(), shoal.Message{TopicName: "devices/a", QoS: 1}))
				longest = max(longest, time.Since(at))
				select {
				case <-searched:
					isOver = true
				default:
				}
			}
			b.ReportMetric(time.Since(began).Seconds()*1000, "ms-search")
			b.ReportMetric(longest.Seconds()*1000, "ms-publish-meanwhile")
			if len(s.nodes) == 1 {
				s.stop()
				began = time.Now()
				s.start()
				b.ReportMetric(time.Since(began).Seconds()*1000, "ms-start")
			}
		}
	})
}
