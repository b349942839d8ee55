package engine

import (
	"bytes"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/broadcast"
	"github.com/shoalmq/shoal/internal/state/cursor"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/spool"
	"github.com/shoalmq/shoal/packets"
)

// Records of sessions and retained messages in a Storage:
//
//	Space "sessions"          key ClientID           → Session Expiry Interval, time of disconnection
//	Space "session/ClientID"  key "q" + number       → an entry of the queue
//	                          key "p" + number       → its packet identifier and state, once it was sent
//	                          key "r" + identifier   → a QoS 2 message received and not released
//	                          key "s" + filter       → a subscription
//	                          key "d"                → see spool.InDoubtKey
//	                          key "n"                → see spool.SummaryKey
//	                          key "l"                → see positionKey
//	Space "broadcasts"        key number             → a broadcast; see package broadcast
//	Space "bodies"            see package spool
//	Space "retained"          key TopicName          → the message
//	Space "wills"             see will_store.go

// SessionSpace returns the name of the Space that has the records of a session.
func SessionSpace(id string) string { return kv.SessionPrefix + id }

// EntryOp returns the Op that stores an entry of a client's queue.
func EntryOp(client string, e *core.Entry) kv.Op {
	return kv.Op{
		Space: SessionSpace(client), Key: spool.EntryKey(e.Seq),
		Value: record.AppendEntry(record.NewFor(e.Msg), e),
	}
}

// StateOp returns the Op that stores the packet identifier and the state of an entry.
func StateOp(client string, e *core.Entry) kv.Op { return spool.StateOp(SessionSpace(client), e) }

// EndOps returns the Ops that delete an entry.
func EndOps(client string, e *core.Entry) []kv.Op {
	return spool.AppendEndOps(make([]kv.Op, 0, 2), SessionSpace(client), e)
}

// ReceivedOp returns the Op that stores the packet identifier of a QoS 2 message from the client,
// or deletes it unless taken is set.
func ReceivedOp(client string, packetID uint16, taken bool) kv.Op {
	return spool.ReceivedOp(SessionSpace(client), packetID, taken)
}

// wholeOps returns the Ops that write the subscriptions, messages and received identifiers into
// an empty Space. The caller holds s.mu.
func (s *Session) wholeOps() []kv.Op {
	return s.wholeOpsWith(func(e *core.Entry) kv.Op { return EntryOp(s.clientID, e) })
}

// wholeOpsWith is wholeOps with another record for the entries.
func (s *Session) wholeOpsWith(entryOp func(*core.Entry) kv.Op) (ops []kv.Op) {
	for sub := range s.subs.All() {
		ops = append(ops, SubscriptionOp(s.clientID, sub))
	}
	s.queue.EachStored(func(e *core.Entry) {
		if !s.stores(e) {
			return
		}
		ops = append(ops, entryOp(e))
		if e.PacketID != 0 {
			ops = append(ops, StateOp(s.clientID, e))
		}
	})
	if s.expiry > 0 {
		for _, id := range s.queue.Unreleased() {
			ops = append(ops, ReceivedOp(s.clientID, id, true))
		}
	}
	return ops
}

// appendMeta appends the Session Expiry Interval and disconnectedUnix. The caller holds s.mu.
func appendMeta(b []byte, s *Session) []byte {
	return codec.AppendUint(codec.AppendUint(b, uint64(s.expiry)), uint64(s.disconnectedUnix()))
}

// UnsubscribedOp returns the Op that deletes a subscription.
func UnsubscribedOp(client, filter string) kv.Op {
	return kv.Op{Space: SessionSpace(client), Key: append([]byte{'s'}, filter...)}
}

// SubscriptionOp returns the Op that stores a subscription.
func SubscriptionOp(client string, sub *Subscription) kv.Op {
	return kv.Op{
		Space: SessionSpace(client), Key: append([]byte{'s'}, sub.filter...),
		Value: AppendSubscription(record.New(), sub),
	}
}

const (
	subNoLocal = 1 << (2 + iota) // the lower two bits are the QoS
	subRetainAsPublished
	subHandlingShift = 4
	// subHasCursor takes the place of the Retain Handling, which never has both bits. That then
	// precedes the cursor, at the end of the fields.
	subHasCursor       = 3 << subHandlingShift
	subHasWatermarks   = 1 << 6
	subRetainedPending = 1 << 7
)

// AppendSubscription appends the record of a subscription. That of a suspended one has one more
// byte. The caller holds the lock of its session, if it has one.
func AppendSubscription(b []byte, sub *Subscription) []byte {
	b = appendSubscriptionFields(b, sub)
	if sub.s != nil && sub.s.restrictions.Suspends(sub.filter) {
		b = codec.AppendBool(b, true)
	}
	return b
}

// readSuspension reads the rest of a record after readSubscription.
func (b *Broker) readSuspension(r *codec.Reader) decision {
	return decision{Restriction: b.storedRestriction(r.More() && r.Bool())}
}

func appendSubscriptionFields(b []byte, sub *Subscription) []byte {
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
	if sub.retainedPending {
		flags |= subRetainedPending
	}
	hasCursor := sub.cursor() != nil
	if hasCursor {
		flags |= subHasCursor
	}
	b = append(b, flags)
	b = codec.AppendString(b, sub.filter)
	b = codec.AppendUint(b, uint64(len(sub.ids())))
	for _, id := range sub.ids() {
		b = codec.AppendUint(b, uint64(id))
	}
	if sub.watermarks != nil {
		b = sub.watermarks.AppendTo(b)
	}
	if hasCursor {
		b = sub.cursor().Append(append(b, sub.retainHandling))
	}
	return b
}

// readSubscription reads what appendSubscriptionFields wrote. It returns nil without an error for
// a subscription that this broker does not allow.
func (b *Broker) readSubscription(clientID string, r *codec.Reader) (*Subscription, error) {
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
	var watermarks *dedup.Watermarks
	if flags&subHasWatermarks != 0 {
		watermarks = dedup.ReadWatermarks(r)
	}
	var position *cursor.Cursor
	if flags&subHasCursor == subHasCursor {
		p.RetainHandling = r.Byte()
		position = cursor.Read(r)
	}
	if r.Err() != nil {
		return nil, r.Err()
	}
	sub, err := b.parseSubscription(clientID, &p, ids)
	if err != nil {
		// The broker's Capabilities have been reduced since the client subscribed.
		b.log.Warn("a stored subscription is no longer valid and is removed",
			"topic", p.TopicFilter, "error", err)
		return nil, nil
	}
	if watermarks != nil && b.cluster != nil {
		watermarks = b.cluster.handledBatches.Share(watermarks)
	}
	sub.watermarks = watermarks
	sub.setCursor(position)
	sub.retainedPending = flags&subRetainedPending != 0
	return sub, nil
}

func errUnknownKey(key []byte) error { return fmt.Errorf("%w: key %q", codec.ErrMalformed, key) }

var metaKey = []byte{'m'}

// positionKey is the key of Session.LastBroadcast. A session without that record is from before
// format level 9, and has the position broadcast.First.
var positionKey = []byte{'l'}

// positionOp returns the Op that stores that record. The caller holds s.mu.
func (s *Session) positionOp(space string) kv.Op {
	value := codec.AppendUint(record.Append(make([]byte, 0, 8)), s.LastBroadcast())
	return kv.Op{Space: space, Key: positionKey, Value: value}
}

// MetaOp returns the Op that stores the record "m". The caller holds s.mu.
func (s *Session) MetaOp() kv.Op {
	return kv.Op{
		Space: SessionSpace(s.clientID), Key: metaKey,
		Value: codec.AppendUint(s.creator.get().Append(appendMeta(record.New(), s)), s.epoch),
	}
}

// MetaOpOf is MetaOp for the record that a single broker has in kv.SpaceSessions.
func MetaOpOf(client string, value []byte) kv.Op {
	return kv.Op{Space: SessionSpace(client), Key: metaKey, Value: bytes.Clone(value)}
}

// SessionLoader reads the records of a session.
type SessionLoader struct {
	Session       fsm.Session
	Found         bool // the Space has the record "m"
	records       spool.QueueReader
	lastBroadcast uint64 // of a single broker

	// These are from a shared store that is paged; see LoadShared.
	backlog    fsm.Backlog
	paged      *core.Paged
	reroutable []reroutableEntry
}

// NewSessionLoader returns a loader for one session.
func NewSessionLoader() *SessionLoader {
	l := &SessionLoader{lastBroadcast: broadcast.First}
	l.records = spool.QueueReader{
		Entry:    l.addEntry,
		Received: func(packetID uint16) { l.Session.SetReceived(packetID, true) },
		Other:    l.readOther,
	}
	return l
}

// Read reads one record. Records must come in the order of their keys.
func (l *SessionLoader) Read(key, value []byte) error {
	if bytes.Equal(key, metaKey) {
		l.Found = true
		l.Session.Expiry = NeverExpires // unless the record can be read
	}
	return l.records.Read(key, value)
}

func (l *SessionLoader) readOther(key, value []byte, r *codec.Reader) error {
	switch {
	case bytes.Equal(key, metaKey):
		expiry := r.Uint32()
		disconnectedAt := int64(r.Uint())
		if r.Err() != nil {
			return r.Err()
		}
		l.Session.Expiry, l.Session.DisconnectedAt = expiry, disconnectedAt
		l.Session.SetCreator(fsm.ReadLastCreator(r))
		if r.More() { // the first format has no epoch
			l.Session.Epoch = r.Uint()
		}
	case bytes.Equal(key, backlogKey):
		l.readBacklog(r)
	case bytes.Equal(key, spool.SummaryKey): // of a single broker, whose sessions are read whole
	case bytes.Equal(key, positionKey):
		l.lastBroadcast = r.Uint()
	case key[0] == 's':
		l.Session.SetSubscription(string(key[1:]), value[1:]) // without the version
	default:
		return errUnknownKey(key)
	}
	return nil
}
