package fsm

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sort"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// A node with a disk keeps unsent entries in a Spool, and only their sums in memory. Which entries
// are there is up to each node, and changes the effect of no command: before a command touches
// such entries, they return to memory.
//
// Records in the Spool never change. So a snapshot need only name them, and they are deleted when
// the next snapshot no longer does. backlog_write.go has the writing.

// Spool reads the entries that a node keeps on its disk. It is called without the State's lock.
type Spool interface {
	// Read calls fn for the entries of a run that are within a range, until fn returns false. It
	// returns the number of the run's last entry before the range, or one less than run.From. It
	// fails if an entry is missing.
	Read(run Run, within Range, fn func(e session.Entry) bool) (before uint64, err error)
	// Relieve writes waiting entries if there are many. Restore calls it after each entry.
	Relieve()
	// Now returns the time of arrival for messages that lack it; see session.Message.ArrivedAt.
	Now() int64
}

// Range is a range of the numbers of entries. The zero Range is empty.
type Range struct{ From, Through uint64 }

// Has reports whether a number is in the range.
func (r Range) Has(seq uint64) bool { return r.From <= seq && seq <= r.Through }

func (r Range) overlap(o Range) (Range, bool) {
	r = Range{max(r.From, o.From), min(r.Through, o.Through)}
	return r, r.From <= r.Through
}

// Run names consecutive entries of one session in the Spool. Through is the number of one of them.
type Run struct {
	ID uint64
	Range
}

// spooled describes the entries of a session that are in the Spool. All are Queued.
type spooled struct {
	runs []Run // in order; no entry in memory is within one of them
	// open is set if nothing was written after the last run under its ID, so that it may grow.
	open     bool
	sums     session.Paged // its range is not used
	lockable int           // see session.Entry.IsLockable
	streamed int64         // the size of the entries in a snapshot; see ExpandSnapshot
	// newest are the first entries that were written in period, and in the one before.
	newest [2]uint64
	period uint64
}

func (sp *spooled) clone() *spooled {
	if sp == nil {
		return nil
	}
	c := *sp
	c.runs = slices.Clone(sp.runs)
	c.sums.Groups = maps.Clone(sp.sums.Groups)
	return &c
}

// appendTo appends sp to the record of its session.
func (sp *spooled) appendTo(b []byte) []byte {
	b = codec.AppendBool(sp.appendSums(codec.AppendUint(b, sp.period), sp.period), sp.open)
	b = codec.AppendUint(b, uint64(len(sp.runs)))
	for _, run := range sp.runs {
		b = run.appendTo(b)
	}
	return b
}

// readSpooled reads what appendTo wrote.
func readSpooled(r *codec.Reader) *spooled {
	sp := readSums(r, r.Uint())
	sp.open = r.Bool()
	for range r.Count() {
		sp.runs = append(sp.runs, readRun(r))
	}
	return sp
}

// find returns the position of the first run with a part within a range, and that part. sp may be
// nil.
func (sp *spooled) find(within Range) (i int, part Range, ok bool) {
	if sp == nil {
		return 0, part, false
	}
	i = sort.Search(len(sp.runs), func(i int) bool { return sp.runs[i].Through >= within.From })
	if i < len(sp.runs) {
		part, ok = sp.runs[i].overlap(within)
	}
	return i, part, ok
}

// ErrNotOwner is the error for the entries of a session that the node does not own.
var ErrNotOwner = errors.New("shoal: the session is at another node")

// ErrSpool matches the error for entries that the State needs, and the Spool cannot read.
var ErrSpool = errors.New("shoal: cannot read a backlog from the disk")

// UseSpool gives the State a Spool, before its first command. Runs up to lastRun exist already.
func (s *State) UseSpool(spool Spool, lastRun uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backlog.spool = spool
	s.backlog.lastRun = lastRun
	s.backlog.completeRun = lastRun
}

// load returns the entries of a session to memory that are within the ranges that needs names.
// Those after sent are likely to stay unsent. The caller holds s.mu, which load releases while it
// reads. It is called only on the goroutine that applies, for a client that is unpacked.
func (s *State) load(id string, sent uint64, needs func(sp *spooled) []Range) error {
again:
	sess := s.sessions[id]
	if sess == nil || sess.spooled == nil {
		return nil
	}
	for _, within := range needs(sess.spooled) {
		i, part, ok := sess.spooled.find(within)
		if !ok {
			continue
		}
		var entries []session.Entry
		run := sess.spooled.runs[i]
		s.mu.Unlock()
		before, err := s.backlog.spool.Read(run, part, func(e session.Entry) bool {
			entries = append(entries, e)
			return true
		})
		s.mu.Lock()
		if err != nil {
			return fmt.Errorf("%w: %w", ErrSpool, err)
		}
		s.unspool(s.mutableSession(id), part, before, entries)
		s.markWaiting(id, entries, sent)
		goto again // other entries may have left memory meanwhile
	}
	return nil
}

// unspool replaces a part of a run by its entries. The caller holds s.mu.
func (s *State) unspool(sess *Session, part Range, before uint64, entries []session.Entry) {
	sp := sess.spooled
	i, _, _ := sp.find(part)
	run := sp.runs[i]
	rest := make([]Run, 0, 2)
	if before >= run.From {
		rest = append(rest, Run{run.ID, Range{run.From, before}})
	}
	if part.Through < run.Through {
		rest = append(rest, Run{run.ID, Range{part.Through + 1, run.Through}})
	} else if i == len(sp.runs)-1 {
		sp.open = false
	}
	sp.runs = slices.Replace(sp.runs, i, i+1, rest...)
	bytes, listed := sp.sums.Bytes, sp.sums.Listed
	for i := range entries {
		sp.sums.Remove(&entries[i])
		sp.count(&entries[i], -1)
	}
	s.release(bytes-sp.sums.Bytes, listed-sp.sums.Listed)
	at, _ := FindEntry(sess.Entries, part.From)
	sess.Entries = slices.Insert(sess.Entries, at, entries...)
	if len(sp.runs) == 0 {
		sess.spooled = nil
	}
}

func (sp *spooled) count(e *session.Entry, n int) {
	if e.IsLockable() {
		sp.lockable += n
	}
	sp.streamed += int64(n * streamedSize(e))
}

// touched returns the ranges of the spooled entries that Changes read or change.
func (c *Changes) touched(sp *spooled) []Range {
	ranges := []Range{{1, c.Sent}}
	if c.Keep != (Range{}) {
		ranges = append(ranges, Range{1, c.Keep.From - 1}, after(c.Keep.Through))
	} else if c.Forget || c.Over != 0 {
		return nil
	}
	// One range for all single entries, so that a run does not fall into many pieces.
	single := Range{math.MaxUint64, 0}
	add := func(seq uint64) {
		if _, _, ok := sp.find(Range{seq, seq}); ok && seq > c.Sent {
			single = Range{min(single.From, seq), max(single.Through, seq)}
		}
	}
	for i := range c.Odd {
		add(c.Odd[i].Seq)
	}
	for _, seq := range slices.Concat(c.Released, c.Ended) {
		add(seq)
	}
	return append(ranges, single)
}

func after(seq uint64) Range { return Range{seq + 1, math.MaxUint64} }

// deleteSession deletes a stored session, if there is one. The caller holds s.mu.
func (s *State) deleteSession(id string) {
	s.unpack(id)
	if sess := s.session(id); sess != nil {
		s.countBytes(id, sess, -1)
		if sess.spooled != nil {
			s.release(sess.spooled.sums.Bytes, sess.spooled.sums.Listed)
		}
	}
	delete(s.sessions, id)
	delete(s.backlog.waiting, id)
}

// EachEntry calls fn for the entries of a session of a node that are within a range, in order and
// without a lock, until fn returns false.
func (s *State) EachEntry(node, clientID string, within Range, fn func(e session.Entry) bool,
) error {
	more := true
	pass := func(e session.Entry) bool {
		within.From = e.Seq + 1
		more = fn(e)
		return more
	}
	for more && within.From <= within.Through {
		next, err := s.nextPart(node, clientID, within)
		if err != nil {
			return err
		}
		mark := func(e session.Entry) bool {
			e.PossiblyDelivered = e.PossiblyDelivered ||
				e.State == session.Queued && e.Seq <= next.maybeSent
			return pass(e)
		}
		if next.run.ID != 0 {
			_, err = s.backlog.spool.Read(next.run, next.within, mark)
		}
		switch {
		case err != nil && s.Refers(Run{next.run.ID, Range{within.From, next.run.Through}}):
			return fmt.Errorf("%w: %w", ErrSpool, err)
		case err != nil: // the entries have moved, and their old records are deleted
			continue
		}
		for i := 0; more && i < len(next.entries); i++ {
			mark(next.entries[i])
		}
		if next.within.Through == within.Through {
			break
		}
		within.From = next.within.Through + 1
	}
	return nil
}

// queuePart is a part of a queue that is either in memory or in one run.
type queuePart struct {
	within    Range
	run       Run
	entries   []session.Entry
	maybeSent uint64
}

// partLen limits how many entries a queuePart copies.
const partLen = 256

func (s *State) nextPart(node, clientID string, within Range) (queuePart, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	sess := s.session(clientID)
	p := s.placement(clientID)
	if sess == nil || p == nil || p.Owner != node {
		return queuePart{}, ErrNotOwner
	}
	next := queuePart{within: within, maybeSent: sess.MaybeSentUpTo}
	if i, part, ok := sess.spooled.find(within); ok && part.From == within.From {
		next.run = sess.spooled.runs[i]
		next.within = part
		return next, nil
	} else if ok {
		next.within.Through = part.From - 1
	}
	at, _ := FindEntry(sess.Entries, within.From)
	for _, e := range sess.Entries[at:] {
		if len(next.entries) == partLen {
			next.within.Through = min(next.within.Through, e.Seq-1)
		}
		if e.Seq > next.within.Through {
			break
		}
		if e.State != session.Done {
			next.entries = append(next.entries, e)
		}
	}
	return next, nil
}

// Refers reports whether the State needs all of a run. It looks at all sessions.
func (s *State) Refers(run Run) bool {
	for _, sess := range s.view().allSessions {
		if i, part, ok := sess.spooled.find(run.Range); ok && part == run.Range &&
			sess.spooled.runs[i].ID == run.ID {
			return true
		}
	}
	return false
}

// ReadBacklog completes a FailoverSession of a node that has more entries than Entries. It sets
// Paged and Reroutable, or reads all entries if whole is set or they cannot stay apart.
func (s *State) ReadBacklog(node string, in *FailoverSession, whole bool) error {
	sess := *in.Stored
	if sess.spooled == nil {
		return nil
	}
	sp := sess.spooled.clone()
	sp.sums.From = sp.runs[0].From
	sp.sums.Through = sp.runs[len(sp.runs)-1].Through
	span := Range{sp.sums.From, sp.sums.Through}
	first, _ := FindEntry(sess.Entries, span.From)
	end, _ := FindEntry(sess.Entries, span.Through+1)
	s.mu.RLock()
	sp.advance(s.backlog.period)
	s.mu.RUnlock()
	reroutable := min(sp.newest[0], sp.newest[1])
	for i := first; i < len(sess.Entries); i++ {
		e := &sess.Entries[i]
		whole = whole || e.State == session.Sent || e.State == session.Released
		if i < end && e.State != session.Done {
			sp.sums.Add(e, e.Msg.Cost())
			reroutable = min(reroutable, e.Seq)
		}
	}
	entries := slices.Clone(sess.Entries[:first])
	var err error
	if whole {
		err = s.EachEntry(node, in.ClientID, span, func(e session.Entry) bool {
			entries = append(entries, e)
			return true
		})
	} else {
		in.Paged = &sp.sums
	}
	if !whole && in.MayGetCopies(in.Paged) {
		in.Reroutable = func(yield func(*session.Entry) bool) {
			// After an error this node will not serve the session: it is evicted or faulty.
			_ = s.EachEntry(node, in.ClientID, Range{max(reroutable, span.From), span.Through},
				func(e session.Entry) bool { return yield(&e) })
		}
	}
	sess.Entries = slices.Concat(entries, sess.Entries[end:])
	sess.spooled = nil
	in.Stored = &sess
	return err
}
