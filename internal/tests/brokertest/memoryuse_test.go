package brokertest

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// fillings has what reaches each limit.
var fillings = []struct {
	limit string
	n     int
	size  int // of each payload
	opt   func(n int) shoal.Option
	most  int // bytes of memory for each thing
	fill  func(t testing.TB, b *shoal.Broker, i int, payload []byte) (refused bool)
}{
	{
		"Limits.QueuedMessages", 20_000, 64,
		func(n int) shoal.Option { return shoal.WithLimits(shoal.Limits{QueuedMessages: n}) },
		800, queueOne,
	},
	{
		"Limits.QueuedBytes", 8 << 20, 1000,
		func(n int) shoal.Option {
			return shoal.WithLimits(shoal.Limits{QueuedBytes: n, MaximumPacketSize: 1 << 20})
		},
		2, queueOne,
	},
	{
		"TotalLimits.QueuedBytes", 8 << 20, 64,
		func(n int) shoal.Option {
			return shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: int64(n)})
		},
		2, queueOne,
	},
	{
		"TotalLimits.RetainedMessages", 20_000, 64,
		func(n int) shoal.Option {
			return shoal.WithTotalLimits(shoal.TotalLimits{RetainedMessages: n})
		},
		1200, retainOne,
	},
	{
		"TotalLimits.RetainedBytes", 8 << 20, 1000,
		func(n int) shoal.Option {
			return shoal.WithTotalLimits(shoal.TotalLimits{RetainedBytes: int64(n)})
		},
		3, retainOne,
	},
	{
		"TotalLimits.Sessions", 2_000, 0,
		func(n int) shoal.Option { return shoal.WithTotalLimits(shoal.TotalLimits{Sessions: n}) },
		4000, func(t testing.TB, b *shoal.Broker, i int, _ []byte) bool {
			cl := dial(t, b, packets.V5)
			defer cl.Close()
			return cl.TryConnect(persistent(fmt.Sprint("s", i), true)).ReasonCode.IsError()
		},
	},
	{
		"TotalLimits.Subscriptions", 10_000, 0,
		func(n int) shoal.Option {
			return shoal.WithTotalLimits(shoal.TotalLimits{Subscriptions: n})
		},
		1500, nil,
	},
}

// queueOne publishes a message for a client that is not connected.
func queueOne(t testing.TB, b *shoal.Broker, i int, payload []byte) bool {
	if i == 0 {
		cl := dial(t, b, packets.V5)
		cl.Connect(persistent("away", true))
		cl.Subscribe(1, "t")
		cl.Disconnect()
	}
	require.NoError(t, b.Publish(t.Context(), shoal.Message{
		TopicName: "t", QoS: 1, Payload: payload,
	}))
	m := b.Metrics()
	return m.Dropped[shoal.DropQueueFull]+m.Dropped[shoal.DropBrokerFull] > 0
}

func retainOne(t testing.TB, b *shoal.Broker, i int, payload []byte) bool {
	return b.Publish(t.Context(), shoal.Message{
		TopicName: fmt.Sprint("r/", i), Retain: true, Payload: payload,
	}) != nil
}

// TestMemoryAtEachLimit fills a broker until a limit is reached, and checks how much memory that
// takes. docs/capacity.md has the results.
func TestMemoryAtEachLimit(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	for _, f := range longtest.Some(t, 2, fillings) {
		t.Run(f.limit, func(t *testing.T) {
			b := start(t, f.opt(f.n))
			fill := f.fill
			if fill == nil {
				cl := connect(t, b, "c")
				fill = func(_ testing.TB, _ *shoal.Broker, i int, _ []byte) bool {
					return trySubscribe(cl, fmt.Sprint("f/", i)).IsError()
				}
			}
			before := inUse(t)
			things := 0
			for refused := false; !refused; things++ {
				require.LessOrEqual(t, things, f.n, "the limit does not hold")
				payload := make([]byte, f.size)
				if f.size > 0 {
					binary.BigEndian.PutUint64(payload, uint64(things))
				}
				refused = fill(t, b, things, payload)
			}
			used := inUse(t) - before
			t.Logf("%s = %d: %d things need %.1f MB, %d bytes each", f.limit, f.n, things,
				float64(used)/1e6, used/things)
			require.Less(t, used, f.n*f.most)
		})
	}
}

// inUse returns the bytes of all live objects and stacks.
func inUse(t *testing.T) int {
	m := alone.Live(t)
	return int(m.HeapAlloc + m.StackInuse)
}
