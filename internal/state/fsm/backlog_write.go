package fsm

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/state/session"
)

// Entries move to the Spool in rounds. The node calls TakeWaiting, gets a Stretch for each session,
// writes these, and calls Spooled. Only one round runs at a time.

// backlog is what a State knows about its Spool. It is guarded by the State's lock.
type backlog struct {
	spool Spool // nil without a disk
	// waiting has the sessions with unsent entries in memory, each with the number of the last one
	// that the previous round has seen. waitingBytes is the cost of those that have come since.
	waiting      map[string]uint64
	waitingBytes atomic.Int64
	bytes        atomic.Int64           // the cost of all entries in the Spool that the State needs
	listed       atomic.Int64           // the part of bytes that is Listed
	released     atomic.Int64           // the cost of those that it has ceased to need, ever
	needed       atomic.Pointer[Needed] // see TakeNeeded
	lastRun      uint64
	completeRun  uint64 // no run up to this one is being written for the first time
	period       uint64 // see NextPeriod
}

// markWaiting records that a session has new entries, of which those after sent are unsent. The
// caller holds s.mu.
func (s *State) markWaiting(id string, entries []session.Entry, sent uint64) {
	b := &s.backlog
	if b.spool == nil {
		return
	}
	cost := 0
	for i := len(entries) - 1; i >= 0 && entries[i].Seq > sent; i-- {
		if e := &entries[i]; e.Msg != nil {
			cost += s.waitingCost(id, e)
		}
	}
	if cost > 0 {
		b.wait(id, 0, cost)
	}
}

// listedCost is a quarter of what an entry takes without its message.
const listedCost = 20

// waitingCost returns what an entry of a client counts while it waits. A message in a list is in
// memory anyway. So a few hundred clients that return can take their broadcasts, and none is
// written and read again. The caller holds s.mu.
func (s *State) waitingCost(id string, e *session.Entry) int {
	if e.Listed && s.isBack(id) && s.listedMessage(e.Msg.ID) == e.Msg {
		return listedCost
	}
	return e.Msg.Cost()
}

// isBack reports whether a client with entries in memory is connected, or fetches its session to
// another node. The caller holds s.mu.
func (s *State) isBack(id string) bool {
	sess, p := s.sessions[id], s.placements[id]
	return sess != nil && sess.claimed != 0 || p != nil && p.Node != "" && p.Node != p.Owner
}

func (b *backlog) wait(id string, seen uint64, cost int) {
	if b.waiting == nil {
		b.waiting = make(map[string]uint64)
	}
	b.waiting[id] = max(b.waiting[id], seen)
	b.waitingBytes.Add(int64(cost))
}

func (s *State) release(cost, listed int) {
	s.backlog.listed.Add(-int64(listed))
	s.backlog.bytes.Add(-int64(cost))
	s.backlog.released.Add(int64(cost))
}

// WaitingBytes returns the cost of the unsent entries that have come since the last round.
func (s *State) WaitingBytes() int64 { return s.backlog.waitingBytes.Load() }

// SpooledBytes returns the cost of the entries in the Spool, and a sum that grows by the cost of
// each entry that is no longer needed there.
func (s *State) SpooledBytes() (needed, released int64) {
	return s.backlog.bytes.Load(), s.backlog.released.Load()
}

// SpooledListedBytes returns the cost of the entries in the Spool that are Listed.
func (s *State) SpooledListedBytes() int64 { return s.backlog.listed.Load() }

// TakeWaiting starts a round. It returns the arguments for NextStretch.
func (s *State) TakeWaiting() (seen map[string]uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen = s.backlog.waiting
	s.backlog.waiting = nil
	s.backlog.waitingBytes.Store(0)
	return seen
}

// Stretch has consecutive unsent entries of a session that are to be written under the ID of a run.
type Stretch struct {
	ClientID string
	Run      uint64
	Before   uint64 // the run's last entry so far; 0 if the run is new
	Entries  []session.Entry
}

// NextStretch returns the entries of a session to write, up to about maxBytes. A client that is
// connected will probably take its entries soon, so they stay unless the last round has seen them.
func (s *State) NextStretch(clientID string, seen uint64, maxBytes int) (st Stretch, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess := s.session(clientID)
	b := &s.backlog
	if sess == nil {
		return st, false
	}
	if sess.claimed == 0 {
		seen = math.MaxUint64
	}
	unsent, sent := sess.unsent()
	end := uint64(math.MaxUint64)
	due := 0
	for i := range unsent {
		e := &unsent[i]
		if e.State == session.Done || e.Seq > seen {
			continue
		}
		if len(st.Entries) == 0 {
			if _, next, ok := sess.spooled.find(after(e.Seq)); ok {
				end = next.From
			}
		}
		if maxBytes > 0 && e.Seq < end {
			st.Entries = append(st.Entries, *e)
			maxBytes -= e.Msg.Cost()
		} else {
			due += s.waitingCost(clientID, e)
		}
	}
	if n := len(unsent); due > 0 || n > 0 && unsent[n-1].Seq > seen {
		b.wait(clientID, unsent[n-1].Seq, due)
	}
	if len(st.Entries) == 0 {
		return st, false
	}
	st.ClientID = clientID
	if last := sess.spooled.openRun(); last != nil && sent < last.Through &&
		last.Through < st.Entries[0].Seq {
		st.Run, st.Before = last.ID, last.Through
	} else {
		b.lastRun++
		st.Run = b.lastRun
	}
	return st, true
}

// unsent returns the entries in memory after the last one that was sent, and the number of that.
func (sess *Session) unsent() (entries []session.Entry, sent uint64) {
	for i, e := range slices.Backward(sess.Entries) {
		if e.State == session.Sent || e.State == session.Released {
			return sess.Entries[i+1:], e.Seq
		}
	}
	return sess.Entries, 0
}

// openRun returns the last run if it may grow. sp may be nil.
func (sp *spooled) openRun() *Run {
	if sp == nil || !sp.open {
		return nil
	}
	return &sp.runs[len(sp.runs)-1]
}

// Spooled ends the writing of all stretches so far. If they were written, it removes their entries
// from memory, except where a command has changed them meanwhile.
func (s *State) Spooled(list []Stretch, written bool) {
	for i := range list {
		s.spooledOne(&list[i], written)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backlog.completeRun = s.backlog.lastRun
}

func (s *State) spooledOne(st *Stretch, written bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.changed) == 0 { // otherwise a command is in progress, and packs the client at its end
		defer s.packChanged()
	}
	sess := s.mutableSession(st.ClientID)
	if sess != nil && written && s.moveOut(sess, st) {
		return
	}
	for i := range st.Entries { // the Spool may have records that nobody needs
		s.backlog.released.Add(int64(st.Entries[i].Msg.Cost()))
	}
	if sess == nil {
		return
	}
	if last := sess.spooled.openRun(); last != nil && last.ID == st.Run {
		sess.spooled.open = false
	}
	s.markWaiting(st.ClientID, st.Entries, 0)
}

// moveOut replaces the entries of a stretch by a run, if the session still has them as they were.
// The caller holds s.mu.
func (s *State) moveOut(sess *Session, st *Stretch) bool {
	span := Range{st.Entries[0].Seq, st.Entries[len(st.Entries)-1].Seq}
	last := sess.spooled.openRun()
	if st.Before != 0 {
		span.From = st.Before + 1
		if last == nil || last.ID != st.Run || last.Through != st.Before {
			return false
		}
	}
	first, _ := FindEntry(sess.Entries, span.From)
	end, _ := FindEntry(sess.Entries, span.Through+1)
	n := 0
	for _, e := range sess.Entries[first:end] {
		if e.State == session.Done {
			continue
		}
		if n == len(st.Entries) || e.State != session.Queued || e.Seq != st.Entries[n].Seq ||
			e.Msg != st.Entries[n].Msg {
			return false
		}
		n++
	}
	at, _, overlaps := sess.spooled.find(span)
	if n < len(st.Entries) || overlaps {
		return false
	}
	if sess.spooled == nil {
		sess.spooled = &spooled{newest: [2]uint64{none, none}}
	}
	sp := sess.spooled
	if st.Before != 0 {
		last.Through = span.Through
	} else {
		sp.open = sp.open || at == len(sp.runs)
		sp.runs = slices.Insert(sp.runs, at, Run{st.Run, span})
	}
	sp.advance(s.backlog.period)
	sp.newest[0] = min(sp.newest[0], span.From)
	listed := sp.sums.Listed
	for i := range st.Entries {
		e := &st.Entries[i]
		sp.sums.Add(e, e.Msg.Cost())
		sp.count(e, 1)
		s.backlog.bytes.Add(int64(e.Msg.Cost()))
	}
	s.backlog.listed.Add(int64(sp.sums.Listed - listed))
	sess.ended -= int32(end - first - n)
	sess.Entries = slices.Concat(sess.Entries[:first], sess.Entries[end:]) // frees the old array
	return true
}

const none = math.MaxUint64

// NextPeriod starts a new period of time. The entries that were written in this period and the one
// before are those of FailoverSession.Reroutable.
func (s *State) NextPeriod() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backlog.period++
}

func (sp *spooled) advance(period uint64) {
	for range min(period-sp.period, uint64(len(sp.newest))) {
		sp.newest = [2]uint64{none, sp.newest[0]}
	}
	sp.period = period
}

// Needed says which records of the Spool a snapshot, or any later State, may refer to: those in
// Runs, which are sorted, and all with a greater ID than LastRun.
type Needed struct {
	Runs    []Run
	LastRun uint64
}

// TakeNeeded returns the Needed of the last snapshot that was written, once. After that it returns
// the zero value, by which all records are needed.
func (s *State) TakeNeeded() Needed {
	if n := s.backlog.needed.Swap(nil); n != nil {
		return *n
	}
	return Needed{}
}

// neededRuns returns Needed.Runs for the view of a snapshot.
func (v *view) neededRuns() (runs []Run) {
	for _, sess := range v.allSessions {
		if sp := sess.spooled; sp != nil {
			runs = append(runs, sp.runs...)
			if sp.open {
				runs[len(runs)-1].Through = math.MaxUint64
			}
		}
	}
	slices.SortFunc(runs, func(a, b Run) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.From, b.From))
	})
	return runs
}

// EachSubscriptionElsewhere calls fn, without a lock, for the encoded subscriptions of the
// persistent sessions that a node does not own. fn must not keep its arguments.
func (s *State) EachSubscriptionElsewhere(node string, fn func(id string, subscription []byte)) {
	for id, c := range s.view().all {
		isOwned := c.placement != nil && c.placement.Owner == node
		if isOwned || c.session == nil || c.session.Expiry == 0 {
			continue
		}
		for _, subscription := range c.session.Subscriptions.All() {
			fn(id, subscription)
		}
	}
}

// EachBacklog calls fn, without a lock, for the encoded subscriptions of the sessions for which a
// message would stay on the disk: those with entries there, and those whose client is offline. It
// leaves out the records without entries, which may be millions.
func (s *State) EachBacklog(fn func(subscription []byte, away bool)) {
	v := s.view()
	for id, sess := range v.allSessions {
		away := sess.claimed == 0
		if sess.Expiry > 0 && (sess.spooled != nil || away && v.sessions[id] != nil) {
			for _, subscription := range sess.Subscriptions.All() {
				fn(subscription, away)
			}
		}
	}
}
