package clustertest_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// lastWords counts the calls that a node could make while it goes down.
type lastWords struct{ calls atomic.Int32 }

func (w *lastWords) Disconnected(shoal.DisconnectedEvent) { w.calls.Add(1) }
func (w *lastWords) SessionEnded(string)                  { w.calls.Add(1) }
func (w *lastWords) MessageDropped(shoal.DroppedEvent)    { w.calls.Add(1) }

func (w *lastWords) InterceptWill(context.Context, *shoal.PublishEvent) error {
	w.calls.Add(1)
	return nil
}

func TestKilledNodeCallsNothing(t *testing.T) {
	var hooks [3]lastWords
	var starts, running [3]atomic.Int32
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		for node := range 2 {
			mqtt.Connect(t, c, node, fmt.Sprint(node), mqtt.Will("will", "", 1, 0))
		}
		c.Stop(1)
		require.Zero(t, running[1].Load())
		require.NotZero(t, hooks[1].calls.Load())
		c.Restart(1)

		c.Kill(0)
		require.Zero(t, running[0].Load())
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		require.Zero(t, hooks[0].calls.Load())
		c.Restart(0)
		time.Sleep(time.Second)
		require.Equal(t, int32(2), starts[0].Load())
		require.Equal(t, int32(1), running[0].Load())
	}, clustertest.WithApplication(func(i int) clustertest.Application {
		starts[i].Add(1)
		return clustertest.Application{
			Options: []shoal.Option{shoal.WithHook(&hooks[i])},
			Run: func(ctx context.Context, _ *shoal.Broker) error {
				running[i].Add(1)
				defer running[i].Add(-1)
				<-ctx.Done()
				return ctx.Err()
			},
		}
	}))
	require.Zero(t, running[2].Load())
}

// revocable allows everything until it is revoked. A User Name is the client's mount point.
type revocable struct{ revoked atomic.Bool }

func (*revocable) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{MountPoint: c.UserName}, nil
}

func (r *revocable) Authorize(context.Context, *shoal.AccessRequest) error {
	if r.revoked.Load() {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

func (r *revocable) option() clustertest.Option {
	return clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAuthenticator(r)}
	})
}

func TestInvalidationReachesAllNodes(t *testing.T) {
	var rights revocable
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		near, far := mqtt.Connect(t, c, r.Leader, "near"), mqtt.Connect(t, c, r.Other, "far")
		require.False(t, near.Publish(1, "t", "").IsError())
		require.False(t, far.Publish(1, "t", "").IsError())
		bubble.DelayAll(c, 50*time.Millisecond)
		c.Cut(r.Publisher, r.Other)
		rights.revoked.Store(true)
		c.Node(r.Publisher).Broker().InvalidateAuthorization()
		require.Equal(t, packets.NotAuthorized, near.Publish(1, "t", ""))

		c.Heal()
		time.Sleep(10 * time.Second)
		require.Equal(t, packets.NotAuthorized, far.Publish(1, "t", ""))
	}, rights.option())
}

// respond lets a device answer the next request, if that says how.
func respond(device *mqtttest.Client) {
	p := device.Receive()
	if topic, ok := p.Properties.ResponseTopic.Get(); ok {
		device.PublishWith(&packets.Publish{
			TopicName: topic, QoS: 1, Payload: []byte("done"),
			Properties: packets.Properties{CorrelationData: p.Properties.CorrelationData},
		})
	}
}

func TestRequestToADeviceWithAMountPoint(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		for _, mount := range []string{"acme", "tenants/eu/acme"} {
			device := mqtt.Connect(t, c, 1, mount, func(p *packets.Connect) {
				p.UserName = packets.Some(mount)
			})
			device.Subscribe(1, "door/#")
			for _, correlation := range [][]byte{nil, []byte("mine")} {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				var wg sync.WaitGroup
				wg.Go(func() {
					m := shoal.Message{TopicName: mount + "/door/unlock", QoS: 1}
					m.Properties.CorrelationData = correlation
					response, err := c.Node(0).Broker().Request(ctx, m)
					assert.Equal(t, "done", string(response.Payload), err)
				})
				respond(device)
				wg.Wait()
				cancel()
			}
		}
	}, new(revocable).option())
}

func TestRequestExpiresWithItsDeadline(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		device := mqtt.Connect(t, c, 1, "door", mqtt.Expiry(3600))
		device.Subscribe(1, "door")
		device.Disconnect()
		lasting := shoal.Message{TopicName: "door", QoS: 1, Payload: []byte("update")}
		lasting.Properties.MessageExpiryInterval = packets.Some(uint32(600))
		for _, m := range []shoal.Message{{TopicName: "door", QoS: 1, Payload: []byte("unlock")}, lasting} {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			_, err := c.Node(0).Broker().Request(ctx, m)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		device = mqtt.Connect(t, c, 2, "door", mqtt.Expiry(3600))
		require.Equal(t, "update", string(device.Receive().Payload))
	})
}

// A device with MQTT 3 replies in its own order, with the ID in the payload. The requests share a
// subscription, which ends when it is no longer used.
// A reply is not offered to the requests for other devices, however many are open.
func TestRequestMatchingAsksFewRequests(t *testing.T) {
	const requests = 100
	bubble.Of(t, 1, func(t *testing.T, c *clustertest.Cluster) {
		b := c.Node(0).Broker()
		devices := mqtttest.New(t, c.Dial(t, 0), packets.V311)
		devices.Connect(&packets.Connect{ClientID: "devices", CleanStart: true})
		devices.Subscribe(0, "cmd/#")
		var asked atomic.Int64
		var wg sync.WaitGroup
		for i := range requests {
			wg.Go(func() {
				m := shoal.Message{TopicName: "cmd/" + strconv.Itoa(i)}
				_, err := b.RequestMatching(t.Context(), m, "stat/+", func(r shoal.Message) bool {
					asked.Add(1)
					return string(r.Payload) == strconv.Itoa(i)
				})
				assert.NoError(t, err)
			})
			devices.NextPublish()
		}
		for i := requests - 1; i > 1; i-- {
			devices.Publish(0, "stat/"+strconv.Itoa(i), strconv.Itoa(i))
		}
		devices.Publish(0, "stat/0", "1") // which only looks like the reply of device 0
		devices.Publish(0, "stat/other", "0")
		wg.Wait()
		require.LessOrEqual(t, asked.Load(), int64(requests+2))
	})
}

func TestRequestMatching(t *testing.T) {
	const requests = 200
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		b := c.Node(0).Broker()
		device := mqtttest.New(t, c.Dial(t, 1), packets.V311)
		device.Connect(&packets.Connect{ClientID: "door", CleanStart: true})
		device.Subscribe(0, "door/command")
		device.PublishRetained(1, "door/reply", "0") // from an earlier request
		ask := func(id string, isReply func(shoal.Message) bool) (shoal.Message, error) {
			m := shoal.Message{TopicName: "door/command", Payload: []byte(id)}
			return b.RequestMatching(t.Context(), m, "+/reply", isReply)
		}
		before := c.Node(0).Status().AppliedIndex
		for range 2 {
			var wg sync.WaitGroup
			// This request must be the oldest. As the last one, it would never be offered a reply.
			wg.Go(func() {
				_, err := ask("", func(shoal.Message) bool { panic("a mistake of the program") })
				assert.ErrorContains(t, err, "panicked")
			})
			device.NextPublish()
			for i := range requests {
				wg.Go(func() {
					id := strconv.Itoa(i)
					reply, err := ask(id, func(r shoal.Message) bool { return string(r.Payload) == id })
					assert.Equal(t, id, string(reply.Payload), err)
					assert.False(t, reply.Retain)
				})
			}
			for range requests {
				device.NextPublish()
			}
			for i := range requests {
				device.Publish(0, "door/reply", strconv.Itoa(i))
			}
			wg.Wait()
			time.Sleep(10 * time.Second)
		}
		const ofClock = 3 // its record is stored every ten seconds
		require.Less(t, c.Node(0).Status().AppliedIndex-before, uint64(5+ofClock))
		require.Equal(t, 1, b.Metrics().Subscriptions)
		time.Sleep(time.Minute)
		require.Zero(t, b.Metrics().Subscriptions)

		_, err := b.RequestMatching(t.Context(), shoal.Message{TopicName: "t"}, "a/#/b",
			func(shoal.Message) bool { return true })
		require.ErrorContains(t, err, "a/#/b")
	})
}
