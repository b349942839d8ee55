package webhook_test

import (
	"context"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

// receipts is a bridge that counts the events of deliveries.
type receipts struct {
	host *shoal.BridgeHost
	mu   sync.Mutex
	seen map[string]int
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
		r.seen[strings.TrimSpace(e.Event+" "+e.Client+" "+e.Reason)]++
	}
	events := &delivery.Events{Filters: []string{"commands/#"}, Host: func() *shoal.BridgeHost { return r.host }, Emit: count}
	return events.Hooks()
}

// Each way in which a command ends has its event, also if the command waits on the disk.
func TestEachEndOfACommandHasAnEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &receipts{seen: make(map[string]int)}
		b, err := shoal.New(shoal.WithAnonymous(), shoal.WithBridge(r), shoal.WithBacklogWindow(2),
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
