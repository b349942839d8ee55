package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A stream is the queue of a system session, from which nothing is ever sent. Package stream reads
// it where it is, and removes its oldest messages. Unlike the other queues, it takes QoS 0
// messages, keeps those that have expired, and counts for no limit of clients or tenants. So an
// entry that is missing between two others is one that the store has lost.

// SetStreams tells the broker the names of its streams, and for each the size at which its queue
// refuses messages. The first call comes before the start.
func (b *Broker) SetStreams(room map[string]int) {
	b.system.SetStreams(room)
	b.reviewSystemQueues()
}

// StreamQueue is the SystemQueue that has the history of a stream.
type StreamQueue struct {
	*SystemQueue
	opening     Opening
	isImporting bool // see QueueState
}

// OpenStream is OpenQueue for the session of a stream.
func (b *Broker) OpenStream(ctx context.Context, id string) (*StreamQueue, error) {
	q, err := b.OpenQueue(ctx, id)
	if err != nil {
		return nil, err
	}
	return q.stream, nil
}

// stream returns nil unless the session has the history of a stream. It needs no lock. s may be
// nil.
func (s *Session) stream() *StreamQueue {
	if s == nil || s.system == nil {
		return nil
	}
	return s.system.stream
}

// deliver is the end of Broker.deliver for a stream. The caller holds no lock.
func (q *StreamQueue) deliver(batch *Batch, sub *Subscription, e core.Entry) (taken bool) {
	s, r := q.s, &batch.routed
	if e.QoS == 0 {
		queues := e.Share == "" && !naming.IsServerTopic(r.packet.TopicName)
		s.Visit(func() { queues = queues && s.expiry > 0 && !s.isRefusing() })
		if !queues || s.b.lacksRoomForQoS0(s.clientID) {
			return s.deliverQoS0(batch, sub, e.Retain, e.SubIDs, e.Share, false)
		}
	}
	e.Msg = r.withOwnExpiry()
	return s.deliverQueued(batch, sub, &e, s.b.filterOf(sub))
}

// checkStreamChange refuses an operator's change of the session of a stream that is in use. It
// would miss messages, or number them from the start again.
func (s *Session) checkStreamChange() error {
	stream, tenant, _ := naming.SplitStreamID(s.clientID)
	if s.b.system.StreamRoom(s.clientID) == 0 || tenant != "" && s.b.tenants.Policy(tenant).Deleted {
		return nil
	}
	return fmt.Errorf("%w: the session belongs to the stream %s; remove that from the settings "+
		"of all nodes first", errs.ErrInvalidArgument, stream)
}

// QueueState describes a queue at one moment.
type QueueState struct {
	First   uint64 // no entry has a lower number; it is Last+1 in an empty queue
	Last    uint64 // of the entry that was queued last, which may have left the queue
	Bytes   int
	Lives   bool // the session is on this node, and has not ended
	Opening Opening
	// IsImporting is set while a restore fills a history that was empty.
	IsImporting bool
}

// Opening describes a history at the moment when it came to this node. Its numbers are 0 for one
// that was created here.
type Opening struct {
	Count int    // it grows if a restore replaces the history
	Kept  uint64 // the last entry that the queue had, or 0
	Last  uint64 // later entries have greater numbers
	// IsNumbered is set once PutNumbering has succeeded since that moment.
	IsNumbered bool
}

// noteOpening notes the Opening. The subscription to the session's own topic has the numbering of
// the history, and the position of its cursor is a number that has been used. The caller holds
// s.mu. q may be nil.
func (q *StreamQueue) noteOpening() {
	if q == nil {
		return
	}
	s := q.s
	o := Opening{Count: q.opening.Count + 1}
	if paged := s.queue.Paged(); paged != nil {
		o.Kept = paged.Through
	}
	s.queue.EntriesAfter(o.Kept, func(e *core.Entry) bool {
		o.Kept = e.Seq
		return true
	})
	if c := s.subs.Get(s.clientID).cursor(); c != nil {
		s.queue.Skip(c.Position)
	}
	o.Last = s.queue.Last()
	q.opening = o
	q.resized.WakeAll()
}

// PutNumbering is PutCursor for the numbering of a history, whose position never falls. It fails if
// Opening.Count is no longer opened, because readers may have positions of a later numbering.
func (q *StreamQueue) PutNumbering(opened int, c *core.Cursor) error {
	s := q.s
	isCurrent := false
	err := s.PutCursor(s.clientID, c, func(old *core.Cursor) bool {
		if old != nil {
			c.Position = max(c.Position, old.Position)
		}
		isCurrent = q.opening.Count == opened
		q.opening.IsNumbered = q.opening.IsNumbered || isCurrent
		return isCurrent
	})
	// A session lacks the subscription while the stream or a restore is still creating it.
	if err == nil && !isCurrent || errors.Is(err, ErrNoSubscription) {
		return ErrSessionBusy
	}
	return err
}

// State describes the queue. The channel is closed when that may have changed.
func (q *StreamQueue) State() (QueueState, <-chan struct{}) {
	s := q.s
	s.lock()
	defer s.unlock()
	state := QueueState{
		First: s.queue.Last() + 1, Last: s.queue.Last(), Bytes: s.queue.Bytes(), Lives: s.isValid(),
		Opening: q.opening, IsImporting: q.isImporting,
	}
	s.queue.EntriesAfter(0, func(e *core.Entry) bool {
		state.First = e.Seq
		return false
	})
	if paged := s.queue.Paged(); paged != nil {
		state.First = min(state.First, paged.From)
	}
	return state, q.resized.Next()
}

// StoredNumber returns the number of the last entry when that is stored. No failure gives the
// numbers up to it to other messages. It waits for the next commit, but does not hasten that.
func (q *StreamQueue) StoredNumber(ctx context.Context) (last uint64, err error) {
	s := q.s
	s.Visit(func() {
		last = s.queue.Last()
		err = s.mayChange()
	})
	if err == nil && s.b.journal != nil {
		err = ack.Await(ctx, func(a *ack.Pending) {
			a.SetLinger(ack.MaxLinger)
			s.b.journalOf(s.clientID).Await(a, s.b.storedSafely())
		})
	}
	if err == nil { // the next owner of a session that moves numbers the last entries itself
		s.Visit(func() { err = s.mayChange() })
	}
	return last, err
}

// EachIn is Each for the numbers within a range. It fails if the queue has left this node
// meanwhile, because entries may have been missing then.
func (q *StreamQueue) EachIn(ctx context.Context, from, through uint64,
	fn func(number uint64, m *core.Message) bool,
) error {
	q.s.lock()
	defer q.s.unlock()
	give := func(e *core.Entry) bool { return fn(e.Seq, e.Msg) }
	if err := q.s.queue.each(ctx, max(from, 1)-1, through, give); q.s.isValid() {
		return err
	}
	return ErrSessionBusy
}

// Recount stops counting the entries that the store has lost.
func (q *StreamQueue) Recount(ctx context.Context) error {
	q.s.lock()
	defer q.s.unlock()
	return q.s.queue.recount(ctx, q.s.mayChange)
}

// Numbering returns a copy of the cursor of PutNumbering, or nil.
func (q *StreamQueue) Numbering() *core.Cursor { return q.s.Cursor(q.s.clientID) }

// AwaitStored returns when the changes of the queue so far are stored.
func (q *StreamQueue) AwaitStored(ctx context.Context) error { return q.s.AwaitStored(ctx) }

// restore is Session.Append for a stream. Its messages keep their numbers, from which their
// positions follow. So those are left out whose numbers the stream has used already.
func (q *StreamQueue) restore(entries []core.Entry) (err error) {
	s, leftOut := q.s, 0
	s.lock()
	q.isImporting = q.isImporting || s.queue.Len() == 0
	for _, e := range entries {
		if e.Seq <= s.queue.Last() {
			leftOut++
		} else if err = s.appendEntry(e, e.Seq-1); err != nil {
			break
		}
	}
	s.unlock()
	if leftOut > 0 {
		s.b.log.Warn("messages of a stream are not restored, because it has used their positions",
			"client_id", s.clientID, "count", leftOut)
	}
	return err
}

// restoreCursors is Session.ImportCursors for a stream, which keeps its own if it has had messages
// before.
func (q *StreamQueue) restoreCursors(c *fsm.SessionCopy) error {
	s, isUsed := q.s, false
	s.Visit(func() { isUsed = s.queue.Len() > 0 && !q.isImporting })
	if isUsed {
		return nil
	}
	if err := s.importCursors(c, s.clientID); err != nil {
		return err
	}
	s.lock()
	defer s.unlock()
	s.queue.Skip(c.Last)
	q.isImporting = false
	q.noteOpening()
	return nil
}

// withOwnExpiry returns the message with the expiry that its publisher has set; see limitExpiry.
func (r *Routed) withOwnExpiry() *core.Message {
	if r.shortened == 0 {
		return r.Message()
	}
	m := *r.Message()
	if r.shortened == limits.HadNoExpiry {
		m.Expires = 0
	} else {
		m.Expires += int64(r.shortened) * int64(time.Second)
	}
	return &m
}
