package streams_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/streams"
)

func TestMain(m *testing.M) {
	stream.SegmentLen.Store(500) // so that short histories have an index
	longtest.CollectLess()
	longtest.OneCore()
	leaktest.Main(m)
}

// The kinds of systems.
const (
	single = "single"
	disks  = "nodes with disks"
	shared = "nodes with a shared store"
)

var readings = streams.Stream{Name: "readings", Filters: []string{"devices/#"}}

// system is a single broker on a disk, or three nodes.
type system struct {
	t       *testing.T
	kind    string
	cluster *clustertest.Cluster       // nil for a single broker
	store   *clustertest.SharedStorage // nil unless it is shared
	dir     string
	more    []clustertest.Option

	mu sync.Mutex
	// config and options apply from the next start of a node on. Without streams it has no hook.
	config  func(node int) streams.Config
	options func(*streams.Streams) []shoal.Option
	streams [3]*streams.Streams
	single  *shoal.Broker
}

func configOf(list ...streams.Stream) func(int) streams.Config {
	return func(int) streams.Config { return streams.Config{Streams: list} }
}

// onAll runs a test with each kind of system, in virtual time.
func onAll(t *testing.T, test func(t *testing.T, s *system)) { on(t, test, single, disks, shared) }

// on runs a test with some kinds of systems. A quick test gets at most one kind of cluster.
func on(t *testing.T, test func(t *testing.T, s *system), kinds ...string) {
	clusters := slices.DeleteFunc(slices.Clone(kinds), func(kind string) bool { return kind == single })
	chosen := longtest.Some(t, 1, clusters)
	for _, kind := range kinds {
		if kind != single && !slices.Contains(chosen, kind) {
			continue
		}
		t.Run(kind, func(t *testing.T) {
			if kind != single {
				longtest.Cluster(t)
			}
			synctest.Test(t, func(t *testing.T) { test(t, newSystem(t, kind)) })
		})
	}
}

func newSystem(t *testing.T, kind string) *system {
	return &system{
		t: t, kind: kind, dir: t.TempDir(), config: configOf(readings),
		options: func(*streams.Streams) []shoal.Option { return []shoal.Option{shoal.WithAnonymous()} },
	}
}

func logger() *slog.Logger {
	if os.Getenv("SHOAL_TEST_LOG") != "" {
		return slog.Default()
	}
	return slog.New(slog.DiscardHandler)
}

func (s *system) optionsOf(node int) []shoal.Option {
	s.mu.Lock()
	defer s.mu.Unlock()
	cfg := s.config(node)
	if len(cfg.Streams) == 0 {
		s.streams[node] = nil
		return s.options(nil)
	}
	history, err := streams.New(cfg)
	require.NoError(s.t, err)
	s.streams[node] = history
	return append(s.options(history), shoal.WithHook(history))
}

func (s *system) start() {
	if s.kind == single {
		s.startSingle()
		return
	}
	options := []clustertest.Option{
		clustertest.WithDisk(), clustertest.WithLogger(logger()), clustertest.WithTimeLimit(24 * time.Hour),
		clustertest.WithApplication(func(node int) clustertest.Application {
			return clustertest.Application{Options: s.optionsOf(node)}
		}),
	}
	if s.kind == shared {
		s.store = clustertest.NewSharedStorage()
		s.store.Page()
		options = append(options, clustertest.WithSharedStorage(s.store))
	}
	s.cluster = clustertest.New(s.t, 3, append(options, s.more...)...)
}

func (s *system) startSingle() {
	b, err := shoal.New(append(s.optionsOf(0), shoal.WithLogger(logger()),
		shoal.WithStorage(disk.Open(filepath.Join(s.dir, "store"), disk.WithNoSync())))...)
	require.NoError(s.t, err)
	require.NoError(s.t, b.Start(s.t.Context()))
	s.t.Cleanup(func() { _ = b.Shutdown(context.Background()) })
	require.NoError(s.t, b.Ready(s.t.Context()))
	s.single = b
}

// restart stops all nodes, and starts them again. Nodes are killed.
func (s *system) restart() {
	if s.kind == single {
		require.NoError(s.t, s.single.Shutdown(s.t.Context()))
		s.startSingle()
		return
	}
	for _, step := range []func(int){s.cluster.Kill, s.cluster.StartAgain, s.cluster.AwaitServing} {
		for node := range s.nodes() {
			step(node)
		}
	}
}

func (s *system) nodes() int {
	if s.kind == single {
		return 1
	}
	return 3
}

// broker and history take any number, and count round the nodes.
func (s *system) broker(node int) *shoal.Broker {
	if s.kind == single {
		return s.single
	}
	return s.cluster.Node(node % 3).Broker()
}

func (s *system) history(node int) *streams.Streams {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.streams[node%s.nodes()]
}

// clear empties the stream readings.
func (s *system) clear() {
	require.NoError(s.t, streams.Clear(s.t.Context(), s.history(s.owner(0)), "readings"))
}

// owner returns the node that has the session of the stream readings.
func (s *system) owner(asked int) int {
	c, err := s.broker(asked).Client(s.t.Context(), "$shoal/stream/readings", shoal.ClientOptions{})
	require.NoError(s.t, err)
	for node := range s.nodes() {
		if s.kind == single || s.cluster.Node(node).Name == c.Node {
			return node
		}
	}
	panic(c.Node)
}

func (s *system) publish(node int, topic, payload string) {
	s.t.Helper()
	m := shoal.Message{TopicName: topic, Payload: []byte(payload), QoS: 1}
	require.NoError(s.t, s.broker(node).Publish(s.t.Context(), m))
}

// fill publishes the numbers from one up to another, in order, to the topics devices/0 and so on.
func (s *system) fill(from, to, topics int) {
	s.t.Helper()
	c := s.connect(0, packets.V5, &packets.Connect{ClientID: "filler", CleanStart: true})
	defer c.Disconnect()
	var sent []*packets.Publish
	for i := from; i < to; i++ {
		p := &packets.Publish{
			TopicName: fmt.Sprint("devices/", i%topics), Payload: fmt.Append(nil, i), QoS: 1,
		}
		c.PublishAsync(p)
		sent = append(sent, p)
		if len(sent) == 100 || i == to-1 {
			for _, p := range sent {
				require.False(s.t, c.Published(p).IsError())
			}
			sent = nil
		}
	}
}

// numbers returns the payloads that fill gives the topics for which keep is true.
func numbers(from, to int, keep func(i int) bool) (list []string) {
	for i := from; i < to; i++ {
		if keep == nil || keep(i) {
			list = append(list, fmt.Sprint(i))
		}
	}
	return list
}

func (s *system) read(node int, q streams.Query) (list []streams.Message) {
	s.t.Helper()
	for m, err := range s.history(node).Read(s.t.Context(), "readings", q) {
		require.NoError(s.t, err)
		list = append(list, m)
	}
	return list
}

func payloads(list []streams.Message) (texts []string) {
	for _, m := range list {
		texts = append(texts, string(m.Payload))
	}
	return texts
}

func positions(list []streams.Message) (numbers []uint64) {
	for _, m := range list {
		numbers = append(numbers, m.Position)
	}
	return numbers
}

func (s *system) firstError(node int, name string, q streams.Query) error {
	for _, err := range s.history(node).Read(s.t.Context(), name, q) {
		return err
	}
	return nil
}

func (s *system) describe(tenant string) streams.Info {
	info, err := s.history(0).Describe(s.t.Context(), "readings", tenant)
	require.NoError(s.t, err)
	return info
}

func (s *system) connect(node int, v packets.Version, p *packets.Connect) *mqtttest.Client {
	s.t.Helper()
	if s.kind != single {
		return s.open(mqtttest.New(s.t, s.cluster.Dial(s.t, node%3), v), p)
	}
	conn, err := s.single.Dial(s.t.Context())
	require.NoError(s.t, err)
	return s.open(mqtttest.New(s.t, conn, v), p)
}

func (s *system) open(c *mqtttest.Client, p *packets.Connect) *mqtttest.Client {
	c.Timeout = time.Minute
	p.ProtocolVersion = c.Version
	c.Connect(p)
	return c
}

func clean(id string) *packets.Connect { return &packets.Connect{ClientID: id, CleanStart: true} }

func persistent(id string) *packets.Connect {
	p := &packets.Connect{ClientID: id}
	p.Properties.SessionExpiryInterval = packets.Some(uint32(86400))
	return p
}

// receive returns the payloads of the next n messages.
func receive(c *mqtttest.Client, n int) (texts []string) {
	c.T.Helper()
	for range n {
		texts = append(texts, string(c.NextPublish().Payload))
	}
	return texts
}

// subscribe returns the SUBACK for one filter, with an offset unless that is "".
func subscribe(c *mqtttest.Client, filter, offset string) (packets.ReasonCode, string) {
	p := &packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: filter, QoS: 1}}}
	if offset != "" {
		p.Properties.UserProperties = []packets.UserProperty{{Key: "stream-offset", Value: offset}}
	}
	ack := c.SubscribeWith(p)
	return ack.ReasonCodes[0], ack.Properties.ReasonString.Value
}

// status returns the problems and the warnings of the cluster as one text.
func (s *system) status(node int) string {
	st, err := s.broker(node).ClusterStatus(s.t.Context())
	require.NoError(s.t, err)
	return strings.Join(append(st.Problems, st.Warnings...), "\n")
}

// await lets virtual time pass until a condition holds.
func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	require.Eventually(t, holds, 2*time.Minute, 100*time.Millisecond, what)
}

func reasonCode(err error) packets.ReasonCode {
	if e, ok := errors.AsType[*shoal.Error](err); ok {
		return e.ReasonCode
	}
	return packets.Success
}

const gapTopic = "$stream/readings/$gap"

// recordsOfLevel8 returns the number of cursors that are in their table.
func (s *system) recordsOfLevel8() int {
	n, err := s.broker(0).Table("shoal.stream-cursors").Len(s.t.Context())
	require.NoError(s.t, err)
	return n
}

// with sets the options of all nodes.
func (s *system) with(options ...shoal.Option) {
	s.options = func(*streams.Streams) []shoal.Option { return slices.Clone(options) }
}

// window returns a CONNECT with a Receive Maximum.
func window(p *packets.Connect, n uint16) *packets.Connect {
	p.Properties.ReceiveMaximum = packets.Some(n)
	return p
}

// drain returns the payloads of all messages until none comes for some seconds, and "gap" for the
// notice of one.
func drain(c *mqtttest.Client) (texts []string) {
	c.Manual = false
	for {
		p, err := c.Read(8 * time.Second)
		if err != nil {
			return texts
		}
		m := p.(*packets.Publish)
		if m.QoS > 0 {
			c.Send(&packets.PubAck{PacketID: m.PacketID})
		}
		text := string(m.Payload)
		if strings.Contains(m.TopicName, "$gap") {
			text = "gap"
		}
		texts = append(texts, text)
	}
}
