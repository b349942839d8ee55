package webhook_test

import (
	"context"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/bridge/webhook"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

// receipts is a bridge that counts the events of deliveries.
type receipts struct {
	host *shoal.BridgeHost
	mu   sync.Mutex
	seen map[string]int
	last *document.Event
}

func (*receipts) Name() string               { return "receipts" }
func (r *receipts) Bind(h *shoal.BridgeHost) { r.host = h }

func (*receipts) Run(ctx context.Context, _ *shoal.BridgeHost) error {
	<-ctx.Done()
	return nil
}

func (r *receipts) OptionalHooks() []any {
	count := func(_ *shoal.BridgeHost, e *document.Event) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.last = e
		r.seen[strings.TrimSpace(e.Event+" "+e.Client+" "+e.Reason)]++
	}
	events := &delivery.Events{Filters: []string{"commands/#"}, Host: func() *shoal.BridgeHost { return r.host }, Emit: count}
	return events.Hooks()
}

// Each way in which a command ends has its event, even if the command waits on the disk.
func TestEachEndOfACommandHasAnEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &receipts{seen: make(map[string]int)}
		b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(),
			shoal.WithBridge(r), shoal.WithBacklogWindow(2),
			shoal.WithStorage(disk.Open(filepath.Join(t.TempDir(), "db"))))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(context.Background())) }()
		connect := func(id string, expiry uint32) *mqtttest.Client {
			conn, err := b.Dial(t.Context())
			require.NoError(t, err)
			c := mqtttest.New(t, conn, packets.V5)
			c.Connect(&packets.Connect{ClientID: id, Properties: packets.Properties{
				SessionExpiryInterval: packets.Some(expiry), MaximumPacketSize: packets.Some[uint32](1000),
			}})
			c.Subscribe(2, "commands/"+id)
			return c
		}
		send := func(id string, n int, m shoal.Message) {
			m.TopicName = "commands/" + id
			for range n {
				require.NoError(t, b.Publish(t.Context(), m))
			}
		}
		online := connect("online", 0)
		send("online", 1, shoal.Message{QoS: 2})
		online.Manual = true
		online.Receive()
		send("online", 1, shoal.Message{QoS: 1, Payload: make([]byte, 2000)})
		for id, expiry := range map[string]uint32{"late": 3600, "gone": 60} {
			connect(id, expiry).Disconnect()
		}
		synctest.Wait()
		send("late", 1, shoal.Message{})
		send("late", 50, shoal.Message{QoS: 1, Properties: packets.Properties{MessageExpiryInterval: packets.Some[uint32](10)}})
		send("gone", 50, shoal.Message{QoS: 1})
		time.Sleep(2 * time.Minute)
		connect("late", 3600).ExpectNoMessage(time.Minute)
		r.mu.Lock()
		defer r.mu.Unlock()
		require.Equal(t, map[string]int{
			"acknowledged online": 1, "dropped online too_large": 1, "dropped late offline": 1,
			"dropped late expired": 50, "dropped gone session_ended": 50,
		}, r.seen)
	})
}

// subscriber returns a client that has subscribed to a filter with QoS 1.
func subscriber(t *testing.T, b *shoal.Broker, id, filter string) *mqtttest.Client {
	t.Helper()
	conn, err := b.Dial(t.Context())
	require.NoError(t, err)
	c := mqtttest.New(t, conn, packets.V311)
	c.Connect(&packets.Connect{ClientID: id})
	c.Subscribe(1, filter)
	return c
}

func TestEventThatIsTooLargeIsSentWithoutThePayload(t *testing.T) {
	t.Parallel()
	s := newServer(t, func(r *request) int {
		if len(r.body) > 100_000 {
			return http.StatusRequestEntityTooLarge
		}
		return http.StatusNoContent
	})
	b := start(t, s, func(c *webhook.Config) { c.Events.Deliveries = []string{"commands/#"} })
	c := subscriber(t, b, "door", "commands/#")
	large := shoal.Message{TopicName: "commands/1", QoS: 1, Payload: make([]byte, 90_000)}
	large.Properties.CorrelationData = []byte("17")
	small := shoal.Message{TopicName: "commands/1", QoS: 1, Payload: make([]byte, 9000)}
	escaped := shoal.Message{TopicName: "commands/1", QoS: 1} // JSON writes each < as six bytes
	escaped.Properties.UserProperties = []packets.UserProperty{{Key: "a", Value: strings.Repeat("<", 20_000)}}
	for _, m := range []shoal.Message{large, small, escaped} {
		require.NoError(t, b.Publish(t.Context(), m))
		c.ExpectPublish(m.TopicName, string(m.Payload))
	}

	bridgetest.Eventually(t, "all events arrive", func() bool {
		require.Zero(t, b.Bridges()[0].SetAside)
		return len(s.events()) == 3
	})
	events := s.events()
	require.True(t, events[0].Truncated)
	require.Empty(t, events[0].Message.Payload)
	require.Equal(t, "17", string(events[0].Message.CorrelationData))
	require.False(t, events[1].Truncated)
	require.Len(t, events[1].Message.Payload, 9000)
	require.True(t, events[2].Truncated)
	require.Equal(t, "commands/1", events[2].Message.Topic)
}

// A cluster would not queue the whole event of a message that is near its limit of 20 MiB.
func TestEventFitsIntoTheReplicatedLog(t *testing.T) {
	r := &receipts{seen: make(map[string]int)}
	bridgetest.Stop(t, startReceipts(t, r))
	m := shoal.Message{TopicName: "commands/1", Payload: make([]byte, 16<<20)}
	r.OptionalHooks()[0].(shoal.AcknowledgeObserver).MessageAcknowledged(shoal.AcknowledgedEvent{Message: m})
	require.True(t, r.last.Truncated)
	require.Empty(t, r.last.Message.Payload)
}

func startReceipts(t *testing.T, r *receipts, opts ...shoal.Option) *shoal.Broker {
	t.Helper()
	b, err := shoal.New(append(opts, shoal.WithMemoryOnly(), shoal.WithAnonymous(),
		shoal.WithBridge(r))...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	return b
}

// While the bridge is busy with one event, more messages are dropped on other topics than the queue
// of events can hold.
func TestDropsOnOtherTopicsCostNoEvent(t *testing.T) {
	t.Parallel()
	r := &receipts{seen: make(map[string]int)}
	b := startReceipts(t, r)
	subscriber(t, b, "absent", "#").Disconnect()
	bridgetest.Eventually(t, "the client is away", func() bool { return b.Metrics().SessionsOffline == 1 })

	r.mu.Lock()
	send := func(topic string, n int) {
		for range n {
			require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: topic}))
		}
	}
	send("commands/1", 1)
	send("readings", 70_000)
	send("commands/2", 1)
	r.mu.Unlock()
	bridgetest.Stop(t, b)
	require.Equal(t, map[string]int{"dropped absent offline": 2}, r.seen)
	require.Zero(t, b.Metrics().DropEventsLost)
}
