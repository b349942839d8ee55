package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/state/cursor"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A stream is the queue of one of the broker's own sessions, from which nothing is ever sent.
// Package stream reads it where it is, and removes its oldest messages. Unlike the other queues,
// it takes messages of QoS 0, keeps those that have expired, and counts for no limit of clients or
// tenants. So an entry that is missing between two others is one that the store has lost.

// SetStreams tells the broker the names of its streams, and for each the size at which its queue
// refuses messages. The first call comes before the start.
func (b *Broker) SetStreams(room map[string]int) {
	b.own.SetStreams(room)
	b.reviewOwnQueues()
}

// isStream needs no lock. s may be nil.
func (s *Session) isStream() bool { return s != nil && s.own != nil && s.own.IsStream() }

// checkStreamChange refuses an operator's change of the session of a stream that is in use. It
// would miss messages, or number them from the beginning again.
func (s *Session) checkStreamChange() error {
	stream, tenant, _ := streamname.SplitSession(s.clientID)
	if s.b.own.StreamRoom(s.clientID) == 0 || tenant != "" && s.b.tenants.Policy(tenant).Deleted {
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

// openHistory notes the Opening. The subscription to the session's own topic has the numbering of
// the history, and the position of its cursor is a number that has been used. The caller holds
// s.mu.
func (s *Session) openHistory() {
	o := Opening{Count: s.own.opening.Count + 1}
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
	s.own.opening = o
	s.own.resized.WakeAll()
}

// PutNumbering is PutCursor for the numbering of a history, whose position never falls. It fails if
// Opening.Count is no longer opened, because readers may have positions of a later numbering.
func (s *Session) PutNumbering(opened int, c *cursor.Cursor) error {
	isCurrent := false
	err := s.PutCursor(s.clientID, c, func(old *cursor.Cursor) bool {
		if old != nil {
			c.Position = max(c.Position, old.Position)
		}
		isCurrent = s.own.opening.Count == opened
		s.own.opening.IsNumbered = s.own.opening.IsNumbered || isCurrent
		return isCurrent
	})
	// A session lacks the subscription while the stream or a restore is still creating it.
	if err == nil && !isCurrent || errors.Is(err, ErrNoSubscription) {
		return ErrSessionBusy
	}
	return err
}

// Recount reads the entries that are not in memory, and stops counting those that the store has
// lost.
func (s *Session) Recount(ctx context.Context) error {
	var before, found core.Paged
	s.Visit(func() { before = *cmp.Or(s.queue.Paged(), &found) })
	if before.From == 0 {
		return nil
	}
	err := s.eachEntryIn(ctx, before.From-1, before.Through, func(e *core.Entry) bool {
		found.Add(e, e.Msg.Cost())
		return true
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.queue.Paged()
	if err == nil && now == nil {
		return nil
	}
	if err != nil || now.From != before.From || s.mayChange() != nil {
		return cmp.Or(err, ErrSessionBusy)
	}
	s.queue.ForgetPaged(core.Size{Len: before.Len - found.Len, Bytes: before.Bytes - found.Bytes})
	s.reportMissing(before.Len - found.Len)
	s.countPaged()
	s.b.journal.PagedChanged(s)
	return nil
}

// State describes the queue of one of the broker's own sessions. The channel is closed when that
// may have changed.
func (s *Session) State() (QueueState, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := QueueState{
		First: s.queue.Last() + 1, Last: s.queue.Last(), Bytes: s.queue.Bytes(), Lives: s.isValid(),
		Opening: s.own.opening, IsImporting: s.own.isImporting,
	}
	s.queue.EntriesAfter(0, func(e *core.Entry) bool {
		q.First = e.Seq
		return false
	})
	if paged := s.queue.Paged(); paged != nil {
		q.First = min(q.First, paged.From)
	}
	return q, s.own.resized.Next()
}

// StoredNumber returns the number of the last entry when that is stored. No failure gives the
// numbers up to it to other messages. It waits for the next commit, but does not hasten that.
func (s *Session) StoredNumber(ctx context.Context) (last uint64, err error) {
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

// EachMessageIn is EachMessage for the numbers within a range.
func (s *Session) EachMessageIn(ctx context.Context, from, through uint64,
	fn func(number uint64, m *core.Message) bool,
) error {
	err := s.eachEntryIn(ctx, max(from, 1)-1, through,
		func(e *core.Entry) bool { return fn(e.Seq, e.Msg) })
	s.Visit(func() {
		if !s.isValid() { // entries may have been missing
			err = ErrSessionBusy
		}
	})
	return err
}
