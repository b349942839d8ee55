package tenants_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

const workers = "$share/workers/flood"

// hang connects a client that subscribes, and acknowledges nothing.
func (w *world) hang(node int, id, filter string, changes ...change) *mqtttest.Client {
	c := w.connect(node, "", id, changes...)
	c.Manual = true
	c.Subscribe(1, filter)
	return c
}

// The other member is offline, so it makes no space. The group needs the client that comes back.
func TestEndedMemberLosesNothingToFullQueues(t *testing.T) {
	longtest.SingleIfQuick(t)
	type shape struct {
		otherNode  int
		policy     shoal.QueuePolicy
		persistent bool
	}
	shapes := map[string]shape{
		"same node":   {},
		"other node":  {otherNode: 1},
		"clean start": {otherNode: 1, persistent: true},
		"drop oldest": {policy: shoal.QueueDropOldest},
		"drop newest": {otherNode: 1, policy: shoal.QueueDropNewest},
	}
	for name, shape := range longtest.Cases(t, shapes, "other node", "drop oldest") {
		t.Run(name, func(t *testing.T) {
			onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
				w := start(setup{options: []shoal.Option{
					shoal.WithLimits(shoal.Limits{QueuedMessages: 5, WhenFull: shape.policy}),
				}})
				var changes []change
				if shape.persistent {
					changes = append(changes, persistent)
				}
				w.leave(shape.otherNode, "", "away", workers)
				worker := w.hang(0, "worker", workers, changes...)
				c := w.connect(0, "", "publisher")
				require.Equal(t, 5, publishSome(t, c, "flood", "a", 5))
				time.Sleep(3 * time.Second) // publishers no longer wait for the worker
				require.Equal(t, 5, publishSome(t, c, "flood", "b", 5))
				require.Zero(t, w.dropped(shoal.DropQueueFull))

				worker.Close()
				time.Sleep(100 * time.Millisecond)
				worker = w.connect(2, "", "worker")
				worker.Disconnect()
				require.Equal(t, 10, w.connect(0, "", "away", persistent).Count(time.Second))
			})
		})
	}
}

// A subscription of the application has no headroom.
func TestEndedMemberWaitsForRoom(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		w := start(setup{})
		worker := w.hang(0, "worker", workers)
		require.Equal(t, 5, publishSome(t, w.connect(0, "", "publisher"), "flood", "a", 5))
		sub, err := w.broker(1).Subscribe(t.Context(), []string{workers},
			shoal.SubscribeOptions{QoS: 1, Buffer: 2})
		require.NoError(t, err)
		worker.Close()
		time.Sleep(6 * time.Second)
		require.Len(t, mentions(w.status().Warnings, `"worker" has ended`), 1)
		require.Equal(t, packets.ServerUnavailable, w.try(0, "", "worker").Ack.ReasonCode)

		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		got := make(map[string]bool)
		_ = sub.Each(ctx, func(m shoal.Message) { got[fmt.Sprint(m.Payload)] = true }) // until ctx ends
		require.Len(t, got, 5)
		w.connect(0, "", "worker")
		require.Empty(t, mentions(w.status().Warnings, "has ended"))
	})
}
