package engine

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Records of sessions and retained messages in a Storage:
//
//	Space "sessions"          key ClientID           → Session Expiry Interval, time of disconnection
//	Space "session/ClientID"  key "q" + number       → an entry of the queue
//	                          key "p" + number       → its packet identifier and state, once it was sent
//	                          key "r" + identifier   → a QoS 2 message received and not released
//	                          key "s" + filter       → a subscription
//	Space "retained"          key TopicName          → the message
//	Space "wills"             see willstore.go

func sessionSpace(id string) string { return sessionPrefix + id }

func numberKey(kind byte, n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{kind}, n) }

func receivedKey(id uint16) []byte { return binary.BigEndian.AppendUint16([]byte{'r'}, id) }

func entryOp(client string, e *core.Entry) Op {
	return Op{
		Space: sessionSpace(client), Key: numberKey('q', e.Seq),
		Value: record.AppendEntry(record.New(), e),
	}
}

func stateOp(client string, e *core.Entry) Op {
	v := codec.AppendUint(record.New(), uint64(e.PacketID))
	return Op{
		Space: sessionSpace(client), Key: numberKey('p', e.Seq),
		Value: append(v, byte(e.State)),
	}
}

func endOps(client string, e *core.Entry) []Op {
	ops := []Op{{Space: sessionSpace(client), Key: numberKey('q', e.Seq)}}
	if e.PacketID != 0 {
		ops = append(ops, Op{Space: sessionSpace(client), Key: numberKey('p', e.Seq)})
	}
	return ops
}

func receivedOp(client string, packetID uint16, taken bool) Op {
	op := Op{Space: sessionSpace(client), Key: receivedKey(packetID)}
	if taken {
		op.Value = []byte{}
	}
	return op
}

// wholeOps returns the Ops that write the subscriptions, messages and received identifiers into
// an empty Space. The caller holds s.mu.
func (s *session) wholeOps() (ops []Op) {
	for _, sub := range s.subs {
		ops = append(ops, subscriptionOp(s.clientID, sub))
	}
	s.queue.Kept(func(e *core.Entry) {
		if !s.stores(e) {
			return
		}
		ops = append(ops, entryOp(s.clientID, e))
		if e.PacketID != 0 {
			ops = append(ops, stateOp(s.clientID, e))
		}
	})
	if s.expiry > 0 {
		for _, id := range s.queue.Unreleased() {
			ops = append(ops, receivedOp(s.clientID, id, true))
		}
	}
	return ops
}

// appendMeta appends the Session Expiry Interval and disconnectedUnix. The caller holds s.mu.
func appendMeta(b []byte, s *session) []byte {
	return codec.AppendUint(codec.AppendUint(b, uint64(s.expiry)), uint64(s.disconnectedUnix()))
}

// A session is durable if the journal stores at least a part of it. That is so if it outlives its
// connection, or has outlived an earlier one. It is also so if it is a member of a shared group:
// then its messages of the group are stored until the client has acknowledged them, so that another
// member gets them if this node is lost (guarantee 7). If the session ends with its connection,
// nothing else of it is stored.

func unsubscribedOp(client, filter string) Op {
	return Op{Space: sessionSpace(client), Key: append([]byte{'s'}, filter...)}
}

func subscriptionOp(client string, sub *subscription) Op {
	return Op{
		Space: sessionSpace(client), Key: append([]byte{'s'}, sub.filter...),
		Value: appendSubscription(record.New(), sub),
	}
}

const (
	subNoLocal = 1 << (2 + iota) // the lower two bits are the QoS
	subRetainAsPublished
	subHandlingShift = 4
	subHasWatermarks = 1 << 6
)

func appendSubscription(b []byte, sub *subscription) []byte {
	flags := byte(sub.qos) | sub.retainHandling<<subHandlingShift
	if sub.noLocal {
		flags |= subNoLocal
	}
	if sub.retainAsPublished {
		flags |= subRetainAsPublished
	}
	if sub.watermarks != nil {
		flags |= subHasWatermarks
	}
	b = append(b, flags)
	b = codec.AppendString(b, sub.filter)
	b = codec.AppendUint(b, uint64(len(sub.ids)))
	for _, id := range sub.ids {
		b = codec.AppendUint(b, uint64(id))
	}
	if sub.watermarks != nil {
		b = sub.watermarks.appendTo(b)
	}
	return b
}

// readSubscription reads what appendSubscription wrote. It returns nil without an error for a
// subscription that this broker does not allow.
func (b *Broker) readSubscription(r *codec.Reader) (*subscription, error) {
	flags := r.Byte()
	p := packets.Subscription{
		QoS: packets.QoS(flags & 3), NoLocal: flags&subNoLocal != 0,
		RetainAsPublished: flags&subRetainAsPublished != 0,
		RetainHandling:    flags >> subHandlingShift & 3, TopicFilter: r.String(),
	}
	var ids []uint32
	for range r.Count() {
		ids = append(ids, r.Uint32())
	}
	var earlier *watermarks
	if flags&subHasWatermarks != 0 {
		earlier = readWatermarks(r)
	}
	if r.Err() != nil {
		return nil, r.Err()
	}
	sub, err := b.parseSubscription(&p, ids)
	if err != nil {
		// The broker's Capabilities have been reduced since the client subscribed.
		b.log.Warn("a stored subscription is no longer valid and is removed",
			"topic", p.TopicFilter, "error", err)
		return nil, nil
	}
	sub.watermarks = earlier
	return sub, nil
}

// queueReader reads the records of one session in a Storage, in the order of their keys.
type queueReader struct {
	sent map[uint64]core.Entry // the records "p", which come before the records "q"
	// entry and received get the messages in their order, and the packet identifiers of the
	// client's QoS 2 messages. other gets all other records.
	entry    func(e core.Entry)
	received func(packetID uint16)
	other    func(key, value []byte, r *codec.Reader) error
}

// read reads one record. It ignores one that is damaged, and returns the error.
func (q *queueReader) read(key, value []byte) error {
	switch {
	case len(key) == 0:
		return codec.ErrMalformed
	case len(key) == 3 && key[0] == 'r':
		q.received(binary.BigEndian.Uint16(key[1:]))
		return nil
	}
	r, err := record.Open(append([]byte(nil), value...)) // the entries refer to the copy
	if err != nil {
		return err
	}
	switch {
	case key[0] == 'p' && len(key) == 9:
		sent := core.Entry{PacketID: uint16(r.Uint()), State: core.State(r.Byte())}
		if r.Err() == nil {
			if q.sent == nil {
				q.sent = make(map[uint64]core.Entry)
			}
			q.sent[binary.BigEndian.Uint64(key[1:])] = sent
		}
	case key[0] == 'q' && len(key) == 9:
		if e := record.ReadEntry(r); r.Err() == nil {
			if sent, ok := q.sent[e.Seq]; ok {
				e.PacketID, e.State = sent.PacketID, sent.State
			}
			q.entry(e)
		}
	default:
		if err := q.other(key, value, r); err != nil {
			return err
		}
	}
	return r.Err()
}

func errUnknownKey(key []byte) error { return fmt.Errorf("%w: key %q", codec.ErrMalformed, key) }

var metaKey = []byte{'m'}

// metaOp returns the Op that stores the record "m". The caller holds s.mu.
func (s *session) metaOp() Op {
	return Op{
		Space: sessionSpace(s.clientID), Key: metaKey,
		Value: codec.AppendUint(s.creator.Append(appendMeta(record.New(), s)), s.epoch),
	}
}

// sessionLoader reads the records of a session.
type sessionLoader struct {
	session fsm.Session
	found   bool // the Space has the record "m"
	records queueReader
}

func newSessionLoader() *sessionLoader {
	l := new(sessionLoader)
	l.records = queueReader{
		entry:    l.session.Add,
		received: func(packetID uint16) { l.session.SetReceived(packetID, true) },
		other:    l.readOther,
	}
	return l
}

func (l *sessionLoader) read(key, value []byte) error {
	if bytes.Equal(key, metaKey) {
		l.found, l.session.Expiry = true, neverExpires // unless the record can be read
	}
	return l.records.read(key, value)
}

func (l *sessionLoader) readOther(key, value []byte, r *codec.Reader) error {
	switch {
	case bytes.Equal(key, metaKey):
		expiry, away := r.Uint32(), int64(r.Uint())
		if r.Err() != nil {
			return r.Err()
		}
		l.session.Expiry, l.session.Away = expiry, away
		l.session.Creator = fsm.ReadLastCreator(r)
		if r.More() { // the first format has no epoch
			l.session.Epoch = r.Uint()
		}
	case key[0] == 's':
		l.session.SetSubscription(string(key[1:]), value[1:]) // without the version
	default:
		return errUnknownKey(key)
	}
	return nil
}
