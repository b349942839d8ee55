package mqtt_test

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// rig is a site and a hub in virtual time, with a link between them that has a speed and a latency.
type rig struct {
	*clustertest.Link

	t      *testing.T
	hub    atomic.Pointer[shoal.Broker]
	logins shoal.Option // of the hub
	site   *shoal.Broker
	store  *memory.Store // of the site

	written, read atomic.Int64 // bytes of the site
	dials         atomic.Int64
}

// simulate runs a test with a rig whose hub has started.
func simulate(t *testing.T, test func(*testing.T, *rig), hub ...shoal.Option) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, store: memory.New(), logins: shoal.WithAnonymous()}
		r.Link = clustertest.NewLink(t, func(ctx context.Context) (net.Conn, error) {
			return r.hub.Load().Dial(ctx)
		})
		r.startHub(hub...)
		test(t, r)
	})
}

// startHub replaces the hub by one without any data.
func (r *rig) startHub(opts ...shoal.Option) {
	if old := r.hub.Load(); old != nil {
		bridgetest.Stop(r.t, old)
	}
	hub, err := shoal.New(append(opts, r.logins, shoal.WithMemoryOnly())...)
	require.NoError(r.t, err)
	require.NoError(r.t, hub.Start(r.t.Context()))
	r.t.Cleanup(func() { bridgetest.Stop(r.t, hub) })
	r.hub.Store(hub)
}

// startSite starts the site, or restarts it with its data, and gives it time to connect.
func (r *rig) startSite(cfg mqtt.Config, opts ...shoal.Option) {
	if r.site != nil {
		bridgetest.Stop(r.t, r.site)
	}
	cfg.Addresses = []string{"hub"}
	cfg.ClientID = "site"
	cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		nc, err := r.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		r.dials.Add(1)
		return countedConn{nc, r}, nil
	}
	r.site = bridgetest.Start(r.t, mqtt.New(cfg), append(opts, shoal.WithStorage(r.store))...)
	time.Sleep(5 * time.Second)
}

// outage cuts the link, and waits until both sides have noticed that.
func (r *rig) outage() {
	r.Cut()
	time.Sleep(2 * time.Minute)
}

// recover heals the link, and waits until a short backlog has crossed.
func (r *rig) recover() {
	r.Heal()
	time.Sleep(2 * time.Minute)
}

func (r *rig) status() shoal.BridgeStatus { return r.site.Bridges()[0] }

type countedConn struct {
	net.Conn
	r *rig
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.r.read.Add(int64(n))
	return n, err
}

func (c countedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.r.written.Add(int64(n))
	return n, err
}

func post(t *testing.T, b *shoal.Broker, qos packets.QoS, topic string, payloads ...string) {
	t.Helper()
	for _, payload := range payloads {
		m := shoal.Message{TopicName: topic, Payload: []byte(payload), QoS: qos}
		require.NoError(t, b.Publish(t.Context(), m))
	}
}

// postReadings publishes n messages of 200 bytes with QoS 1.
func postReadings(t *testing.T, b *shoal.Broker, topic string, n int) {
	t.Helper()
	batch := make([]shoal.Message, n)
	for i := range batch {
		batch[i] = shoal.Message{TopicName: topic, Payload: make([]byte, readingSize), QoS: 1}
	}
	require.NoError(t, errors.Join(b.PublishBatch(t.Context(), batch)...))
}

const readingSize = 200

// counting returns the payloads from one number up to, but without, another.
func counting(from, to int) (list []string) {
	for i := from; i < to; i++ {
		list = append(list, strconv.Itoa(i))
	}
	return list
}

// arrivals records the messages of a subscription.
type arrivals struct {
	mu       sync.Mutex
	payloads []string
	times    []time.Time
}

func watch(t *testing.T, b *shoal.Broker, filter string) *arrivals {
	t.Helper()
	sub, err := b.Subscribe(t.Context(), []string{filter},
		shoal.SubscribeOptions{QoS: 2, Buffer: 1 << 15})
	require.NoError(t, err)
	a := new(arrivals)
	go func() {
		for m, err := range sub.All(t.Context()) {
			if err != nil {
				return
			}
			a.mu.Lock()
			a.payloads = append(a.payloads, string(m.Payload[:min(len(m.Payload), 16)]))
			a.times = append(a.times, time.Now())
			a.mu.Unlock()
		}
	}()
	return a
}

// all returns the start of each payload.
func (a *arrivals) all() []string {
	synctest.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.payloads
}

// at returns when the message with an index has arrived.
func (a *arrivals) at(i int) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.times[i]
}

// retainedIn returns the retained payload of a topic, or "".
func retainedIn(t *testing.T, b *shoal.Broker, topic string) string {
	t.Helper()
	list, err := b.Retained(topic)
	require.NoError(t, err)
	if len(list) == 0 {
		return ""
	}
	return string(list[0].Payload)
}

var everything = []mqtt.Rule{{Filter: "#"}}
