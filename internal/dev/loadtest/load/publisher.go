//go:build linux

package load

import (
	"fmt"

	"github.com/shoalmq/shoal/internal/testkit/wire"
)

// publisher sends messages as far as its limit, window and schedule allow.
type publisher struct {
	client
	tmpl    wire.Template
	topic   func(b []byte, seq uint32) []byte // if set, a topic for each message
	retain  bool
	number  uint32
	limit   uint32 // messages to send in this phase
	due     uint32 // of these, already due under a fixed rate
	sent    uint32
	arrived uint64 // first deliveries of this publisher's messages
	reached int    // subscribers that a probe has reached
	window  int
	free    []uint16 // packet identifiers, a ring; those in flight are used last
	freeAt  int
	flying  int
	rec     []bool // QoS 2: PUBREC received, by identifier
	queued  bool
}

func (r *runner) newPublisher(number int, topic string) *publisher {
	p := &publisher{number: uint32(number)}
	p.init(r, p, fmt.Sprintf("%s-p%d", r.id, number), r.cfg.Pub[number%len(r.cfg.Pub)])
	p.tmpl = wire.NewTemplate(r.cfg.Version, topic, r.cfg.QoS, false, newPayload(r.cfg.Size))
	return p
}

// reset prepares for a new phase of n messages.
func (p *publisher) reset(n uint32) {
	p.limit = n
	p.due = 0
	p.sent = 0
	p.arrived = 0
	p.reached = 0
	if p.r.cfg.QoS > 0 && p.free == nil {
		// More identifiers than fit into the window, so that with the relay, which
		// passes them on, none is used again while a subscriber is busy with it.
		p.window = min(p.r.cfg.Window, int(p.receiveMax))
		n := min(max(1024, 4*p.window), 65535)
		if p.r.cfg.QoS == 2 {
			n = 65535
		}
		p.free = make([]uint16, n)
		for i := range p.free {
			p.free[i] = uint16(i + 1)
		}
		p.rec = make([]bool, n+1)
	}
}

// room returns how many messages may be sent now.
func (p *publisher) room() int {
	r := p.r
	if p.state != ready || p.conn.Blocked() {
		return 0
	}
	n := int(p.limit - p.sent)
	if r.scheduled {
		n = int(p.due - p.sent)
	}
	if r.cfg.QoS > 0 {
		n = min(n, p.window-p.flying)
	}
	if e := r.cfg.E2E; e > 0 && r.fan > 0 {
		n = min(n, e-int(uint64(p.sent)-p.arrived/uint64(r.fan)))
	}
	return n
}

// pump sends one batch. It reports whether more could be sent at once.
func (p *publisher) pump() bool {
	r := p.r
	room := p.room()
	n := min(room, r.cfg.Batch, max(1, 64<<10/len(p.tmpl.Bytes)))
	if n <= 0 {
		return false
	}
	now := r.loop.Tick()
	b := r.scratch[:0]
	for range n {
		ts := now
		if r.scheduled {
			ts = r.intended(p, p.sent)
		}
		at := len(b)
		payload := at + p.tmpl.Payload
		if p.topic == nil {
			b = append(b, p.tmpl.Bytes...)
		} else {
			r.topicBuf = p.topic(r.topicBuf[:0], p.sent)
			b = appendMessage(b, r.cfg.Version, r.topicBuf, r.cfg.QoS, p.retain,
				p.tmpl.Bytes[p.tmpl.Payload:])
			payload = len(b) - r.cfg.Size
		}
		if r.cfg.QoS > 0 {
			pid := p.free[p.freeAt]
			p.freeAt++
			if p.freeAt == len(p.free) {
				p.freeAt = 0
			}
			p.flying++
			i := payload - 2
			if r.cfg.Version == wire.V5 {
				i--
			}
			b[i], b[i+1] = byte(pid>>8), byte(pid)
		}
		putHeader(b[payload:], r.phase, p.number, p.sent, ts)
		p.sent++
	}
	r.scratch = b
	r.sent += uint64(n)
	if r.firstSend == 0 {
		r.firstSend = now
	}
	r.lastSend = now
	p.write(b)
	return room > n && !p.conn.Blocked()
}

// appendMessage is wire.AppendPublish for a topic in a byte slice.
func appendMessage(
	b []byte,
	version byte,
	topic []byte,
	qos byte,
	retain bool,
	payload []byte,
) []byte {
	n := 2 + len(topic) + len(payload)
	h := byte(wire.PUBLISH) | qos<<1
	if retain {
		h |= 1
	}
	if qos > 0 {
		n += 2
	}
	if version == wire.V5 {
		n++
	}
	b = append(b, h)
	b = wire.AppendVarint(b, n)
	b = append(b, byte(len(topic)>>8), byte(len(topic)))
	b = append(b, topic...)
	if qos > 0 {
		b = append(b, 0, 0)
	}
	if version == wire.V5 {
		b = append(b, 0)
	}
	return append(b, payload...)
}

func (p *publisher) packet(header byte, body []byte) error {
	a, err := wire.ParseAck(body)
	if err != nil {
		return err
	}
	if a.Reason >= 0x80 {
		p.r.refused++
	}
	if int(a.PID) >= len(p.rec) || a.PID == 0 {
		return fmt.Errorf("acknowledgement 0x%02x of unknown packet %d", header, a.PID)
	}
	switch header & wire.TypeMask {
	case wire.PUBACK:
		p.release(a.PID)
	case wire.PUBREC:
		if a.Reason >= 0x80 {
			p.release(a.PID)
			return nil
		}
		p.rec[a.PID] = true
		p.r.acks = wire.AppendAck(p.r.acks, wire.PUBREL, a.PID)
	case wire.PUBCOMP:
		if !p.rec[a.PID] {
			return fmt.Errorf("PUBCOMP without PUBREC for packet %d", a.PID)
		}
		p.rec[a.PID] = false
		p.release(a.PID)
	default:
		return fmt.Errorf("unexpected packet 0x%02x", header)
	}
	return nil
}

func (p *publisher) release(pid uint16) {
	if p.flying == 0 {
		p.r.strayAcks++
		return
	}
	i := p.freeAt - p.flying
	if i < 0 {
		i += len(p.free)
	}
	p.free[i] = pid
	p.flying--
	p.r.acked++
	p.r.lastAck = p.r.loop.Now
}

func (p *publisher) flush() {
	if len(p.r.acks) > 0 {
		p.write(p.r.acks)
		p.r.acks = p.r.acks[:0]
	}
	p.wake()
}

func (p *publisher) drained() { p.wake() }

// wake queues the publisher for pumping if it can send.
func (p *publisher) wake() {
	if !p.queued && p.room() > 0 {
		p.queued = true
		p.r.eager = append(p.r.eager, p)
	}
}

// done reports whether the publisher has sent everything and been told so.
func (p *publisher) done() bool {
	return p.state == gone || p.sent >= p.limit && p.flying == 0 && !p.conn.Blocked()
}
