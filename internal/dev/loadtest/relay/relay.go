//go:build linux

// Package relay shows what the machine allows: it answers the
// MQTT handshake and then only copies PUBLISH packets, byte for byte, to the
// sockets subscribed to their topic. It keeps no QoS state, validates nothing
// and stores nothing. A PUBLISH is acknowledged
// to its sender at once, and a PUBREC is answered with a PUBREL.
//
// Wildcards are resolved on the first message of each topic and then cached, so
// what is measured is an exact lookup. All clients must use one MQTT version and
// one QoS, and shared subscriptions are not understood.
package relay

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/dev/loadtest/evloop"
	"github.com/shoalmq/shoal/internal/testkit/wire"
)

// routes finds the subscribers of a topic.
type routes[T comparable] struct {
	exact     map[string][]T
	wildcards []subscription[T]
	cache     map[string]*[]T // what find has found, where there are wildcards
}

type subscription[T comparable] struct {
	filter string
	to     T
}

func (r *routes[T]) subscribe(filter string, to T) {
	r.cache = nil
	if strings.ContainsAny(filter, "+#") {
		r.wildcards = append(r.wildcards, subscription[T]{filter, to})
		return
	}
	if r.exact == nil {
		r.exact = map[string][]T{}
	}
	r.exact[filter] = append(r.exact[filter], to)
}

// remove forgets the subscriptions of to, whose filters are given.
func (r *routes[T]) remove(to T, filters []string) {
	if len(filters) == 0 {
		return
	}
	r.cache = nil
	for _, f := range filters {
		if l := slices.DeleteFunc(r.exact[f], func(t T) bool { return t == to }); len(l) > 0 {
			r.exact[f] = l
		} else {
			delete(r.exact, f)
		}
	}
	r.wildcards = slices.DeleteFunc(r.wildcards, func(s subscription[T]) bool { return s.to == to })
}

func (r *routes[T]) find(topic []byte) []T {
	if len(r.wildcards) == 0 {
		return r.exact[string(topic)]
	}
	if to := r.cache[string(topic)]; to != nil {
		return *to
	}
	to := slices.Clone(r.exact[string(topic)])
	for _, s := range r.wildcards {
		if match(s.filter, string(topic)) {
			to = append(to, s.to)
		}
	}
	if r.cache == nil {
		r.cache = map[string]*[]T{}
	}
	r.cache[string(topic)] = &to
	return to
}

// match reports whether an MQTT topic filter matches a topic.
func match(filter, topic string) bool {
	for {
		f, frest, fmore := strings.Cut(filter, "/")
		if f == "#" {
			return true
		}
		t, trest, tmore := strings.Cut(topic, "/")
		if f != "+" && f != t {
			return false
		}
		if !fmore || !tmore {
			return fmore == tmore || fmore && frest == "#"
		}
		filter, topic = frest, trest
	}
}

// session is what the relay knows of a client.
type session struct {
	version byte
	filters []string
}

// reply appends the answer to any packet but PUBLISH. subscribe is called for
// each filter; bye reports that the client is leaving.
func (s *session) reply(
	out []byte,
	header byte,
	body []byte,
	subscribe func(filter string),
) (_ []byte, bye bool, err error) {
	switch header & wire.TypeMask {
	case wire.CONNECT:
		s.version, err = wire.ParseConnect(body)
		if err != nil {
			return out, true, err
		}
		out = wire.AppendConnack(out, s.version)
	case wire.SUBSCRIBE:
		var codes []byte
		pid, err := wire.ParseSubscribe(body, s.version, func(f []byte, options byte) {
			filter := string(f)
			s.filters = append(s.filters, filter)
			subscribe(filter)
			codes = append(codes, options&3)
		})
		if err != nil {
			return out, true, err
		}
		out = wire.AppendSuback(out, s.version, pid, codes)
	case wire.PUBREC, wire.PUBREL:
		a, err := wire.ParseAck(body)
		if err != nil {
			return out, true, err
		}
		answer := byte(wire.PUBREL)
		if header&wire.TypeMask == wire.PUBREL {
			answer = wire.PUBCOMP
		}
		out = wire.AppendAck(out, answer, a.PID)
	case wire.PINGREQ:
		out = append(out, wire.PINGRESP, 0)
	case wire.DISCONNECT:
		return out, true, nil
	}
	return out, false, nil
}

// acknowledge appends what a PUBLISH's sender is owed.
func acknowledge(out []byte, header byte, pid uint16) []byte {
	switch wire.QoS(header) {
	case 1:
		return wire.AppendAck(out, wire.PUBACK, pid)
	case 2:
		return wire.AppendAck(out, wire.PUBREC, pid)
	}
	return out
}

const highWater = 256 << 10 // pending bytes at which a destination holds its sources up

type server struct {
	loop   *evloop.Loop
	routes routes[*client]
	dirty  []*client
	resume []*client
	gone   []*client
}

type client struct {
	conn    evloop.Conn
	srv     *server
	session session
	batch   []byte
	dirty   bool
	waiting []*client // sources held up by this destination
	heldBy  int       // destinations that hold this source up
}

// Run serves addr until ctx ends, on one thread, with one write for each destination and round. It
// calls listening once clients can connect.
func Run(ctx context.Context, addr netip.AddrPort, listening func()) error {
	loop, err := evloop.New()
	if err != nil {
		return err
	}
	defer loop.Close()
	s := &server{loop: loop}
	newConn := func() *evloop.Conn {
		c := &client{srv: s}
		c.conn.H = c
		return &c.conn
	}
	if err := loop.Listen(addr, newConn); err != nil {
		return err
	}
	listening()
	for ctx.Err() == nil {
		if err := loop.Wait(100 * time.Millisecond); err != nil {
			return err
		}
		for {
			s.flush()
			for _, c := range s.gone {
				s.routes.remove(c, c.session.filters)
			}
			s.gone = s.gone[:0]
			if len(s.resume) == 0 {
				break
			}
			list := s.resume
			s.resume = nil
			for _, c := range list {
				if c.heldBy == 0 {
					loop.Resume(&c.conn)
				}
			}
		}
	}
	return nil
}

func (s *server) flush() {
	for _, c := range s.dirty {
		c.dirty = false
		s.loop.Write(&c.conn, c.batch)
		c.batch = c.batch[:0]
		if cap(c.batch) > highWater {
			c.batch = nil
		}
	}
	s.dirty = s.dirty[:0]
}

func (c *client) mark() {
	if !c.dirty {
		c.dirty = true
		c.srv.dirty = append(c.srv.dirty, c)
	}
}

func (c *client) Opened(*evloop.Conn) {}

func (c *client) Data(_ *evloop.Conn, b []byte) (used int) {
	var p wire.Publish
	s := c.srv
	for {
		header, body, n, err := wire.Next(b[used:])
		if err != nil {
			s.loop.Drop(&c.conn)
			return used
		}
		if n == 0 {
			return used
		}
		packet := b[used : used+n]
		used += n
		if header&wire.TypeMask == wire.PUBLISH {
			if wire.ParsePublish(header, body, c.session.version, &p) != nil {
				s.loop.Drop(&c.conn)
				return used
			}
			for _, to := range s.routes.find(p.Topic) {
				to.batch = append(to.batch, packet...)
				to.mark()
				if len(to.batch) > highWater/4 {
					s.loop.Write(&to.conn, to.batch)
					to.batch = to.batch[:0]
				}
				if to.conn.Pending() > highWater {
					to.waiting = append(to.waiting, c)
					c.heldBy++
				}
			}
			if wire.QoS(header) > 0 {
				c.batch = acknowledge(c.batch, header, p.PID)
				c.mark()
			}
			if c.heldBy > 0 {
				s.loop.Pause(&c.conn)
				return used
			}
			continue
		}
		before := len(c.batch)
		var bye bool
		c.batch, bye, _ = c.session.reply(c.batch, header, body,
			func(f string) { s.routes.subscribe(f, c) })
		if bye {
			s.loop.Drop(&c.conn)
			return used
		}
		if len(c.batch) > before {
			c.mark()
		}
	}
}

func (c *client) Drained(*evloop.Conn) { c.release() }

func (c *client) Closed(*evloop.Conn, error) {
	c.srv.gone = append(c.srv.gone, c) // routes may be in use just now
	c.release()
}

func (c *client) release() {
	for _, src := range c.waiting {
		src.heldBy--
		if src.heldBy == 0 {
			c.srv.resume = append(c.srv.resume, src)
		}
	}
	c.waiting = c.waiting[:0]
}
