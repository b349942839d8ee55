package engine

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A stream is the queue of one of the broker's own sessions, from which nothing is ever sent.
// Package stream reads it where it is, and removes its oldest messages. Unlike the other queues,
// it takes messages of QoS 0, and does not count for the tenants of its messages.

// SetStreams tells a broker that has not been started the names of its streams, and for each the
// size at which its queue refuses messages.
func (b *Broker) SetStreams(room map[string]int) { b.own.streams = room }

// StreamSessions returns the ClientIDs of the sessions that streams have on this node.
func (b *Broker) StreamSessions() (ids []string) {
	for _, s := range b.own.all() {
		if s.isStream() && b.sessions.Live(s.clientID) == s {
			ids = append(ids, s.clientID)
		}
	}
	return ids
}

// isStream needs no lock. s may be nil.
func (s *Session) isStream() bool { return s != nil && s.own != nil && s.own.isStream }

// streamRoom returns the size of SetStreams, or 0 unless a ClientID is that of such a stream.
func (o *ownQueues) streamRoom(clientID string) int {
	stream, _, _ := streamname.SplitSession(clientID)
	return o.streams[stream]
}

// checkStreamChange refuses an operator's change of the session of a stream that is in use. It
// would miss messages, or number them from the beginning again.
func (s *Session) checkStreamChange() error {
	stream, tenant, _ := streamname.SplitSession(s.clientID)
	if s.b.own.streams[stream] == 0 || tenant != "" && s.b.tenants.Policy(tenant).Deleted {
		return nil
	}
	return fmt.Errorf("%w: the session belongs to the stream %s; remove that from the settings "+
		"of all nodes first, or clear its queue instead", errs.ErrInvalidArgument, stream)
}

// QueueState describes a queue at one moment.
type QueueState struct {
	First uint64 // no entry has a lower number; it is Last+1 in an empty queue
	Last  uint64 // of the entry that was queued last, which may have left the queue
	Bytes int
	Lives bool // the session is on this node, and has not ended
}

// State describes the queue of one of the broker's own sessions. The channel is closed when that
// may have changed.
func (s *Session) State() (QueueState, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := QueueState{
		First: s.queue.Last() + 1, Last: s.queue.Last(), Bytes: s.queue.Bytes(), Lives: s.isValid(),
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
