//go:build linux

package load

import (
	"fmt"

	"github.com/shoalmq/shoal/internal/testkit/wire"
)

// subscriber subscribes, acknowledges what it receives and checks it.
type subscriber struct {
	client
	first    uint32    // number of the first publisher that it hears
	tracks   []tracker // by publisher, from first
	pending  []uint64  // QoS 2: packet identifiers between PUBREC and PUBREL, a bitmap
	filters  func(i int) string
	total    int // filters to subscribe to
	asked    int
	answered int
	askedAt  []int64 // when, by packet identifier modulo the window
	nextPID  uint16
	firstAt  int64 // arrival of the first and the last message of this phase
	lastAt   int64
	got      uint64
}

func (r *runner) newSubscriber(number, first, publishers int, filters ...string) *subscriber {
	s := &subscriber{first: uint32(first), total: len(filters)}
	if publishers > 0 {
		s.tracks = make([]tracker, publishers)
	}
	s.filters = func(i int) string { return filters[i] }
	s.init(r, s, fmt.Sprintf("%s-s%d", r.id, number), r.cfg.Sub[number%len(r.cfg.Sub)])
	return s
}

func (s *subscriber) reset() {
	for i := range s.tracks {
		s.tracks[i].reset()
	}
	s.firstAt = 0
	s.lastAt = 0
	s.got = 0
}

// subscribe sends SUBSCRIBE packets as far as the window allows.
func (s *subscriber) subscribe() {
	r := s.r
	if s.askedAt == nil {
		s.askedAt = make([]int64, max(1, min(r.cfg.Window, 1024)))
	}
	if s.state != ready {
		return
	}
	b := r.scratch[:0]
	for s.asked < s.total && s.outstanding() < len(s.askedAt) {
		n := min(max(1, r.cfg.PerPacket), s.total-s.asked)
		r.filterBuf = r.filterBuf[:0]
		for i := range n {
			r.filterBuf = append(r.filterBuf, s.filters(s.asked+i))
		}
		s.nextPID++
		if s.nextPID == 0 {
			s.nextPID = 1
		}
		s.askedAt[int(s.nextPID)%len(s.askedAt)] = r.loop.Now
		b = wire.AppendSubscribe(b, r.cfg.Version, s.nextPID, r.cfg.QoS, r.filterBuf...)
		s.asked += n
	}
	r.scratch = b
	if len(b) > 0 {
		s.write(b)
	}
}

// outstanding returns the number of SUBSCRIBEs in flight.
func (s *subscriber) outstanding() int {
	per := max(1, s.r.cfg.PerPacket)
	return (s.asked - s.answered + per - 1) / per
}

func (s *subscriber) packet(header byte, body []byte) error {
	switch header & wire.TypeMask {
	case wire.PUBLISH:
		return s.publish(header, body)
	case wire.PUBREL:
		a, err := wire.ParseAck(body)
		if err != nil {
			return err
		}
		if s.pending != nil {
			s.pending[a.PID>>6] &^= 1 << (a.PID & 63)
		}
		s.r.acks = wire.AppendAck(s.r.acks, wire.PUBCOMP, a.PID)
	case wire.SUBACK:
		pid, codes, err := wire.ParseSuback(body, s.r.cfg.Version)
		if err != nil {
			return err
		}
		s.answered += len(codes)
		s.r.subacked(s, pid, codes)
		if s.r.absent {
			s.r.greeting--
			s.leave()
		}
		s.subscribe()
	default:
		return fmt.Errorf("unexpected packet 0x%02x", header)
	}
	return nil
}

func (s *subscriber) publish(head byte, body []byte) error {
	r := s.r
	m := &r.message
	if err := wire.ParsePublish(head, body, r.cfg.Version, m); err != nil {
		return err
	}
	switch wire.QoS(head) {
	case 1:
		r.acks = wire.AppendAck(r.acks, wire.PUBACK, m.PID)
	case 2:
		r.acks = wire.AppendAck(r.acks, wire.PUBREC, m.PID)
		if s.pending == nil {
			s.pending = make([]uint64, 1<<16/64)
		}
		w := &s.pending[m.PID>>6]
		bit := uint64(1) << (m.PID & 63)
		if *w&bit != 0 {
			r.resent++ // a retransmission that the protocol hides from the application
			return nil
		}
		*w |= bit
	}
	if !intact(m.Payload, r.cfg.Size) {
		r.corrupt++
		return nil
	}
	phase, number, seq, ts := header(m.Payload)
	if phase != r.phase {
		r.stale++
		return nil
	}
	if wire.QoS(head) != r.cfg.QoS {
		r.corrupt++
	}
	// With a shared subscription, or messages spread over subscribers, one
	// tracker per publisher counts; order is only promised per subscriber.
	tracks := s.tracks
	i := number - s.first
	if r.shared != nil {
		tracks = r.shared
	}
	if int(i) >= len(tracks) {
		r.unexpected++
		return nil
	}
	t := &tracks[i]
	fresh := t.next == 0
	dup, late := t.add(seq)
	if dup {
		r.dup++
		return nil
	}
	if r.shared != nil && s.tracks != nil {
		_, late = s.tracks[i].add(seq)
	}
	if late && !r.unordered {
		r.misordered++
	}
	p := r.publishers[number]
	if fresh {
		p.reached++
		r.reached++
	}
	p.arrived++
	if r.cfg.E2E > 0 {
		p.wake()
	}
	r.delivered++
	now := r.loop.Now
	if r.firstDelivery == 0 {
		r.firstDelivery = now
	}
	s.got++
	if s.got == 1 {
		s.firstAt = now
	}
	r.lastDelivery = now
	s.lastAt = now
	r.latency.Record(now - ts)
	return nil
}

func (s *subscriber) flush() {
	if len(s.r.acks) > 0 {
		s.write(s.r.acks)
		s.r.acks = s.r.acks[:0]
	}
}

func (s *subscriber) drained() { s.subscribe() }
