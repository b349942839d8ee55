package mqtt_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// The upload of one message takes longer than the Keep Alive allows the hub to be silent.
func TestLargeMessageOnASlowLink(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		r.Narrow(64_000, 600*time.Millisecond)
		got := watch(t, r.hub.Load(), "#")
		r.startSite(mqtt.Config{Out: everything})
		large := strings.Repeat("x", 600_000)
		post(t, r.site, 1, "t", large, "reading")
		time.Sleep(3 * time.Minute)
		require.Equal(t, []string{large[:16], "reading"}, got.all())
		require.Zero(t, r.status().Queued)
		require.EqualValues(t, 1, r.dials.Load())

		r.Cut()
		post(t, r.site, 1, "t", "reading")
		time.Sleep(70 * time.Second)
		require.Contains(t, r.status().Problem, "unreachable", "a dead link is still noticed")
	})
}

// busyHub refuses the messages of the topic "busy" while it is on, and those with the payload
// "bad" always.
type busyHub struct{ on atomic.Bool }

func (h *busyHub) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error {
	if h.on.Load() && e.Message.TopicName == "busy" || string(e.Message.Payload) == "bad" {
		return errors.New("the handler fails")
	}
	return nil
}

func TestBusyHubMeansWaiting(t *testing.T) {
	t.Parallel()
	hook := new(busyHub)
	simulate(t, func(t *testing.T, r *rig) {
		r.Narrow(1_000_000, 100*time.Millisecond)
		got, others := watch(t, r.hub.Load(), "busy"), watch(t, r.hub.Load(), "other")
		r.startSite(mqtt.Config{Out: everything})
		for i, payload := range counting(0, 40) {
			hook.on.Store(i >= 10 && i < 20)
			post(t, r.site, 1, "busy", payload)
			post(t, r.site, 1, "other", payload)
			time.Sleep(200 * time.Millisecond)
			if hook.on.Load() {
				time.Sleep(6 * time.Second)
				assert.Contains(t, r.status().Problem, "refuses")
				require.Len(t, others.all(), i+1, "other topics pass")
			}
		}
		time.Sleep(time.Minute)
		require.Equal(t, counting(0, 40), got.all())
		require.Zero(t, r.status().SetAside)
		require.Empty(t, r.status().Problem)

		post(t, r.site, 1, "busy", "bad")
		time.Sleep(time.Second)
		post(t, r.site, 1, "busy", counting(40, 50)...)
		time.Sleep(time.Minute)
		require.Equal(t, counting(0, 50), got.all(), "a bad message blocks no good one")
		require.Equal(t, 1, r.status().DeadLetters)
	}, shoal.WithHook(hook))
}

// The handler of the hub fails for a minute, and its queue is full after ten messages.
func TestFullHubKeepsTheOrder(t *testing.T) {
	t.Parallel()
	for name, hub := range map[string][]shoal.Option{
		"it holds":   nil,
		"it refuses": {shoal.WithRefusalCodes()},
	} {
		t.Run(name, func(t *testing.T) {
			var works atomic.Bool
			var mu sync.Mutex
			var got []string
			handle := func(_ context.Context, m shoal.Message) error {
				if !works.Load() {
					return errors.New("the database is down")
				}
				mu.Lock()
				defer mu.Unlock()
				got = append(got, string(m.Payload))
				return nil
			}
			simulate(t, func(t *testing.T, r *rig) {
				r.Narrow(64_000, 600*time.Millisecond)
				r.startSite(mqtt.Config{Out: everything})
				for _, payload := range counting(0, 40) {
					post(t, r.site, 1, "t", payload)
					time.Sleep(1500 * time.Millisecond)
				}
				works.Store(true)
				time.Sleep(3 * time.Minute)
				mu.Lock()
				defer mu.Unlock()
				require.Equal(t, counting(0, 40), got)
				require.Zero(t, r.status().SetAside)
			}, append(hub, shoal.WithSubscription("store", []string{"t"}, handle,
				shoal.MaxQueued(10, 1<<20)))...)
		})
	}
}

// A broker that ends the connection because it is busy does not blame the message.
func TestDisconnectOfABusyHub(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, accept := scripted(t)
		post(t, b, 1, "out/1", "good")
		for range 8 {
			c := accept(new(packets.ConnAck))
			c.Manual = true
			require.Equal(t, "good", string(mqtttest.Expect[*packets.Publish](c).Payload))
			c.Send(&packets.Disconnect{ReasonCode: packets.QuotaExceeded})
			c.Close()
			synctest.Wait()
			require.Zero(t, b.Bridges()[0].SetAside)
		}
	})
}

// A hub that forgets one PUBACK does not stop the messages behind it.
func TestMissingAcknowledgement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, accept := scripted(t)
		post(t, b, 1, "out/1", counting(0, 100)...)
		c := accept(new(packets.ConnAck))
		c.Manual = true
		for i := range 100 {
			if p := mqtttest.Expect[*packets.Publish](c); i > 0 {
				c.Send(&packets.PubAck{PacketID: p.PacketID})
			}
		}
		c.Close()
		c = accept(&packets.ConnAck{SessionPresent: true})
		require.Equal(t, "0", string(mqtttest.Expect[*packets.Publish](c).Payload))
	})
}

func TestNewerRetainedValueWins(t *testing.T) {
	t.Parallel()
	for name, interrupt := range map[string]func(*rig){
		"the connection is lost":  (*rig).outage,
		"the connection survives": func(r *rig) { r.Cut() },
	} {
		for _, qos := range []packets.QoS{0, 1} {
			t.Run(fmt.Sprint(name, ", QoS ", qos), func(t *testing.T) {
				simulate(t, func(t *testing.T, r *rig) { testNewerValueWins(t, r, qos, interrupt) })
			})
		}
	}
}

func testNewerValueWins(t *testing.T, r *rig, qos packets.QoS, interrupt func(*rig)) {
	r.Narrow(1_000_000, 100*time.Millisecond)
	r.startSite(mqtt.Config{Out: everything, In: everything})
	here, there := r.site, r.hub.Load()
	cases := []struct {
		first, second *shoal.Broker
		older, newer  string
	}{
		{here, there, "older", "newer"},
		{there, here, "older", "newer"},
		{here, there, "older", ""},
		{there, here, "older", ""},
		{here, there, "", "newer"},
		{there, here, "", "newer"},
	}
	for i := range cases {
		retain(t, here, 1, fmt.Sprint(i), "before")
	}
	time.Sleep(time.Second)
	interrupt(r)
	for i, c := range cases {
		// The hub keeps no message of QoS 0 for the site.
		qosOn := map[*shoal.Broker]packets.QoS{here: qos, there: 1}
		retain(t, c.first, qosOn[c.first], fmt.Sprint(i), c.older)
		time.Sleep(20 * time.Millisecond)
		retain(t, c.second, qosOn[c.second], fmt.Sprint(i), c.newer)
	}
	r.recover()
	for i, c := range cases {
		require.Equal(t, c.newer, retainedIn(t, here, fmt.Sprint(i)), "site, case %d", i)
		require.Equal(t, c.newer, retainedIn(t, there, fmt.Sprint(i)), "hub, case %d", i)
	}
}

// The test plays the bridge of a site whose clock is an hour behind.
func TestWrongClockHasNoEffectWhileTheLinkWorks(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		hub := r.hub.Load()
		site := connectWithMark(t, hub, "site", "site")
		site.Subscribe(1, "#")
		retain(t, hub, 1, "t", "of the hub")
		site.Send(&packets.PubAck{PacketID: site.Expect(packets.TypePublish).(*packets.Publish).PacketID})
		time.Sleep(time.Second)
		retain(t, hub, 1, "other", "is not acknowledged")
		p := &packets.Publish{TopicName: "t", Payload: []byte("of the site"), Retain: true}
		p.Properties.UserProperties = []packets.UserProperty{
			{Key: "shoal-sent", Value: fmt.Sprint(time.Now().Add(-time.Hour).UnixMilli())},
		}
		site.Send(p)
		synctest.Wait()
		list, err := hub.Retained("t")
		require.NoError(t, err)
		require.Equal(t, "of the site", string(list[0].Payload))
		require.Empty(t, list[0].Properties.UserProperties)
	})
}

// connectWithMark connects as the bridge of a Shoal does, or as a client if mark is empty.
func connectWithMark(t *testing.T, hub *shoal.Broker, id, mark string) *mqtttest.Client {
	nc, err := hub.Dial(t.Context())
	require.NoError(t, err)
	p := &packets.Connect{ProtocolVersion: packets.V5, ClientID: id}
	if mark != "" {
		p.Properties.UserProperties = []packets.UserProperty{{Key: "shoal-bridge", Value: mark}}
	}
	c := mqtttest.New(t, nc, packets.V5)
	c.Send(p)
	c.Expect(packets.TypeConnAck)
	return c
}

// The test plays the bridges of two sites, and a client that copies their properties.
func TestWhichRetainedValuesAreCompared(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		hub := r.hub.Load()
		east, west := connectWithMark(t, hub, "east", "east"), connectWithMark(t, hub, "west", "west")
		device := connectWithMark(t, hub, "device", "")
		got := watch(t, hub, "t")
		for i, step := range []struct {
			from     *mqtttest.Client
			stated   time.Duration // from now
			replaces bool
			why      string
		}{
			{east, time.Hour, true, "it is the first"},
			{west, -time.Second, true, "the time in the future has counted as that of its arrival"},
			{east, -time.Hour, false, "it is older"},
			{west, -time.Hour, true, "the values of one bridge are in order"},
			{east, -time.Minute, true, "the first arrival of the present value counts"},
			{device, -time.Hour, true, "a client always replaces"},
		} {
			time.Sleep(time.Minute)
			p := &packets.Publish{TopicName: "t", Payload: fmt.Append(nil, i), Retain: true}
			p.Properties.UserProperties = []packets.UserProperty{
				{Key: "shoal-retained", Value: fmt.Sprint(time.Now().Add(step.stated).UnixMilli())},
			}
			step.from.Send(p)
			require.Len(t, got.all(), i+1, "subscribers get each message")
			require.Equal(t, step.replaces, retainedIn(t, hub, "t") == fmt.Sprint(i), step.why)
		}
	})
}

func TestNewerRetainedValueWinsBetweenClusters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		west := clustertest.New(t, longtest.Or(t, 1, 3))
		link := west.Link()
		east := clustertest.New(t, longtest.Or(t, 1, 3), clustertest.WithBroker(func(int) []shoal.Option {
			return []shoal.Option{shoal.WithAnonymous(), shoal.WithBridge(mqtt.New(mqtt.Config{
				Addresses: []string{"west"}, ClientID: "east", Dial: link.Dial, KeepAlive: 2 * time.Second,
				Out: everything, In: everything,
			}))}
		}))
		regions := []*shoal.Broker{east.Node(0).Broker(), west.Node(0).Broker()}
		time.Sleep(3 * time.Second)
		link.Cut()
		time.Sleep(6 * time.Second)
		for i, first := range regions {
			retain(t, first, 1, fmt.Sprint("value/", i), "older")
			retain(t, first, 1, fmt.Sprint("deleted/", i), "older")
			time.Sleep(100 * time.Millisecond)
			retain(t, regions[1-i], 1, fmt.Sprint("value/", i), "newer")
			retain(t, regions[1-i], 1, fmt.Sprint("deleted/", i), "")
		}
		link.Heal()
		time.Sleep(10 * time.Second)
		for _, region := range regions {
			require.Equal(t, "newer", retainedIn(t, region, "value/0"))
			require.Equal(t, "newer", retainedIn(t, region, "value/1"))
			require.Empty(t, retainedIn(t, region, "deleted/+"))
		}
	})
}

func TestRetainedMessagesReturnToAHubThatLostThem(t *testing.T) {
	t.Parallel()
	for _, siteRestarts := range []bool{false, true} {
		simulate(t, func(t *testing.T, r *rig) {
			cfg := mqtt.Config{Out: []mqtt.Rule{{Filter: "state/#", RemotePrefix: "site/"}}}
			r.startSite(cfg)
			retain(t, r.site, 1, "state/a", "a")
			retain(t, r.site, 0, "state/b", "b")
			retain(t, r.site, 1, "state/c", "1")
			time.Sleep(time.Second)
			r.outage()
			retain(t, r.site, 1, "state/c", "2")
			retain(t, r.site, 1, "state/c", "3")
			r.startHub()
			got := watch(t, r.hub.Load(), "site/state/c")
			if siteRestarts {
				r.startSite(cfg)
			}
			r.recover()
			require.Equal(t, "a", retainedIn(t, r.hub.Load(), "site/state/a"))
			require.Equal(t, "b", retainedIn(t, r.hub.Load(), "site/state/b"))
			require.Equal(t, []string{"2", "3"}, slices.Compact(slices.Clone(got.all())))
			require.Empty(t, r.status().Problem)

			all := watch(t, r.hub.Load(), "#")
			before := len(all.all())
			r.startSite(cfg)
			r.outage()
			r.recover()
			require.Len(t, all.all(), before, "a hub that has its data gets nothing again")
		})
	}
}

// The message is written to a connection that is already dead, so MQTT repeats it.
func TestExpiredRepeatIsDropped(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		r.startSite(mqtt.Config{Out: []mqtt.Rule{{Filter: "up"}}, In: []mqtt.Rule{{Filter: "down"}}})
		up, down := watch(t, r.hub.Load(), "up"), watch(t, r.site, "down")
		r.Cut()
		for topic, b := range map[string]*shoal.Broker{"up": r.site, "down": r.hub.Load()} {
			for _, qos := range []packets.QoS{1, 2} {
				m := shoal.Message{TopicName: topic, Payload: []byte("late"), QoS: qos}
				m.Properties.MessageExpiryInterval = packets.Some(uint32(5))
				require.NoError(t, b.Publish(t.Context(), m))
			}
			post(t, b, 1, topic, "lasting")
		}
		time.Sleep(20 * time.Minute)
		r.recover()
		require.Equal(t, []string{"lasting"}, down.all())
		require.Equal(t, []string{"lasting"}, up.all())
		require.EqualValues(t, 4, r.site.Metrics().Dropped[shoal.DropExpired]+
			r.site.Metrics().Dropped[shoal.DropRefused])
	})
}

func TestQueuedQoS0CrossesInOrder(t *testing.T) {
	t.Parallel()
	for _, isNoticed := range []bool{true, false} {
		simulate(t, func(t *testing.T, r *rig) {
			r.Narrow(1_000_000, 100*time.Millisecond)
			got := watch(t, r.hub.Load(), "#")
			r.startSite(mqtt.Config{Out: everything}, shoal.WithQueuedQoS0())
			r.Cut()
			if isNoticed {
				r.outage()
			}
			want := counting(0, 1500)
			for i, payload := range want {
				post(t, r.site, packets.QoS(max(0, 1-i%700)), fmt.Sprint("node/", i%3), payload)
			}
			time.Sleep(20 * time.Minute)
			r.recover()
			require.Equal(t, want, got.all())
			require.Zero(t, r.status().Queued)
		})
	}
}

func TestRestartSendsLittle(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		r.Narrow(64_000, 600*time.Millisecond)
		got := watch(t, r.hub.Load(), "up")
		cfg := mqtt.Config{Out: []mqtt.Rule{{Filter: "up"}}, In: []mqtt.Rule{{Filter: "down"}}}
		r.startSite(cfg)
		for i, qos := range []packets.QoS{1, 2} {
			r.outage()
			post(t, r.site, qos, "up", "reading")
			r.startSite(cfg)
			before := r.written.Load() + r.read.Load()
			r.recover()
			require.Len(t, got.all(), i+1)
			require.Less(t, r.written.Load()+r.read.Load()-before, int64(10_000))
		}
	})
}

// Release 0.10 has used any packet identifier for QoS 2, and may have left some open on the hub.
func TestAllIdentifiersAreReleasedOnceAfterTheUpgrade(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		got := watch(t, r.hub.Load(), "up")
		cfg := mqtt.Config{Out: []mqtt.Rule{{Filter: "up"}}, In: []mqtt.Rule{{Filter: "down"}}}
		r.startSite(cfg) // it leaves a session on the hub
		bridgetest.Stop(t, r.site)
		r.store = memory.New()
		r.site = bridgetest.Start(t, oneQueue{[]string{"up"}}, shoal.WithStorage(r.store))
		post(t, r.site, 2, "up", "old")
		r.startSite(cfg)
		require.Greater(t, r.written.Swap(0), int64(4*65535))
		r.outage()
		post(t, r.site, 2, "up", "new")
		r.startSite(cfg)
		r.recover()
		require.Less(t, r.written.Load(), int64(5000))
		require.Equal(t, []string{"old", "new"}, got.all())
	})
}
