//go:build integration

package backlogtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// client is an MQTT 3.1.1 client that returns its errors, since nodes fail while it works. After
// the first error, its methods do nothing.
type client struct {
	c        mqtttest.Client
	err      error
	present  bool
	received []string // the beginnings of the payloads
}

// dial connects a client, whose user has the name of its ClientID.
func dial(t *testing.T, addr string, connect *packets.Connect) *client {
	t.Helper()
	// One address of the client has too few ports for a fleet.
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 2, byte(1+rand.N(250)))}}
	conn, err := dialer.DialContext(t.Context(), "tcp", addr)
	c := &client{err: err}
	c.c = mqtttest.Client{T: t, Conn: conn, Version: packets.V311, Timeout: time.Minute}
	connect.ProtocolVersion = packets.V311
	connect.UserName = packets.Some(connect.ClientID)
	c.send(connect)
	if ack, ok := c.await(packets.TypeConnAck).(*packets.ConnAck); ok {
		c.present = ack.SessionPresent
		if ack.ReasonCode != packets.Success {
			c.err = fmt.Errorf("CONNACK with %v", ack.ReasonCode)
		}
	}
	return c
}

func (c *client) send(p packets.Packet) {
	if c.err != nil {
		return
	}
	var b []byte
	b, c.err = packets.Append(nil, p, packets.V311)
	if c.err == nil {
		c.err = c.c.TrySend(b)
	}
}

// await returns the next packet of a type, or nil after an error. It notes and acknowledges the
// messages.
func (c *client) await(want packets.Type) (p packets.Packet) {
	for c.err == nil {
		p, c.err = c.c.Read(c.c.Timeout)
		if m, ok := p.(*packets.Publish); ok {
			c.received = append(c.received, string(m.Payload[:min(len(m.Payload), numberLen)]))
			if m.QoS > 0 {
				c.send(&packets.PubAck{PacketID: m.PacketID})
			}
		}
		if c.err == nil && p.Type() == want {
			return p
		}
	}
	return nil
}

func (c *client) subscribe(qos packets.QoS, filters ...string) {
	p := &packets.Subscribe{PacketID: 1}
	for _, filter := range filters {
		p.Subscriptions = append(p.Subscriptions, packets.Subscription{TopicFilter: filter, QoS: qos})
	}
	c.send(p)
	ack, ok := c.await(packets.TypeSubAck).(*packets.SubAck)
	if ok && slices.ContainsFunc(ack.ReasonCodes, packets.ReasonCode.IsError) {
		c.err = errors.New("a subscription was refused")
	}
}

func (c *client) publish(topic, payload string, retain bool) {
	c.send(&packets.Publish{
		TopicName: topic, Payload: []byte(payload), QoS: 1, Retain: retain, PacketID: 2,
	})
	c.await(packets.TypePubAck)
}

// command publishes a message for all devices, and waits until the broker has handled it.
func (c *client) command(qos packets.QoS, payload string) {
	id := uint16(qos)
	c.send(&packets.Publish{TopicName: "all/cmd", Payload: []byte(payload), QoS: qos, PacketID: id})
	switch qos {
	case 0:
		c.send(&packets.PingReq{})
		c.await(packets.TypePingResp)
	case 1:
		c.await(packets.TypePubAck)
	default:
		c.await(packets.TypePubRec)
		c.send(&packets.PubRel{PacketID: id})
		c.await(packets.TypePubComp)
	}
}

// leave ends the connection, and returns the first error.
func (c *client) leave() error {
	c.send(&packets.Disconnect{})
	if c.err == nil {
		_, _ = io.Copy(io.Discard, c.c.Conn) // until the node has closed it, or the deadline
	}
	if c.c.Conn != nil {
		_ = c.c.Conn.Close()
	}
	return c.err
}

// deviceID returns ClientIDs that are in no order, like serial numbers from many factories.
func deviceID(i int) string {
	const goldenRatio = 0x9e3779b1 // of 2^32; it is odd, so no two devices get the same ID
	return fmt.Sprintf("device-%08x", uint32(i)*goldenRatio)
}

// enroll connects a new device, which leaves again.
func enroll(t *testing.T, addr, id string) error {
	t.Helper()
	status := "dev/" + id + "/status"
	c := dial(t, addr, &packets.Connect{ClientID: id, Will: &packets.Will{
		TopicName: status, Payload: []byte("lost"), QoS: 1, Retain: true,
	}})
	c.subscribe(1, "dev/"+id+"/cmd/#", "all/cmd")
	c.publish(status, `{"state":"asleep","version":"2.0.0","charge":64,"signal":-80}`, true)
	return c.leave()
}

// resume connects a device that must find its session, with so many messages in order.
func resume(t *testing.T, addr, id string, messages int) error {
	t.Helper()
	c := dial(t, addr, &packets.Connect{ClientID: id})
	if c.err == nil && !c.present {
		t.Errorf("the session of %s is lost", id)
	}
	for c.err == nil && c.present && len(c.received) < messages {
		c.await(packets.TypePublish)
	}
	for i, got := range c.received {
		if got != numbered(i, numberLen) {
			t.Errorf("message %d of %s has the number %s", i, id, got)
			break
		}
	}
	return c.leave()
}

const numberLen = 6

// numbered returns a payload that starts with a number.
func numbered(n, size int) string {
	return fmt.Sprintf("%0*d", numberLen, n) + strings.Repeat("x", size-numberLen)
}

// eachDevice calls fn for the numbers below n, 300 at a time, and again until it succeeds.
func eachDevice(t *testing.T, n int, fn func(i, try int) error) {
	t.Helper()
	var next atomic.Int64
	errs := make([]error, 300)
	var wg sync.WaitGroup
	for worker := range errs {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && errs[worker] == nil; i = int(next.Add(1)) - 1 {
				began := time.Now()
				errs[worker] = fn(i, 0)
				for try := 1; errs[worker] != nil && time.Since(began) < patience; try++ {
					time.Sleep(time.Second)
					errs[worker] = fn(i, try)
				}
			}
		})
	}
	wg.Wait()
	require.NoError(t, errors.Join(errs...))
}

// bystanders are clients that are not part of the fleet. On each node, one logs in again and again,
// and one sends messages to a subscriber on the next node.
type bystanders struct {
	mu    sync.Mutex
	waits []*wait
}

// wait is the time from a bystander's first attempt to its success. end is zero until then.
type wait struct {
	nodes      []*node
	begin, end time.Time
}

func startBystanders(t *testing.T, nodes []*node) *bystanders {
	t.Helper()
	b := new(bystanders)
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for i, n := range nodes {
		name := fmt.Sprint("bystander/", i)
		login := func(n *node, id string) *client {
			return dial(t, n.addr, &packets.Connect{ClientID: id, CleanStart: true})
		}
		wg.Go(func() {
			b.repeat(t.Context(), []*node{n}, func() error {
				c := login(n, name)
				c.subscribe(1, name+"/login")
				return c.leave()
			})
		})
		next := nodes[(i+1)%len(nodes)]
		// The subscriber with QoS 1 has a persistent session.
		for qos := range packets.QoS(2) {
			name := fmt.Sprint(name, "/", qos)
			var pub, sub *client
			wg.Go(func() {
				b.repeat(t.Context(), []*node{n, next}, func() error {
					if pub == nil {
						sub = dial(t, next.addr, &packets.Connect{ClientID: name + "/sub", CleanStart: qos == 0})
						sub.subscribe(qos, name)
						pub = login(n, name+"/pub")
					}
					pub.publish(name, "x", false)
					if pub.err == nil {
						sub.await(packets.TypePublish)
					}
					if pub.err == nil && sub.err == nil {
						return nil
					}
					defer func() { pub = nil }()
					return errors.Join(pub.leave(), sub.leave())
				})
			})
		}
	}
	return b
}

// repeat calls try four times a second, and records how long each success has taken.
func (b *bystanders) repeat(ctx context.Context, nodes []*node, try func() error) {
	const interval = 250 * time.Millisecond
	for syncx.Sleep(ctx, interval) {
		w := &wait{nodes: nodes, begin: time.Now()}
		b.mu.Lock()
		b.waits = append(b.waits, w)
		b.mu.Unlock()
		for try() != nil {
			if !syncx.Sleep(ctx, interval) {
				return
			}
		}
		b.mu.Lock()
		w.end = time.Now()
		b.mu.Unlock()
	}
}

// longestWait returns the longest wait since a time, of the bystanders that need none of the nodes
// that are down.
func (b *bystanders) longestWait(since time.Time, down []*node) (longest time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, w := range b.waits {
		end := w.end
		if end.IsZero() {
			end = time.Now()
		}
		if !slices.ContainsFunc(w.nodes, func(n *node) bool { return slices.Contains(down, n) }) {
			longest = max(longest, min(end.Sub(w.begin), end.Sub(since)))
		}
	}
	return longest
}
