package kepttest

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

// system is three nodes, or a single broker that stands for all three.
type system struct {
	t       *testing.T
	options func() []shoal.Option
	cluster *clustertest.Cluster       // nil for a single broker
	shared  *clustertest.SharedStorage // may be nil
	single  *shoal.Broker
	store   func() shoal.Storage
	users   shoal.Option // of a single broker
}

// everywhere runs a test on each kind of system. options is called for each start of a broker.
func everywhere(t *testing.T, options func() []shoal.Option, test func(*testing.T, *system)) {
	t.Helper()
	onOwnDisks(t, options, test)
	t.Run("shared store", func(t *testing.T) { onSharedStore(t, options, test) })
}

// onOwnDisks is everywhere without the shared store.
func onOwnDisks(t *testing.T, options func() []shoal.Option, test func(*testing.T, *system)) {
	t.Helper()
	t.Run("single", func(t *testing.T) { alone(t, options, test) })
	t.Run("three nodes", func(t *testing.T) { inCluster(t, options, test, clustertest.WithDisk()) })
}

// fixedSpace is a disk that always has the same free space.
type fixedSpace struct {
	*disk.Store
	bytes int64
}

func (d fixedSpace) Room(context.Context) int64 { return d.bytes }

func (fixedSpace) Paged(shoal.Storage) bool { return true }

// onSmallStores is everywhere with stores that have so many free bytes.
func onSmallStores(t *testing.T, free int64, options func() []shoal.Option, test func(*testing.T, *system)) {
	t.Helper()
	t.Run("single", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "mqtt.db")
			test(t, startSingle(t, options, func() shoal.Storage {
				return fixedSpace{disk.Open(path, disk.WithNoSync()), free}
			}))
		})
	})
	small := clustertest.WithFreeSpace(free)
	t.Run("three nodes", func(t *testing.T) { inCluster(t, options, test, small, clustertest.WithDisk()) })
	t.Run("shared store", func(t *testing.T) { onSharedStore(t, options, test, small) })
}

func inCluster(t *testing.T, options func() []shoal.Option, test func(*testing.T, *system),
	more ...clustertest.Option,
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, startCluster(t, options, more...)) })
}

func onSharedStore(t *testing.T, options func() []shoal.Option, test func(*testing.T, *system),
	more ...clustertest.Option,
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		store := clustertest.NewSharedStorage()
		store.Page()
		s := startCluster(t, options, append(more, clustertest.WithSharedStorage(store))...)
		s.shared = store
		test(t, s)
	})
}

func startCluster(t *testing.T, options func() []shoal.Option, more ...clustertest.Option) *system {
	t.Helper()
	all := clustertest.WithBroker(func(int) []shoal.Option {
		return append(slices.Clone(options()), shoal.WithAnonymous())
	})
	longtest.Cluster(t)
	return &system{t: t, cluster: clustertest.New(t, 3, append(more, all)...)}
}

// alone runs a test on a single broker with a disk.
func alone(t *testing.T, options func() []shoal.Option, test func(*testing.T, *system)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "mqtt.db")
		test(t, startSingle(t, options, func() shoal.Storage { return disk.Open(path, disk.WithNoSync()) }))
	})
}

func startSingle(t *testing.T, options func() []shoal.Option, store func() shoal.Storage) *system {
	t.Helper()
	s := &system{t: t, options: options, store: store, users: shoal.WithAnonymous()}
	s.begin()
	return s
}

// begin starts a single broker, which ends with the test.
func (s *system) begin() {
	s.start()
	s.t.Cleanup(func() { require.NoError(s.t, s.single.Shutdown(context.Background())) })
}

func with(options ...shoal.Option) func() []shoal.Option {
	return func() []shoal.Option { return options }
}

// shortQueues makes each queue full with ten messages.
var shortQueues = shoal.WithLimits(shoal.Limits{QueuedMessages: 10})

func (s *system) start() {
	b, err := shoal.New(append([]shoal.Option{
		s.users, shoal.WithStorage(s.store()), shoal.WithLogger(slog.New(slog.DiscardHandler)),
	}, s.options()...)...)
	require.NoError(s.t, err)
	require.NoError(s.t, b.Start(s.t.Context()))
	s.single = b
}

// fail kills the first node and starts it again. A single broker is restarted.
func (s *system) fail() {
	if s.cluster == nil {
		require.NoError(s.t, s.single.Shutdown(s.t.Context()))
		s.start()
		return
	}
	s.cluster.Kill(0)
	time.Sleep(10 * time.Second)
	s.cluster.Restart(0)
}

func (s *system) broker(node int) *shoal.Broker {
	if s.cluster == nil {
		return s.single
	}
	return s.cluster.Node(node).Broker()
}

func (s *system) dial(node int) net.Conn {
	if s.cluster != nil {
		return s.cluster.Dial(s.t, node)
	}
	conn, err := s.single.Dial(s.t.Context())
	require.NoError(s.t, err)
	return conn
}

// connect connects a client of MQTT 5 with a persistent session.
func (s *system) connect(node int, id string) *mqtttest.Client {
	return s.connectAs(packets.V5, node, id)
}

func (s *system) connectAs(version packets.Version, node int, id string) *mqtttest.Client {
	c := s.tryConnect(version, node, id)
	require.Equal(s.t, packets.Success, c.Ack.ReasonCode)
	return c
}

func (s *system) tryConnect(version packets.Version, node int, id string) *mqtttest.Client {
	c := mqtttest.New(s.t, s.dial(node), version)
	c.Timeout = time.Minute
	p := &packets.Connect{ClientID: id}
	if version == packets.V5 {
		p.Properties.SessionExpiryInterval = packets.Some(uint32(86400))
	}
	c.TryConnect(p)
	return c
}

// leave leaves a session with a subscription on the first node.
func (s *system) leave(id, filter string) {
	c := s.connect(0, id)
	c.Subscribe(1, filter)
	c.Disconnect()
}

// publish publishes the numbers from 0 to n-1 to "t" on the second node, and requires that each is
// acknowledged. A payload has at least size bytes.
func (s *system) publish(n, size int) {
	const window = 100
	c := s.connect(1, "publisher")
	for first := 0; first < n; first += window {
		last := min(n, first+window)
		for i := first; i < last; i++ {
			c.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: c.ID(), Payload: payload(i, size)})
		}
		for range last - first {
			require.False(s.t, mqtttest.Expect[*packets.PubAck](c).ReasonCode.IsError())
		}
	}
	c.Disconnect()
}

func payload(n, size int) []byte {
	p := strconv.AppendInt(nil, int64(n), 10)
	return append(p, make([]byte, max(0, size-len(p)))...)
}

func numberOf(payload []byte) (n int) {
	for _, digit := range payload {
		if digit == 0 {
			break
		}
		n = 10*n + int(digit-'0')
	}
	return n
}

// requireNumbers requires that a client gets the numbers from 0 to n-1, and nothing else.
func requireNumbers(t *testing.T, c *mqtttest.Client, n int) {
	t.Helper()
	for i := range n {
		require.Equal(t, i, numberOf(c.Receive().Payload))
	}
	c.ExpectNoMessage(time.Second)
}

func (s *system) status() shoal.ClusterStatus {
	status, err := s.broker(1).ClusterStatus(s.t.Context())
	require.NoError(s.t, err)
	return status
}
