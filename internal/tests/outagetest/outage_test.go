//go:build integration

package outagetest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

func TestMain(m *testing.M) {
	longtest.OverlapWaits()
	leaktest.Main(m)
}

// The quick form takes each system through two of the failures.
func TestOutageOfANeighbourLosesNothing(t *testing.T) {
	for name, open := range neighbours {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRouter(t)
			f := newFleet(t, open(t, r))
			for _, failure := range longtest.Some(t, 2, failures) {
				t.Log(failure)
				f.publishUntil("all messages have arrived", f.hasSettled)
				r.set(failure)
				hasLasted := after(timeout + cacheTime)
				f.publishUntil("the status names the system", func() bool {
					return strings.Contains(f.problems(), f.named) && hasLasted()
				})
				t.Log(f.problems())
				for _, d := range f.devices { // no source has decided about this topic
					d.publish("out/" + failure)
				}
				f.publishUntil("a moment has passed", after(300*time.Millisecond))
				r.set(works)
				f.publishUntil("the status is good", func() bool { return f.problems() == "" })
			}
			f.publishUntil("all messages have arrived", f.hasSettled)
			require.Zero(t, f.b.Metrics().Dropped[shoal.DropNotAuthorized])
		})
	}
}

func after(d time.Duration) func() bool {
	end := time.Now().Add(d)
	return func() bool { return time.Now().After(end) }
}

func startBroker(t *testing.T, options ...shoal.Option) *shoal.Broker {
	b, err := shoal.New(options...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), timelimit.Of(30*time.Second))
		defer cancel()
		require.NoError(t, b.Shutdown(ctx))
	})
	return b
}

// fleet is a broker with a device of each MQTT version, and a subscriber.
type fleet struct {
	neighbour
	t       *testing.T
	b       *shoal.Broker
	devices []*client
	backend *client
	// awaited has the payloads that hasSettled waits for. It is nil between its waits.
	awaited []string
}

func newFleet(t *testing.T, n neighbour) *fleet {
	f := &fleet{neighbour: n, t: t}
	f.b = startBroker(t, append(n.options, shoal.WithDeadLetterLimits(0, time.Second))...)
	f.backend = f.newClient("backend", packets.V5)
	f.devices = []*client{f.newClient("old", packets.V311), f.newClient("new", packets.V5)}
	return f
}

// publishUntil lets each device publish twenty messages a second, as far as its window allows.
func (f *fleet) publishUntil(what string, isDone func() bool) {
	isLate := after(timelimit.Of(time.Minute))
	for !isDone() {
		if isLate() {
			f.t.Fatalf("it is still not so that %s; the problems are: %s", what, f.problems())
		}
		for _, c := range append(f.devices, f.backend) {
			c.keepConnected()
		}
		for _, d := range f.devices {
			if len(d.unacknowledged()) < 20 {
				d.publish("out/readings")
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// hasSettled reports whether all that was published before its first call has been acknowledged,
// and has reached the subscriber and the target of the bridge.
func (f *fleet) hasSettled() bool {
	if f.awaited == nil {
		for _, d := range f.devices {
			d.publish("out/readings")
			f.awaited = append(f.awaited, d.sent...)
		}
	}
	hasAll := func(payloads []string) bool {
		payloads = slices.Sorted(slices.Values(payloads))
		return !slices.ContainsFunc(f.awaited, func(payload string) bool {
			_, found := slices.BinarySearch(payloads, payload)
			return !found
		})
	}
	acknowledged := slices.Concat(f.devices[0].acknowledged.all(), f.devices[1].acknowledged.all())
	if !hasAll(acknowledged) || !hasAll(f.backend.received.all()) || f.arrived != nil && !hasAll(f.arrived()) {
		return false
	}
	f.awaited = nil
	return true
}

func (f *fleet) problems() string {
	status, err := f.b.ClusterStatus(f.t.Context())
	require.NoError(f.t, err)
	return strings.Join(status.Problems, "\n")
}

// client has a persistent session, and repeats its unacknowledged messages on each connection.
type client struct {
	f       *fleet
	id      string
	version packets.Version
	conn    *mqtttest.Client
	ended   chan struct{} // closed when conn has ended
	sent    []string

	acknowledged, received inbox

	mu   sync.Mutex
	open []*packets.Publish
}

func (f *fleet) newClient(id string, v packets.Version) *client {
	c := &client{f: f, id: id, version: v}
	require.Equal(f.t, packets.Success, c.connect())
	f.t.Cleanup(func() {
		c.conn.Close()
		<-c.ended
	})
	return c
}

func (c *client) connect() packets.ReasonCode {
	t := c.f.t
	link, err := c.f.b.Dial(t.Context())
	require.NoError(t, err)
	conn := mqtttest.New(t, link, c.version)
	conn.Timeout = time.Minute
	p := &packets.Connect{ClientID: c.id, UserName: packets.Some("ann"), Password: []byte(c.f.password)}
	if c.version == packets.V5 {
		p.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	}
	if code := conn.TryConnect(p).ReasonCode; code != packets.Success {
		conn.Close()
		return code
	}
	if c.conn == nil && c.id == "backend" {
		conn.Subscribe(1, "out/#")
	}
	require.NoError(t, link.SetWriteDeadline(time.Time{})) // that of the last packet
	ended := make(chan struct{})
	c.conn, c.ended = conn, ended
	go func() {
		defer close(ended)
		for p, err := conn.Read(time.Hour); err == nil; p, err = conn.Read(time.Hour) {
			c.handle(conn, p)
		}
	}()
	for _, p := range c.unacknowledged() {
		again := *p
		again.Dup = true
		c.send(conn, &again)
	}
	return packets.Success
}

// keepConnected replaces a connection that the broker has closed, if it was allowed to.
func (c *client) keepConnected() {
	select {
	case <-c.ended:
		require.True(c.f.t, c.f.mayDisconnect, "%s was disconnected", c.id)
		require.NotEmpty(c.f.t, c.unacknowledged(), "%s was disconnected without a message in doubt", c.id)
		c.connect() // the next call tries again
	default:
	}
}

func (c *client) handle(conn *mqtttest.Client, p packets.Packet) {
	switch p := p.(type) {
	case *packets.Publish:
		c.received.add(p.Payload)
		c.send(conn, &packets.PubAck{PacketID: p.PacketID})
	case *packets.PubAck:
		if p.ReasonCode.IsError() {
			c.f.t.Errorf("a message of %s was refused with %v", c.id, p.ReasonCode)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.open = slices.DeleteFunc(c.open, func(m *packets.Publish) bool {
			if m.PacketID == p.PacketID {
				c.acknowledged.add(m.Payload)
			}
			return m.PacketID == p.PacketID
		})
	}
}

func (c *client) publish(topic string) {
	payload := fmt.Sprint(c.id, len(c.sent))
	c.sent = append(c.sent, payload)
	p := &packets.Publish{TopicName: topic, QoS: 1, PacketID: uint16(len(c.sent)), Payload: []byte(payload)}
	c.mu.Lock()
	c.open = append(c.open, p)
	c.mu.Unlock()
	c.send(c.conn, p)
}

// send leaves a connection that has ended to keepConnected.
func (c *client) send(conn *mqtttest.Client, p packets.Packet) {
	if packet, err := packets.Append(nil, p, c.version); err != nil {
		c.f.t.Error(err)
	} else {
		_, _ = conn.Conn.Write(packet)
	}
}

func (c *client) unacknowledged() []*packets.Publish {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.open)
}
