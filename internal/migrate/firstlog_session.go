package migrate

import (
	"bytes"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// storedSession is a persistent session.
type storedSession struct {
	expiry         uint32
	disconnectedAt int64             // Unix seconds; 0 while the client is connected
	subscriptions  map[string][]byte // by filter; level 1 has the same encoding
	entries        map[uint64]*session.Entry
	unsent         []uint64 // numbers of the entries that were queued, in order; some may be gone
	received       map[uint16]struct{}
	top            uint64 // the greatest number of an entry so far
	maybeSentUpTo  uint64 // a failed node may have sent the entries up to this number
	claimed        uint64 // epoch of the last claim; 0 once the client has disconnected
}

func newSession() *storedSession {
	return &storedSession{
		subscriptions: make(map[string][]byte), entries: make(map[uint64]*session.Entry),
		received: make(map[uint16]struct{}),
	}
}

// session returns the session of a client, which it creates if there is none.
func (s *FirstLog) session(id string) *storedSession {
	if s.sessions[id] == nil {
		s.sessions[id] = newSession()
	}
	return s.sessions[id]
}

func (k *storedSession) add(entries ...*session.Entry) {
	for _, e := range entries {
		k.entries[e.Seq] = e
		k.top = max(k.top, e.Seq)
		if e.State == session.Queued {
			k.unsent = append(k.unsent, e.Seq)
		}
	}
}

// The parts that the changes of one session can have.
const (
	hasForget = 1 << iota
	hasOver
	hasMeta
	hasSubscriptions
	hasEntries
	hasProgress
	hasReceived
)

// change reads the changes of one session, and applies them if the node is its owner.
func (s *FirstLog) change(node string, d *entryReader) {
	r := d.r
	id := r.String()
	epoch := r.Uint()
	has := r.Byte()
	c := s.clients[id]
	counts := c != nil && c.owner == node && epoch >= c.movedEpoch
	if counts && has&(hasForget|hasOver) != 0 {
		existed := s.sessions[id] != nil
		delete(s.sessions, id)
		if existed && has&hasOver == 0 {
			s.session(id)
		}
	}
	k := s.sessions[id]
	if counts && has&hasOver == 0 && has&hasMeta != 0 {
		k = s.session(id)
	}
	if !counts || k == nil {
		k = newSession() // the changes are read and discarded
	}
	if has&hasMeta != 0 {
		k.expiry = r.Uint32()
		k.disconnectedAt = int64(r.Uint())
		if k.disconnectedAt == 0 {
			k.claimed = max(k.claimed, epoch)
		} else if epoch >= k.claimed {
			k.claimed = 0
		}
	}
	if has&hasSubscriptions != 0 {
		k.readSubscriptions(r)
	}
	if has&hasEntries != 0 {
		k.add(d.entries()...)
	}
	if has&hasProgress != 0 {
		k.readProgress(r)
	}
	if has&hasReceived == 0 {
		return
	}
	for range r.Count() {
		packetID := uint16(r.Uint())
		delete(k.received, packetID)
		if r.Bool() {
			k.received[packetID] = struct{}{}
		}
		if counts {
			delete(s.retainedBy, exchange{publisher: id, packetID: packetID})
		}
	}
}

func (k *storedSession) readSubscriptions(r *codec.Reader) {
	for range r.Count() {
		filter := r.String()
		encoded := r.Bytes()
		delete(k.subscriptions, filter)
		if len(encoded) > 0 {
			k.subscriptions[filter] = bytes.Clone(encoded)
		}
	}
}

// readProgress reads which entries were sent, with which identifiers, released and ended.
func (k *storedSession) readProgress(r *codec.Reader) {
	for sent := r.Uint(); len(k.unsent) > 0 && k.unsent[0] <= sent; k.unsent = k.unsent[1:] {
		if e := k.entries[k.unsent[0]]; e != nil && e.State == session.Queued {
			e.State = session.Sent
			e.PacketID = session.IDOf(e.Seq)
		}
	}
	for range r.Count() {
		seq := r.Uint()
		packetID := uint16(r.Uint())
		if e := k.entries[seq]; e != nil {
			e.PacketID = packetID
		}
	}
	readNumbers(r, func(seq uint64) {
		if e := k.entries[seq]; e != nil {
			e.State = session.Released
		}
	})
	readNumbers(r, func(seq uint64) { delete(k.entries, seq) })
}

// readNumbers reads a list in which each number is stored as its difference to the one before.
func readNumbers(r *codec.Reader, each func(n uint64)) {
	var n uint64
	for range r.Count() {
		n += r.Uint()
		each(n)
	}
}

// entryReader reads the entries of one command or snapshot. A message that is in several entries
// is there once; the later entries have its position.
type entryReader struct {
	r        *codec.Reader
	messages []*session.Message
}

func (d *entryReader) entries() (list []*session.Entry) {
	for range d.r.Count() {
		list = append(list, d.entry())
	}
	return list
}

func (d *entryReader) entry() *session.Entry {
	const flagRetain, stateShift, flagPossiblyDelivered = 1 << 2, 4, 1 << 6
	r := d.r
	flags := r.Byte()
	e := &session.Entry{
		QoS: packets.QoS(flags & 3), State: session.State(flags >> stateShift & 3),
		Retain: flags&flagRetain != 0, PossiblyDelivered: flags&flagPossiblyDelivered != 0,
		Seq: r.Uint(), PacketID: uint16(r.Uint()), Share: r.String(),
	}
	for range r.Count() {
		e.SubIDs = append(e.SubIDs, r.Uint32())
	}
	switch at := r.Uint(); {
	case at == 0:
		e.Msg = readMessage(r)
		e.Msg.Origin = nil // its logical times mean nothing after the conversion
		d.messages = append(d.messages, e.Msg)
	case at <= uint64(len(d.messages)):
		e.Msg = d.messages[at-1]
	default:
		r.Fail()
	}
	return e
}

// readMessage reads a message into memory of its own. Level 1 has the same encoding.
func readMessage(r *codec.Reader) *session.Message {
	m := record.ReadMessage(r)
	m.Payload = bytes.Clone(m.Payload)
	return m
}
