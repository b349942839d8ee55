package behaviour_test

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/memory"
)

// pipeline publishes n messages, of which up to window are not acknowledged. It returns the reason
// code of each.
func pipeline(c *mqtttest.Client, qos packets.QoS, n, window int, topic func(i int) string,
) (codes []packets.ReasonCode) {
	for sent, done := 0, 0; done < n; {
		for ; sent < n && sent-done < window; sent++ {
			c.PublishAsync(&packets.Publish{TopicName: topic(sent), QoS: qos, Payload: fmt.Appendf(nil, "%0100d", sent)})
		}
		packet, err := c.Read(time.Minute)
		require.NoError(c.T, err)
		switch p := packet.(type) {
		case *packets.PubAck:
			codes = append(codes, p.ReasonCode)
			done++
		case *packets.PubRec:
			codes = append(codes, p.ReasonCode)
			if p.ReasonCode.IsError() {
				done++
			} else {
				c.Send(&packets.PubRel{PacketID: p.PacketID})
			}
		case *packets.PubComp:
			done++
		default:
			require.Failf(c.T, "an unexpected packet", "%+v", p)
		}
	}
	return codes
}

func persistentClient(t testing.TB, conn net.Conn, id string) *mqtttest.Client {
	c := mqtttest.New(t, conn, packets.V5)
	p := &packets.Connect{ClientID: id}
	p.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	c.Connect(p)
	return c
}

// startDelaying starts a single broker that publishes delayed messages.
func startDelaying(t testing.TB, c delayed.Config, opts ...shoal.Option) (*shoal.Broker, *delayed.Publisher) {
	later, err := delayed.New(c)
	require.NoError(t, err)
	b, err := shoal.New(append(opts, shoal.WithAnonymous(), shoal.WithPublishHandler(delayed.Prefix, later.Handle))...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, later.Run(t.Context(), b)) })
	t.Cleanup(func() {
		running.Wait()
		assert.NoError(t, b.Shutdown(context.Background()))
	})
	return b, later
}

// commitCounter takes a millisecond for a commit, and counts the commits.
type commitCounter struct {
	shoal.Storage
	commits atomic.Int32
}

func (s *commitCounter) Commit(ctx context.Context, ops []shoal.Op) error {
	time.Sleep(time.Millisecond)
	s.commits.Add(1)
	return s.Storage.Commit(ctx, ops)
}

func TestDelayedMessagesOfOnePublisherShareCommits(t *testing.T) {
	for qos := packets.QoS(1); qos <= 2; qos++ {
		synctest.Test(t, func(t *testing.T) {
			store := &commitCounter{Storage: memory.New()}
			b, later := startDelaying(t, delayed.Config{MaxMessages: 200}, shoal.WithStorage(store))
			conn, err := b.Dial(t.Context())
			require.NoError(t, err)
			pub := persistentClient(t, conn, "pub")
			codes := pipeline(pub, qos, 201, 201, func(int) string { return "$delayed/60/a" })
			require.Equal(t, append(make([]packets.ReasonCode, 200), packets.QuotaExceeded), codes)
			require.Less(t, store.commits.Load(), int32(40))
			page, err := later.List(t.Context(), "", 1000)
			require.NoError(t, err)
			require.Len(t, page.Messages, 200)
			for i, m := range page.Messages {
				require.Equal(t, fmt.Sprintf("%0100d", i), string(m.Message.Payload))
			}
		})
	}
}

// Messages that do not wait for each other are replaced and cancelled in their order, and are
// stored before they are acknowledged.
func TestDelayedMessagesInAPipeline(t *testing.T) {
	withDelays(t, []string{alone, inLog}, delayed.Config{}, func(t *testing.T, s *delayedSite) {
		arguments := []string{"9", "5:a", "6:b", "cancel:a", "7:b", "cancel:c", "8:c", "5:d", "cancel:d"}
		for _, qos := range longtest.Or(t, []packets.QoS{2}, []packets.QoS{1, 2}) {
			sub := s.client(0, "sub", "u")
			sub.Subscribe(1, "a")
			sub.Disconnect()
			codes := pipeline(s.client(1, "pub", "u"), qos, len(arguments), len(arguments),
				func(i int) string { return "$delayed/" + arguments[i] + "/a" })
			require.Equal(t, make([]packets.ReasonCode, len(arguments)), codes)
			s.restart()
			s.runAll()
			time.Sleep(10 * time.Second)
			sub = s.client(0, "sub", "u")
			for _, i := range []int{4, 6, 0} {
				sub.ExpectPublish("a", fmt.Sprintf("%0100d", i))
			}
			sub.ExpectNoMessage(time.Second)
		}
	})
}

// A message that the table refuses is not acknowledged, and takes no other one with it.
func TestDelayedMessageThatTheTableRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, later := startDelaying(t, delayed.Config{}, shoal.WithTableLimit(600),
			shoal.WithStorage(&commitCounter{Storage: memory.New()}))
		dial := func() net.Conn {
			conn, err := b.Dial(t.Context())
			require.NoError(t, err)
			return conn
		}
		pub := persistentClient(t, dial(), "pub")
		arguments := []string{"60:a", "60:b", "60:c", "60:a", "cancel:none"}
		codes := pipeline(pub, 2, len(arguments), len(arguments),
			func(i int) string { return "$delayed/" + arguments[i] + "/a" })
		require.Equal(t, []packets.ReasonCode{0, 0, packets.QuotaExceeded, 0, 0}, codes)
		require.EqualValues(t, 1, b.Metrics().Dropped[shoal.DropIntercepted])
		page, err := later.List(t.Context(), "", 10)
		require.NoError(t, err)
		require.Equal(t, 2, page.Total)

		old := mqtttest.New(t, dial(), packets.V311)
		old.Connect(&packets.Connect{ClientID: "old"})
		old.PublishAsync(&packets.Publish{TopicName: "$delayed/60/a", QoS: 1, Payload: make([]byte, 600)})
		old.ExpectClosed()
	})
}

// BenchmarkDelayed lets one publisher store messages for an offline subscriber, and as many delayed
// ones. It reports the time for one of each, and the ratio.
func BenchmarkDelayed(b *testing.B) {
	limits := delayed.Config{MaxMessages: 1 << 30, MaxBytes: 1 << 30}
	queues := shoal.WithLimits(shoal.Limits{QueuedMessages: 1 << 30, QueuedBytes: 1 << 30})
	// A table waits for the disks of a majority. A queue does so only with the durability fsync.
	cluster := func(d shoal.Durability) func(b *testing.B) func() net.Conn {
		return func(b *testing.B) func() net.Conn {
			var running sync.WaitGroup
			var later [3]*delayed.Publisher
			for i := range later {
				later[i], _ = delayed.New(limits)
			}
			c := clustertest.New(b, 3, clustertest.WithDisk(), clustertest.WithBroker(func(i int) []shoal.Option {
				return []shoal.Option{
					shoal.WithAnonymous(), queues, shoal.WithDurability(shoal.Durabilities{Broker: d}),
					shoal.WithPublishHandler(delayed.Prefix, later[i].Handle),
				}
			}))
			for i := range later {
				running.Go(func() { assert.NoError(b, later[i].Run(b.Context(), c.Node(i).Broker())) })
			}
			b.Cleanup(running.Wait)
			return func() net.Conn { return c.Dial(b, 1) }
		}
	}
	brokers := map[string]func(b *testing.B) (dial func() net.Conn){
		"single": func(b *testing.B) func() net.Conn {
			broker, _ := startDelaying(b, limits, queues, shoal.WithListen("tcp://127.0.0.1:0"),
				shoal.WithStorage(disk.Open(filepath.Join(b.TempDir(), "data"))))
			return func() net.Conn {
				conn, err := net.Dial("tcp", broker.Addrs()[0].String())
				require.NoError(b, err)
				return conn
			}
		},
		"cluster": cluster(shoal.DurabilityQuorum), "cluster-fsync": cluster(shoal.DurabilityFsync),
	}
	for _, kind := range []string{"single", "cluster", "cluster-fsync"} {
		for _, tc := range []struct {
			qos    packets.QoS
			window int
		}{{1, 1}, {1, 20}, {1, 500}, {2, 20}} {
			b.Run(fmt.Sprintf("%s/qos=%d/window=%d", kind, tc.qos, tc.window), func(b *testing.B) {
				dial := brokers[kind](b)
				sub := persistentClient(b, dial(), "sub")
				sub.Subscribe(2, "a")
				sub.Disconnect()
				pub := persistentClient(b, dial(), "pub")
				measure := func(topic string, n int) float64 {
					began := time.Now()
					codes := pipeline(pub, tc.qos, n, tc.window, func(int) string { return topic })
					require.Equal(b, make([]packets.ReasonCode, n), codes)
					return float64(time.Since(began).Nanoseconds()) / float64(n)
				}
				measure("$delayed/3600/a", 1) // it waits until the messages are loaded
				queued, later := measure("a", b.N), measure("$delayed/3600/a", b.N)
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(queued, "ns/queued")
				b.ReportMetric(later, "ns/delayed")
				b.ReportMetric(later/queued, "ratio")
			})
		}
	}
}
