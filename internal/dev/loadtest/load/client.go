//go:build linux

package load

import (
	"errors"
	"fmt"
	"io"
	"net/netip"

	"github.com/shoalmq/shoal/internal/dev/loadtest/evloop"
	"github.com/shoalmq/shoal/internal/testkit/wire"
)

type state uint8

const (
	idle state = iota
	dialling
	greeting // waits for the CONNACK
	ready
	gone
)

// A role is what a client does once it is connected.
type role interface {
	packet(header byte, body []byte) error
	flush() // after the last packet of a read
	drained()
}

// client is an MQTT connection. Roles embed it.
type client struct {
	conn       evloop.Conn
	r          *runner
	role       role
	tunnel     *tunnel      // nil for plain TCP
	large      *largePacket // nil unless one is arriving
	id         string
	addr       netip.AddrPort
	src        netip.Addr
	began      int64
	receiveMax uint16
	state      state
	leaving    bool
}

func (c *client) init(r *runner, role role, id string, addr netip.AddrPort) {
	c.conn.H = c
	c.r = r
	c.role = role
	c.id = id
	c.addr = addr
	c.src = source(r.cfg.FirstSource*perSource+r.clients, addr.Addr())
	r.clients++
	r.all = append(r.all, c)
}

func (c *client) dial() error {
	c.began = c.r.loop.Tick()
	c.state = dialling
	if err := c.r.loop.Dial(&c.conn, c.addr, c.src); err != nil {
		c.state = gone
		return err
	}
	return nil
}

func (c *client) Opened(*evloop.Conn) {
	c.state = greeting
	if websocket := c.r.cfg.websocket(); websocket || c.r.tls != nil {
		c.tunnel = &tunnel{c: c, websocket: websocket}
		c.tunnel.open()
		return
	}
	c.greet()
}

func (c *client) write(b []byte) {
	if c.tunnel != nil {
		c.tunnel.write(b)
	} else {
		c.r.loop.Write(&c.conn, b)
	}
}

// greet sends the CONNECT.
func (c *client) greet() {
	cfg := &c.r.cfg
	connect := wire.Connect{
		Version: cfg.Version, ClientID: c.id, KeepAlive: cfg.KeepAlive,
		Username: cfg.Username, Password: cfg.Password,
	}
	if cfg.Persistent {
		connect.KeepSession = true
		connect.SessionExpiry = 3600
	}
	if cfg.Will {
		connect.WillTopic = cfg.Topic + "/status/" + c.id
	}
	c.r.scratch = wire.AppendConnect(c.r.scratch[:0], &connect)
	c.write(c.r.scratch)
}

func (c *client) Data(_ *evloop.Conn, b []byte) (used int) {
	if c.tunnel == nil {
		return c.receive(b)
	}
	c.tunnel.receive(b)
	return len(b)
}

// receive handles the complete packets in b, and returns their size.
func (c *client) receive(b []byte) (used int) {
	if c.large != nil {
		used = c.continueLarge(b)
	}
	for c.conn.Open() && c.large == nil {
		header, body, n, err := wire.Next(b[used:])
		if err != nil {
			c.fail(err)
			return used
		}
		if n == 0 {
			c.large = beginLarge(b[used:])
			if c.large != nil {
				used = len(b)
			}
			break
		}
		used += n
		switch {
		case c.state != ready:
			err = c.connack(header, body)
		case header&wire.TypeMask == wire.DISCONNECT:
			err = errors.New("DISCONNECT from broker")
			if len(body) > 0 {
				err = fmt.Errorf("DISCONNECT from broker, reason 0x%02x", body[0])
			}
		case header == wire.PINGRESP:
			c.r.pongs++
		default:
			err = c.role.packet(header, body)
		}
		if err != nil {
			c.fail(err)
			return used
		}
	}
	if c.state == ready {
		c.role.flush()
	}
	return used
}

func (c *client) connack(header byte, body []byte) error {
	if header != wire.CONNACK {
		return fmt.Errorf("packet 0x%02x before CONNACK", header)
	}
	a, err := wire.ParseConnack(body, c.r.cfg.Version)
	if err != nil {
		return err
	}
	if a.Code != 0 {
		return fmt.Errorf("connection refused, code 0x%02x", a.Code)
	}
	if a.MaxQoS < c.r.cfg.QoS {
		return fmt.Errorf("broker allows at most QoS %d", a.MaxQoS)
	}
	c.receiveMax = a.ReceiveMax
	c.state = ready
	c.r.connected(c)
	return nil
}

func (c *client) Drained(*evloop.Conn) { c.role.drained() }

func (c *client) Closed(_ *evloop.Conn, err error) {
	was := c.state
	c.state = gone
	if c.tunnel != nil {
		c.tunnel.close()
	}
	if c.leaving {
		return
	}
	if err == nil || errors.Is(err, io.EOF) {
		err = errors.New("connection closed by broker")
	}
	c.r.lost(c, was, err)
}

// fail ends the connection because of what the broker sent.
func (c *client) fail(err error) {
	if c.state == gone {
		return
	}
	was := c.state
	c.leaving = true
	c.r.loop.Drop(&c.conn)
	c.r.lost(c, was, err)
}

// leave disconnects in the regular way.
func (c *client) leave() {
	if c.state == gone || c.state == idle {
		return
	}
	c.leaving = true
	if c.state == ready && !c.conn.Blocked() {
		c.write([]byte{wire.DISCONNECT, 0})
	}
	c.r.loop.Drop(&c.conn)
}

func (c *client) ping() {
	if c.state == ready {
		c.write([]byte{wire.PINGREQ, 0})
	}
}
