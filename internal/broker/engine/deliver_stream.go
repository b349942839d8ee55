package engine

import (
	"context"
	"errors"
	"math"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A reader of a stream is a subscription with a cursor, to whose filter nobody publishes. While its
// client is connected, package streams reads from the position of the cursor, and gives the
// messages to a StreamReader. That adds a message to the queue only when it can be sent at once. So
// permissions and age are decided when a message leaves, and the queue has only what is in flight.

// The errors of a StreamReader.
var (
	ErrNoSubscription = errors.New("shoal: the client does not have the subscription any more")
	// ErrRewound says that the cursor is not where the caller has read.
	ErrRewound = errors.New("shoal: the subscription goes on at another position")
)

// cursor returns nil unless the subscription has a position.
func (sub *Subscription) cursor() *core.Cursor {
	if sub == nil || sub.subscriptionExtras == nil {
		return nil
	}
	return sub.position
}

// mayHaveCursor reports whether a filter reads a stream, or is one of the broker's own.
func mayHaveCursor(filter string) bool {
	_, readsStream := naming.ParseStreamFilter(filter)
	return readsStream || naming.IsReserved(filter)
}

// setCursor needs the lock of the session, if the subscription has one. c may be nil.
func (sub *Subscription) setCursor(c *core.Cursor) {
	if sub.subscriptionExtras != nil {
		sub.position = c
	}
}

// Cursor returns a copy of the cursor of a subscription, or nil.
func (s *Session) Cursor(filter string) *core.Cursor {
	s.lock()
	defer s.unlock()
	return s.subs.Get(filter).cursor().Clone()
}

// PutCursor replaces the cursor of a subscription. If wanted is set, the cursor is replaced only if
// wanted(current) is true; current may be nil. The next commit stores the cursor; see AwaitStored.
func (s *Session) PutCursor(filter string, c *core.Cursor, wanted func(*core.Cursor) bool,
) error {
	s.lock()
	defer s.unlock()
	sub := s.subs.Get(filter)
	if err := s.mayChange(); err != nil {
		return err
	}
	if sub == nil {
		return ErrNoSubscription
	}
	if wanted == nil || wanted(sub.cursor()) {
		sub.setCursor(c)
		s.listReaders()
	}
	s.storeCursor(sub)
	return nil
}

// PrepareCursor gives a cursor to the subscription about which the interceptors are being asked.
func (s *Session) PrepareCursor(c *core.Cursor) {
	s.Visit(func() { s.ensureExtras().prepared = c })
}

// takePrepared returns the argument of PrepareCursor once, and otherwise nil.
func (s *Session) takePrepared() (c *core.Cursor) {
	s.Visit(func() {
		if s.extras != nil {
			c, s.extras.prepared = s.extras.prepared, nil
		}
	})
	return c
}

func (s *Session) storeCursor(sub *Subscription) {
	if s.phase.Lives() {
		s.logSubscription(sub)
	}
}

// listReaders updates sessionExtras.readers. The caller holds s.mu.
func (s *Session) listReaders() {
	if s.system != nil || !s.b.system.HasStreams() {
		return
	}
	var readers []*Subscription
	for sub := range s.subs.All() {
		if s.conn != nil && sub.cursor() != nil {
			readers = append(readers, sub)
		}
	}
	if readers != nil || s.extras != nil {
		s.ensureExtras().readers = readers
	}
}

// resumeReaders is called when the client has connected. The caller holds s.mu.
func (s *Session) resumeReaders() {
	s.listReaders()
	for _, sub := range s.readExtras().readers {
		if sub.cursor().Resume(s.queue.HasFromStream) {
			// This precedes new entries, which may get the numbers that the cursor has forgotten.
			s.storeCursor(sub)
		}
	}
}

// pauseReaders is called when the connection has ended. The caller holds s.mu.
func (s *Session) pauseReaders() {
	for _, sub := range s.readExtras().readers {
		s.storeCursor(sub)
	}
	s.listReaders()
}

// streamEntryEnded moves the cursor of an entry, or rewinds it. It reports whether the client has
// lost the message. The caller holds s.mu.
func (s *Session) streamEntryEnded(e *core.Entry, why core.Why) (isLost bool) {
	isLost = why == core.Refused || why == core.Expired || why == core.TooLarge
	// The gate rewinds by itself, so Withheld is the decision of an interceptor.
	isPassed := isLost || why == core.Acknowledged || why == core.SentOnce || why == core.Withheld
	for _, sub := range s.readExtras().readers {
		if isPassed {
			sub.cursor().Acknowledge(e.Seq)
		} else {
			sub.cursor().Rewind(e.Seq)
		}
	}
	return isLost
}

// decideResend is the gate's decision about an entry from a stream. An entry that is denied is not
// lost: its reader gets to that position again, and decides anew. The caller holds s.mu.
func (s *Session) decideResend(grants *access.Grants, e *core.Entry) core.Verdict {
	for _, sub := range s.readExtras().readers {
		sent, found := sub.cursor().Find(e.Seq)
		if !found {
			continue
		}
		verdict := core.Denied
		isGap := s.b.isTooOld(&sent) || !sent.IsNotice && s.cannotSend(e, s.b.Nano())
		if !s.restrictions.Suspends(sub.filter) && !isGap {
			verdict = grants.DecideHistory(s.grantOf(sub), e, sent.IsNotice)
		}
		if verdict == core.Denied {
			sub.cursor().Rewind(e.Seq)
		}
		return verdict
	}
	return core.Denied
}

func (b *Broker) isTooOld(sent *core.CursorSent) bool {
	return sent.Until != 0 && b.clock.Wall() >= sent.Until
}

// cannotSend reports whether an entry from a stream exceeds the client's Maximum Packet Size, or
// the longest TopicName. The caller holds s.mu.
func (s *Session) cannotSend(e *core.Entry, now int64) bool {
	return len(e.Msg.TopicName) > math.MaxUint16 || s.queue.IsTooLarge(e, now)
}

// StreamReader gives the messages of a stream to one subscription, for one connection. Only one
// goroutine may call Next and Send.
type StreamReader struct {
	s      *Session
	c      *Conn // nil if the client was away
	filter string
	notice func(position, next uint64) StreamMessage
	rights directRights
	stored uint64 // the position at the last Store
}

// StreamMessage is a message for a StreamReader. Without a Msg, it only passes over some positions.
type StreamMessage struct {
	Msg *core.Message // it belongs to the session afterwards
	core.CursorSent
}

// NewStreamReader returns the reader for the subscription with a filter. notice returns the notice
// of a gap, in place of a message that cannot be sent. It is called with the session's lock held.
func (s *Session) NewStreamReader(filter string, notice func(position, next uint64) StreamMessage,
) *StreamReader {
	s.lock()
	defer s.unlock()
	return &StreamReader{s: s, c: s.conn, filter: filter, notice: notice}
}

// Mount returns what the topics of the client start with.
func (d *StreamReader) Mount() string { return d.c.mount }

// IsConnected reports whether the reader belongs to the client's present connection.
func (d *StreamReader) IsConnected() (connected bool) {
	d.s.Visit(func() { connected = d.c != nil && d.s.serves(d.c) })
	return connected
}

// Disconnect ends the connection with Quota exceeded, and does not wait for that.
func (d *StreamReader) Disconnect(reason string) {
	d.c.kick(closeReason{code: packets.QuotaExceeded, reason: reason})
}

// subscription returns an error if the reader has ended. The caller holds the session's lock.
func (d *StreamReader) subscription() (*Subscription, error) {
	sub := d.s.subs.Get(d.filter)
	switch {
	case d.c == nil || !d.s.serves(d.c):
		return nil, errs.ErrNotConnected
	case sub.cursor() == nil:
		return nil, ErrNoSubscription
	}
	return sub, nil
}

// Store has the cursor stored with the next commit, if it has moved.
func (d *StreamReader) Store() {
	d.s.lock()
	defer d.s.unlock()
	if sub, err := d.subscription(); err == nil && sub.cursor().Position != d.stored {
		d.stored = sub.cursor().Position
		d.s.storeCursor(sub)
		d.s.storeSoon()
	}
}

// IsPersistent reports whether the session outlives its connection.
func (d *StreamReader) IsPersistent() bool { return d.s.checkPersistent() }

// Next waits until a message could be sent, and returns the position from which to read.
func (d *StreamReader) Next(ctx context.Context) (position uint64, err error) {
	err = d.whenReady(ctx, func(sub *Subscription, _ core.Size) (questions, bool, error) {
		position = sub.cursor().Next()
		return nil, true, nil
	})
	return position, err
}

// whenReady calls step with the session's lock held, whenever the permissions are checked and the
// client can take a message, until it is done. It asks the Authorizer the questions of step.
func (d *StreamReader) whenReady(ctx context.Context,
	step func(sub *Subscription, room core.Size) (_ questions, done bool, _ error),
) error {
	s := d.s
	for {
		var asked questions
		var done bool
		s.lock()
		sub, err := d.subscription()
		if err == nil && d.rights.refresh(d.c) && !s.restrictions.Suspends(d.filter) {
			d.c.mu.Lock()
			room := s.queue.SendRoom(&d.c.out, s.b.Nano())
			d.c.stalled = d.c.stalled || d.c.isOutboxFull() // the writer then wakes it
			d.c.mu.Unlock()
			if room.Len > 0 && room.Bytes > 0 {
				asked, done, err = step(sub, room)
			}
		}
		var changed <-chan struct{}
		if !done {
			changed = s.ensureExtras().room.Next()
		}
		s.unlock()
		if err != nil {
			return err
		}
		d.c.Flush()
		if done {
			return nil
		}
		if asked != nil {
			err = d.rights.ask(ctx, asked)
		} else {
			select {
			case <-changed:
			case <-ctx.Done():
				err = ctx.Err()
			}
		}
		if err != nil {
			return err
		}
	}
}

// Send gives the client the messages from a position on that it may read, at its pace, and passes
// over the others. It stops before one that has become too old, and returns how many it has done.
func (d *StreamReader) Send(ctx context.Context, from uint64, list []StreamMessage,
) (done int, err error) {
	isTooOld := false
	for err == nil && done < len(list) && !isTooOld {
		err = d.whenReady(ctx, func(sub *Subscription, room core.Size) (questions, bool, error) {
			if sub.cursor().Next() != from {
				return nil, false, ErrRewound
			}
			n, asked := d.queue(sub, room, list[done:])
			if n > 0 {
				done += n
				from = list[done-1].Next
				d.s.mark(dueSend)
			}
			isTooOld = done < len(list) && d.s.b.isTooOld(&list[done].CursorSent)
			return asked, n > 0 || isTooOld, nil
		})
	}
	return done, err
}

// queue adds the first messages to the queue, and returns how many it has added or passed over. It
// returns questions if it needs the Authorizer for the first. The caller holds the session's lock.
func (d *StreamReader) queue(sub *Subscription, room core.Size, list []StreamMessage,
) (n int, asked questions) {
	s, grant, now := d.s, d.s.grantOf(sub), d.s.b.Nano()
	entryOf := func(m *StreamMessage) *core.Entry {
		return &core.Entry{Msg: m.Msg, QoS: sub.qos, SubIDs: sub.ids(), Source: core.FromStream}
	}
	sub.cursor().Grow(min(len(list), room.Len))
	for i := range list {
		m := &list[i]
		verdict := core.Denied
		if m.Msg != nil {
			verdict = d.rights.grants.DecideHistory(grant, entryOf(m), m.IsNotice)
		}
		switch {
		case verdict == core.Denied:
			sub.cursor().Pass(m.Next)
			continue
		case verdict == core.Undecided && i == 0:
			asked = make(questions)
			for j := range list[:min(len(list), directAhead)] {
				if m := &list[j]; m.Msg != nil && !m.IsNotice {
					asked.add(d.rights.grants, entryOf(m))
				}
			}
			return 0, asked
		case verdict == core.Undecided, room.Len <= 0, room.Bytes <= 0, s.b.isTooOld(&m.CursorSent),
			!s.hasRoomForDirect(m.Msg):
			return i, nil
		case !m.IsNotice && s.cannotSend(entryOf(m), now): // [MQTT-3.1.2-25]
			s.dropped(m.Msg.TopicName, sub.qos, metrics.DropTooLarge)
			*m = d.notice(m.Next-1, m.Next)
		}
		m.Seq = s.pushDirect(entryOf(m), now)
		sub.cursor().Add(m.CursorSent)
		room = core.Size{Len: room.Len - 1, Bytes: room.Bytes - m.Msg.Cost()}
	}
	return len(list), nil
}
