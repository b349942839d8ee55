//go:build integration

package growthtest

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// window is how many packets a client sends before it reads the answers.
const window = 250

// client speaks MQTT 5, and writes only when it has to wait.
type client struct {
	r       *run
	conn    io.ReadWriteCloser
	in      *bufio.Reader
	out     []byte
	packets [16]packets.Packet // by type
	sending packets.Publish
}

func (r *run) dial() io.ReadWriteCloser {
	if r.dialNode != nil {
		c := r.dialNode()
		require.NoError(r, c.SetDeadline(time.Now().Add(patience)))
		return c
	}
	if r.quic == "" {
		c, err := new(net.Dialer).DialContext(r.Context(), "tcp", r.mqtt)
		require.NoError(r, err)
		require.NoError(r, c.SetDeadline(time.Now().Add(patience)))
		return c
	}
	// The server has generated its certificate.
	trusting := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"mqtt"}}
	c, err := quic.DialAddr(r.Context(), r.quic, trusting, nil)
	require.NoError(r, err)
	r.Cleanup(func() { _ = c.CloseWithError(0, "") })
	s, err := c.OpenStream()
	require.NoError(r, err)
	require.NoError(r, s.SetDeadline(time.Now().Add(patience)))
	return s
}

func (r *run) connect(id string, filters ...string) *client {
	return r.connectWith(&packets.Connect{ClientID: id}, filters...)
}

func persistent(id string) *packets.Connect {
	p := &packets.Connect{ClientID: id}
	p.Properties.SessionExpiryInterval = packets.Some[uint32](3600)
	return p
}

func (r *run) connectWith(p *packets.Connect, filters ...string) *client {
	c := &client{r: r, conn: r.dial()}
	r.Cleanup(c.close)
	c.in = bufio.NewReaderSize(c, 16<<10)
	p.ProtocolVersion = packets.V5
	p.Properties.ReceiveMaximum = packets.Some[uint16](1000)
	c.send(p)
	c.expect(packets.TypeConnAck, 1)
	for _, filter := range filters {
		c.send(subscription(0, filter, 1))
	}
	c.expect(packets.TypeSubAck, len(filters))
	return c
}

func (c *client) close() { _ = c.conn.Close() }

func subscription(i int, filter string, qos packets.QoS) packets.Packet {
	return &packets.Subscribe{
		PacketID: idOf(i), Subscriptions: []packets.Subscription{{TopicFilter: filter, QoS: qos}},
	}
}

func idOf(i int) uint16 { return uint16(i%60_000 + 1) }

func (c *client) check(err error) {
	if err != nil { // require would cost more than the packet
		c.r.Fatal(err)
	}
}

func (c *client) send(p packets.Packet) {
	var err error
	c.out, err = p.Append(c.out, packets.V5)
	c.check(err)
}

func (c *client) flush() {
	if len(c.out) > 0 {
		_, err := c.conn.Write(c.out)
		c.check(err)
		c.out = c.out[:0]
	}
}

func (c *client) Read(b []byte) (int, error) {
	c.flush()
	return c.conn.Read(b)
}

// next returns a packet that is valid until the next call.
func (c *client) next() packets.Packet {
	for need := 2; ; need++ {
		head, err := c.in.Peek(need)
		c.check(err)
		h, err := packets.ParseFixedHeader(head)
		if errors.Is(err, packets.ErrIncomplete) {
			continue
		}
		c.check(err)
		c.in = bufio.NewReaderSize(c.in, h.Size+h.Remaining) // the same one, if it is large enough
		whole, err := c.in.Peek(h.Size + h.Remaining)
		c.check(err)
		if c.packets[h.Type] == nil {
			c.packets[h.Type] = packets.New(h.Type)
		}
		c.check(c.packets[h.Type].Decode(h, whole[h.Size:], packets.V5))
		_, _ = c.in.Discard(len(whole)) // they are in the buffer
		return c.packets[h.Type]
	}
}

// expect reads until n packets of a type have come. It acknowledges messages, and fails for a
// refusal.
func (c *client) expect(wanted packets.Type, n int) {
	for n > 0 {
		p := c.next()
		var code packets.ReasonCode
		switch p := p.(type) {
		case *packets.Publish:
			if p.QoS == 1 {
				c.out = packets.AppendAck(c.out, packets.TypePubAck, packets.V5, p.PacketID, 0)
			}
		case *packets.PubRec:
			code = p.ReasonCode
			c.out = packets.AppendAck(c.out, packets.TypePubRel, packets.V5, p.PacketID, 0)
		case *packets.PubAck:
			code = p.ReasonCode
		case *packets.ConnAck:
			code = p.ReasonCode
		case *packets.SubAck:
			code = p.ReasonCodes[0]
		case *packets.Disconnect:
			code = p.ReasonCode
		}
		if code.IsError() {
			c.r.Fatalf("%+v", p)
		}
		if p.Type() == wanted {
			n--
		}
	}
	c.flush()
}

// exchange sends n packets, and waits for an answer to each. Each of the subscribers gets a message
// for each packet.
func (c *client) exchange(n int, packet func(i int) packets.Packet, answer packets.Type,
	subscribers ...*client,
) {
	for from := 0; from < n; from += window {
		count := min(window, n-from)
		for i := range count {
			c.send(packet(from + i))
		}
		c.expect(answer, count)
		for _, s := range subscribers {
			s.expect(packets.TypePublish, count)
		}
	}
}

var reading = []byte(`{"value": 21.5, "unit": "C", "battery": 87, "time": 1700000000}`)

// message returns a packet that is valid until the next call. So a client in the process of the
// broker leaves no garbage, which would count as the broker's cost.
func (c *client) message(i int, topic string) *packets.Publish {
	c.sending = packets.Publish{TopicName: topic, Payload: reading, QoS: 1, PacketID: idOf(i)}
	return &c.sending
}

// publish sends n messages, in turn to so many topics of a format.
func (c *client) publish(n int, format string, topics int, subscribers ...*client) {
	names := strings.Fields(lines(min(n, topics), format))
	c.exchange(n, func(i int) packets.Packet { return c.message(i, names[i%topics]) },
		packets.TypePubAck, subscribers...)
}

func (c *client) retain(n int, topic func(i int) string) {
	c.exchange(n, func(i int) packets.Packet {
		p := c.message(i, topic(i))
		p.Retain = true
		return p
	}, packets.TypePubAck)
}

func (c *client) subscribe(n int, format string) {
	c.exchange(n, func(i int) packets.Packet { return subscription(i, fmt.Sprintf(format, i), 1) },
		packets.TypeSubAck)
}
