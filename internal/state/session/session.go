package session

import (
	"math"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/packets"
)

// Limits are the limits of one session. All are required.
type Limits struct {
	// QueuedMessages and QueuedBytes limit the messages that are queued or in flight. QueuedBytes
	// counts Message.Cost. A single message may exceed it.
	QueuedMessages int
	QueuedBytes    int
	// Overflow replaces these limits for a stored queue. A connected client still gets them, and
	// its publishers are still slowed down there.
	Overflow Overflow
	// DropOldest drops the oldest queued message instead of the new one.
	DropOldest bool
	// IsLocal says that the client is the application, which keeps no packet identifiers.
	IsLocal bool
	// KeepsExpired lets expired messages stay in the queue until their turn.
	KeepsExpired bool
	// Wait makes Offer accept more messages than the limits allow, at most twice as many, as long
	// as the client acknowledges some.
	Wait bool
	// BurstBytes, unless it is 0, lets that queue grow by so many bytes with any number of
	// messages, even if the client is too slow for publishers to wait.
	BurstBytes int
	// ReceiveMaximum is how many QoS 1 and 2 messages the client may have unacknowledged
	// [MQTT-3.3.4-7].
	ReceiveMaximum int
	// OutboxBytes is the size of the outbox above which QoS 1 and 2 messages stay in the queue.
	OutboxBytes int
	// InFlightBytes limits the cost of the messages in flight. 0 means no limit. One message may
	// always be in flight.
	InFlightBytes int
	// ShortOfMemory, which may be nil, lowers that and the size of pages to fewBytes while it is
	// set.
	ShortOfMemory *atomic.Bool
	// PageLen, unless it is 0, is the number of entries in a page; see PageSize.
	PageLen int
}

// Overflow says which limits of a queue give way to the space in its store. The zero value is none.
type Overflow struct {
	Messages, Bytes bool
	Store           RoomTeller
}

// RoomTeller is the store of the queues.
type RoomTeller interface {
	// QueueRoom returns the size that one queue of a tenant may have now, or 0 if the queues stay
	// in memory. It must not block.
	QueueRoom(tenant string) int
}

// Most returns the size at which a queue of a tenant takes no more messages.
func (l *Limits) Most(tenant string) Size {
	most := Size{l.QueuedMessages, l.QueuedBytes}
	if !l.Overflow.Messages && !l.Overflow.Bytes {
		return most
	}
	room := l.Overflow.Store.QueueRoom(tenant)
	if l.Overflow.Messages && room > 0 {
		most.Len = math.MaxInt32
	}
	if l.Overflow.Bytes && room > 0 {
		most.Bytes = room
	}
	return most
}

// Conn is what a session must know of a connection and its CONNECT.
type Conn struct {
	MaximumPacketSize int // the client's Maximum Packet Size; 0 means no limit
	// Mount is a prefix of all topics of the client, which the client does not see. It is usually
	// "".
	Mount string
	// Topics is usually nil.
	Topics *Topics
	// Taker receives the messages instead of the outbox, unless it is nil.
	Taker Taker
	// BridgeSince is when the connection started if the client is a bridge, and otherwise 0; see
	// StateArrival.
	BridgeSince int64

	ReceiveMaximum uint16 // the client's Receive Maximum
	// MinimumWindow, if it is not 0, limits the messages in flight to the client's rate of
	// acknowledgements per second, but not to less than this number, nor to less than a client
	// needs that acknowledges in batches.
	MinimumWindow     uint16
	TopicAliasMaximum uint16
	Version           packets.Version
	// Intercept makes every message wait for Intercepted before it is sent for the first time.
	Intercept bool
	// UseLocks makes the entries that need a delivery lock wait for ApplyLocks before they are sent
	// for the first time.
	UseLocks bool
}

// Taker receives messages without encoding, when the client is the application itself. Its methods
// are called with the session's lock held, and must not block.
type Taker interface {
	// Room reports whether there is space for a message.
	Room(e *Entry) bool
	// Take receives a message after Room has returned true. It may keep the fields of e, but not
	// e. again reports that the message may have been sent before.
	Take(e *Entry, again bool, now int64)
}

// Session is the protocol state of one client. Create one with New.
type Session struct {
	limits *Limits
	log    Log

	out         ring
	sent        int // number of entries at the front that have a packet identifier
	next        int // number of entries at the front that SendQueued has handled on this connection
	window      int // number of entries that count against the client's Receive Maximum
	windowBytes int // cost of these entries
	bytes       int // cost of all live entries
	// firstExpiry is a time before which no queued message expires; 0 means never.
	firstExpiry int64
	nextSearch  int64 // a time before which Expire does not search the queue again
	live        int   // number of entries that are not Done
	seq         uint64
	stored      uint64  // the last entry that is stored
	allowedUpTo uint64  // for Conn.Intercept: the last entry that may be sent
	locking     locking // for Conn.UseLocks

	paged *Paged // nil if the whole queue is in memory

	reserved *reservations // nil if there are none
	present  present       // nil until Has is called

	in       *inbound // nil until the first QoS 2 message
	inWindow int32

	*activity // &inactive while there is neither a connection nor a message

	// The small fields are together, so that they need no padding.
	gap   uint32 // no droppable entry comes before this one; dropOldest begins here
	holes uint32 // counts the unsent entries that have left the queue
	// scattered is set while some packet identifiers do not follow from the numbers of their
	// entries; see assign.
	scattered      bool
	blocked        bool // SendQueued has stopped because the window or the outbox is full
	attached       bool
	held           bool // QoS 2 entries must be stored before they are sent
	hasNewQoS2     bool // see MayAwaitStore
	needsIntercept bool // the next entry waits only for Intercepted
	hasLoss        bool // see MarkLoss
	isLossTold     bool // see TellLoss
}

// activity is the part of a Session that an offline client with an empty queue does not need.
type activity struct {
	conn    Conn
	aliases topicAliases
	pacing  *pacing // nil until ensurePacing is called
	listed  int     // the part of Session.bytes that is Listed
}

// pacing is what a client needs only if it gets QoS 1 or 2 messages.
type pacing struct {
	progress  pace.Progress // how fast the queue is emptied
	rate      pace.Rate     // how fast the client acknowledges messages on this connection
	batches   *ackBatches   // nil until messages have waited for the window
	discarded []uint16      // see TakeDiscarded
	gating    *gating       // nil unless entries have to pass a Gate
	index     idIndex       // usually nil
	catchUp   *catchUp      // usually nil
	reached   int           // see Session.reached; 0 if it is not known
}

// ListedBytes returns the part of Bytes that is Listed.
func (s *Session) ListedBytes() int { return s.listed }

// count adds entries to the sums of the queue, or subtracts them.
func (s *Session) count(n, bytes, listed int) {
	s.live += n
	s.bytes += bytes
	if listed != 0 {
		s.activate().listed += listed
	}
}

// inactive is shared by sessions, and never changed.
var inactive activity

// activate returns the activity for changes.
func (s *Session) activate() *activity {
	if s.activity == &inactive {
		s.activity = new(activity)
	}
	return s.activity
}

func (s *Session) ensurePacing() *pacing {
	if s.pacing == nil {
		s.activate().pacing = new(pacing)
	}
	return s.pacing
}

// New returns a Session without a connection. Several sessions may share limits, which must not
// change. rings may be nil.
func New(limits *Limits, log Log, rings *Rings) *Session {
	return &Session{limits: limits, log: log, out: ring{rings: rings}, activity: &inactive}
}

// Log returns the argument of New.
func (s *Session) Log() Log { return s.log }

// SetLimits replaces the limits. Messages that exceed the new ones stay.
func (s *Session) SetLimits(limits *Limits) { s.limits = limits }

// Attach starts a connection. The caller must call SendQueued after it has put CONNACK into the
// outbox.
func (s *Session) Attach(c Conn) {
	s.activate().conn = c
	s.attached = true
	s.aliases = nil
	s.next = 0
	s.window = 0
	s.windowBytes = 0
	s.inWindow = 0
	s.allowedUpTo = 0
	s.needsIntercept = false
	s.blocked = false
	if s.pacing != nil {
		s.pacing.rate = pace.Rate{}
		s.pacing.batches = nil
		s.pacing.catchUp = nil
	}
	for i := range s.out.n {
		s.out.at(i).counted = 0
	}
}

// Released returns the packet identifiers of the messages that wait for PUBCOMP, in order. On a
// new connection, their PUBRELs must be sent again [MQTT-4.4.0-1], after their PUBRECs have been
// stored.
func (s *Session) Released() (ids []uint16) {
	for i := range s.sent {
		if e := s.out.at(i); e.State == Released {
			ids = append(ids, e.PacketID)
		}
	}
	return ids
}

// Detach ends the connection.
func (s *Session) Detach() {
	s.attached = false
	s.next = 0
	s.locking.pauses = 0
	s.removeGate()
	if s.pacing != nil {
		s.pacing.catchUp = nil
	}
	// A Maximum Packet Size stays, so that an operator can learn which messages are too large.
	if s.live == 0 && s.conn.MaximumPacketSize == 0 {
		s.activity = &inactive
	} else {
		s.activate().aliases = nil
	}
}

// Attached reports whether there is a connection.
func (s *Session) Attached() bool { return s.attached }

// Version returns the protocol version of the connection.
func (s *Session) Version() packets.Version { return s.conn.Version }

// Len returns the number of messages that are queued or in flight.
func (s *Session) Len() int { return s.live }

// Bytes returns the cost of these messages.
func (s *Session) Bytes() int { return s.bytes }

// InFlight returns the number of messages that were sent and are not acknowledged.
func (s *Session) InFlight() int {
	n := 0
	for i := range s.sent {
		if s.out.at(i).State != Done {
			n++
		}
	}
	return n
}

// Unsent returns the number of the first entry that has not been sent yet, 0 if there is none.
// The client must be connected.
func (s *Session) Unsent() uint64 {
	for i := s.next; i < s.out.n; i++ {
		if e := s.out.at(i); e.State == Queued && (s.paged == nil || e.Seq < s.paged.From) {
			return e.Seq
		}
	}
	if s.paged != nil {
		return s.paged.From
	}
	return 0
}

// IsLate reports, during Log.Sent, whether later entries were sent before this one. That happens if
// the entry was being redelivered to its shared group when the session's node failed.
func (s *Session) IsLate() bool { return s.next < s.sent }

// TakerHasRoom reports whether the client's Taker has space for a message.
func (s *Session) TakerHasRoom(e *Entry) bool { return s.takerHasRoom(e) }

// SendQueued sends as many messages as the client's Receive Maximum and the outbox allow. On a new
// connection, it first sends the messages again that were in flight on the previous one
// [MQTT-4.4.0-1]. The caller must call it when messages were pushed or acknowledged, or when the
// outbox has space again.
func (s *Session) SendQueued(out *outbox.Buffer, now int64) {
	s.SendQueuedThrough(out, now, math.MaxUint64)
}

// SendQueuedThrough is SendQueued for the entries up to a number.
func (s *Session) SendQueuedThrough(out *outbox.Buffer, now int64, last uint64) {
	if p := s.pacing; p != nil && p.batches != nil {
		p.batches.observe(p.rate.Total(), s.window, s.blocked, now)
	}
	s.needsIntercept = false
	s.locking.wanted = false
	s.blocked = false
	defer s.startBatches(now)
	window := s.windowSize(now)
	gating := s.gating()
	if gating != nil && s.live == 0 {
		s.removeGate()
	}
	for s.attached {
		if s.paged != nil && (s.next == s.out.n || s.out.at(s.next).Seq > s.paged.From) {
			s.blocked = s.window >= window
			return
		}
		if s.next == s.out.n {
			return
		}
		e := s.out.at(s.next)
		switch e.State {
		case Done, Released: // PUBRELs are sent again by the caller of Released
			s.next++
			continue
		}
		if e.Seq > last {
			return
		}
		if gating != nil {
			switch gating.decide(e) {
			case Undecided:
				return
			case Denied:
				s.discard(out, e, Withheld)
				continue
			case Allowed:
			}
		}
		if s.window >= window || out.Len() >= s.limits.OutboxBytes || !s.fitsInFlight(e) {
			s.blocked = true
			return
		}
		if !s.takerHasRoom(e) {
			return
		}
		first := e.State == Queued
		if first && e.Msg.Expired(now) {
			s.discard(out, e, Expired) // [MQTT-3.3.2-5]
			continue
		}
		if !s.within(e.Msg) {
			s.discard(out, e, Outside)
			continue
		}
		if first && s.held && e.QoS == 2 && e.Seq > s.stored {
			return
		}
		if s.locking.pauses > 0 && first && e.QoS == 2 && e.Share != "" {
			return
		}
		if s.conn.UseLocks && e.NeedsLock() && e.Seq > s.locking.held {
			s.locking.wanted = true
			return
		}
		if first && s.conn.Intercept && e.Seq > s.allowedUpTo {
			s.needsIntercept = true
			return
		}
		if e.QoS == 0 {
			s.end(e, s.sendOnce(out, e, now))
			continue
		}
		if e.PacketID == 0 && !s.assign(e) {
			return
		}
		if !s.appendPublish(out, e, !first || e.PossiblyDelivered, now) { // [MQTT-3.3.1-1]
			s.discard(out, e, TooLarge) // [MQTT-3.1.2-25]
			continue
		}
		s.next++
		s.sent = max(s.sent, s.next)
		s.window++
		e.counted = int32(e.Msg.Cost()) //nolint:gosec // a packet has at most 256 MB
		e.State = Sent
		s.windowBytes += int(e.counted)
		if first {
			s.log.Sent(e)
		}
	}
}

// sendOnce sends an entry of QoS 0, unless the client may have had it. It returns why the entry
// ends.
func (s *Session) sendOnce(out *outbox.Buffer, e *Entry, now int64) Why {
	switch {
	case e.State != Queued || e.PossiblyDelivered:
		return InDoubt
	case !s.appendPublish(out, e, false, now):
		return TooLarge // [MQTT-3.1.2-25]
	}
	return SentOnce
}

// windowSize returns how many messages may be in flight [MQTT-3.3.4-9].
func (s *Session) windowSize(now int64) int {
	if s.activity == &inactive {
		return 0
	}
	window := int(s.conn.MinimumWindow)
	if s.live > 0 || s.pacing != nil {
		p := s.ensurePacing()
		window = max(window, p.batches.windowFor(p.rate.PerSecond(now)))
	}
	if s.conn.MinimumWindow == 0 {
		return int(s.conn.ReceiveMaximum)
	}
	return min(int(s.conn.ReceiveMaximum), window)
}

// startBatches starts to watch how the client acknowledges, when messages wait for the first time.
func (s *Session) startBatches(now int64) {
	if !s.blocked || s.conn.MinimumWindow == 0 {
		return
	}
	if p := s.ensurePacing(); p.batches == nil {
		p.batches = newAckBatches(p.rate.Total(), now)
	}
}

// Blocked reports whether messages waited for the client at the last SendQueued.
func (s *Session) Blocked() bool { return s.blocked }

// SendRoom returns how much could be sent at once, if it were added now. The caller has more, so
// the client counts as Blocked if its window is full.
func (s *Session) SendRoom(out *outbox.Buffer, now int64) Size {
	room := Size{Len: s.windowSize(now) - s.window, Bytes: s.limits.OutboxBytes - out.Len()}
	if s.limits.InFlightBytes > 0 {
		room.Bytes = min(room.Bytes, s.limits.InFlightBytes-s.windowBytes)
	}
	if room.Len <= 0 {
		s.blocked = true
		s.startBatches(now)
	}
	if s.next < s.out.n || s.paged != nil {
		room.Len = 0
	}
	return room
}

// HasFromStream reports whether the queue has an entry from a stream in memory. The source counts,
// because after a crash another entry may have got the number.
func (s *Session) HasFromStream(seq uint64) bool {
	i := s.after(seq - 1)
	if i == s.out.n {
		return false
	}
	e := s.out.at(i)
	return e.Seq == seq && e.State != Done && e.Source == FromStream
}

// HasRoom reports whether the window has space for another message.
func (s *Session) HasRoom(now int64) bool { return !s.blocked && s.window < s.windowSize(now) }

// Acknowledgements returns a number that changes whenever the client acknowledges a message, and
// how many it acknowledges in a second.
func (s *Session) Acknowledgements(now int64) (total uint32, perSecond int) {
	rate := &s.ensurePacing().rate
	return rate.Total(), rate.PerSecond(now)
}

const fewBytes = 32 << 10

func (s *Session) isShortOfMemory() bool {
	short := s.limits.ShortOfMemory
	return short != nil && short.Load() && s.conn.Taker == nil
}

// fitsInFlight reports whether InFlightBytes allows another message in flight.
func (s *Session) fitsInFlight(e *Entry) bool {
	if s.windowBytes > fewBytes && s.isShortOfMemory() {
		return false
	}
	return s.limits.InFlightBytes == 0 || s.window == 0 ||
		s.windowBytes+e.Msg.Cost() <= s.limits.InFlightBytes
}

// Hold sets whether QoS 2 messages must be stored before they are sent. Without this, the broker
// could forget in a crash that a client has received a message, and deliver it again when its
// publisher repeats it. The entries up to stored are stored already.
func (s *Session) Hold(held bool, stored uint64) { s.held, s.stored = held, stored }

// Stored records that the entries up to seq have been stored.
func (s *Session) Stored(seq uint64) {
	s.stored = max(s.stored, seq)
	if s.stored >= s.seq {
		s.hasNewQoS2 = false
	}
}

// MayAwaitStore reports whether an entry of QoS 2 was added since all entries were last stored.
func (s *Session) MayAwaitStore() bool { return s.hasNewQoS2 }

// Unstored returns the number of the last entry, and whether there are entries that wait for
// Stored.
func (s *Session) Unstored() (seq uint64, waiting bool) { return s.seq, s.held && s.seq > s.stored }

// Last returns the number of the last entry, 0 if there was none.
func (s *Session) Last() uint64 { return s.seq }

// Skip makes the numbers of later entries greater than seq.
func (s *Session) Skip(seq uint64) { s.seq = max(s.seq, seq) }

// BeginAfter is Skip for a new session, whose packet identifiers still start with 1.
func (s *Session) BeginAfter(seq uint64) { s.Skip((seq + ids - 1) / ids * ids) }
