package engine

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/internal/store/spool"
	"github.com/shoalmq/shoal/packets"
)

// A broker with a PagedStore keeps the backlog of a persistent session only there: all unsent
// messages while the client is away, and all but the next ones while it is behind. Entries leave
// memory only after their commit, so reading them needs no write, and clients can empty their
// queues while the disk is full.
//
// Sending needs only the next page. Whatever concerns the whole queue goes through it page by page:
// eachEntryAfter reads it, and a sweep changes it (session_sweep.go).

// PagedStore is a store from which the unsent entries of a session can be read again.
type PagedStore interface {
	// Pages reports whether entries may leave memory at present.
	Pages() bool
	// AfterCommit finishes one count of a, on another goroutine, when ReadPage can read all changes
	// of a session so far.
	AfterCommit(clientID string, a *ack.Pending)
	// ReadPage returns the entries of a page, and the number through which it has read.
	ReadPage(ctx context.Context, p spool.Page) (entries []core.Entry, through uint64, err error)
}

// ErrNotOwner is the error of ReadPage for a session that is not, or not yet, at this node.
var ErrNotOwner = fsm.ErrNotOwner

// UsePaging makes a broker that has not been started keep backlogs in a store.
func (b *Broker) UsePaging(store PagedStore) {
	b.pager = &pager{
		store: store, pages: make(chan struct{}, 16), sweeps: make(chan struct{}, 8),
		earlier: make(chan struct{}, 1),
	}
}

// pager has what the sessions of a broker share for that. Broker.pager is nil without paging.
type pager struct {
	store PagedStore
	// pages and sweeps have an element for each page that is being read or swept, and so limit
	// their memory.
	pages, sweeps chan struct{}
	pace          spool.Pace

	expiring chunks.Schedule // the ClientIDs by Paged.FirstExpiry
	earlier  chan struct{}   // an entry of expiring is new

	restored atomic.Int64 // the bytes that count for staysInStore
}

// paging is the state of a session's paging. It is guarded by the session's lock.
type paging struct {
	evicting bool // a commit is awaited, after which entries leave memory
	// read is closed after the next read. It is nil unless the session's reader runs.
	read chan struct{}
	wake chan struct{} // tells the reader that there may be something else to do
	// first asks for a page although the client is not attached yet.
	first   bool
	sweeps  *sweeping // nil until the first sweep
	inDoubt uint64    // see spool.InDoubtKey
	// groupInDoubt is inDoubt for the lockable entries in a shared store; see fsm.Backlog.
	groupInDoubt uint64
	// counted and countedListed are the part of the session in the backlog; see countPaged.
	counted, countedListed int
	watched                int64 // its time in pager.expiring, or 0
	// unstored is set while the store may lack entries that the session has from an import.
	unstored bool
	// restored is the last entry that the session had at its failover.
	restored uint64
	backlog  fsm.Backlog // only with a shared store
	copies   *groupCopies
	// wills are the stored wills that were in the queue at the start; see Routed.mayRepeat.
	wills map[GroupMessage]struct{}
}

func (s *Session) pagingState() *paging {
	if s.paging == nil {
		s.paging = new(paging)
	}
	return s.paging
}

// mayPageOut reports whether entries may leave memory. QueueDropOldest needs the oldest one at any
// time, a volatile store may lose them, and a move needs those that have arrived since the offer.
// The caller holds s.mu.
func (s *Session) mayPageOut() bool {
	if s.isOffered() || s.paging != nil && s.paging.unstored || s.keepsSharedBacklog() {
		return false
	}
	staysWhole := (s.limits.Core.DropOldest || s.b.isStoreVolatile()) && !s.isStream()
	return s.isPersistent() && !staysWhole && s.b.pager.store.Pages() &&
		(s.phase == phase.Owned || s.phase == phase.Transferring)
}

// hasTinyWindow reports whether even the smallest backlogs go to the disk of a node; see
// shoal.WithBacklogWindow.
func (b *Broker) hasTinyWindow() bool { return b.cfg.PageLen > 0 && b.cfg.PageLen < 16 }

// SpoolRoundBytes returns the size of new backlog at which a node writes it to its disk.
func (b *Broker) SpoolRoundBytes() int64 {
	if b.hasTinyWindow() {
		return int64(b.cfg.PageLen) << 8
	}
	if limit := b.cfg.BacklogLimit; limit > 0 { // what waits does not count yet
		return min(spool.DefaultRoundBytes, limit/16+1)
	}
	return spool.DefaultRoundBytes
}

// RestoresWhole reports whether the queue of a session must be read whole; see mayPageOut.
func (b *Broker) RestoresWhole(clientID string) bool {
	return (b.limits.Load().Core.DropOldest || b.isStoreVolatile()) &&
		!strings.HasPrefix(clientID, streamname.SessionPrefix)
}

// A backlog from before the store was volatile is read into memory if it leaves half of a queue's
// default limits for new messages, and the total stays within 1/restoredShare of the memory.
const (
	maxRestoredLen   = 50_000
	maxRestoredBytes = 32 << 20
	restoredShare    = 16
)

// staysInStore reports whether a backlog is too large to be read from a volatile store, although
// RestoresWhole says so. The caller adds what it reads to pager.restored.
func (b *Broker) staysInStore(backlog core.Size) bool {
	if b.pager == nil || b.limits.Load().Core.DropOldest {
		return false
	}
	limit := b.MemoryLimit()
	return backlog.Len > maxRestoredLen || backlog.Bytes > maxRestoredBytes ||
		limit > 0 && b.pager.restored.Load()+int64(backlog.Bytes) > limit/restoredShare
}

// isStoreVolatile reports whether a crash of the store's server would lose the backlogs.
func (b *Broker) isStoreVolatile() bool {
	teller, ok := b.cfg.Storage.(kv.VolatileTeller)
	return ok && teller.Volatile()
}

// page starts to move entries out of memory or back, if that is due. The caller holds s.mu.
func (s *Session) page(now int64) {
	if s.b.pager == nil {
		return
	}
	if s.paging != nil {
		s.awaitDeletion()
	}
	if s.queue.WantsPage(now) {
		s.startReader()
	}
	if !s.queue.HasExcess(now) || !s.mayPageOut() || s.queue.Reserved() > 0 {
		return
	}
	p := s.pagingState()
	mark := s.queue.Mark()
	if p.evicting || p.first {
		return
	}
	p.evicting = true
	committed := ack.NewPending(func(code packets.ReasonCode) {
		s.mu.Lock()
		defer s.mu.Unlock()
		p.evicting = false
		if len(p.sweepSet().All()) > 0 {
			s.startReader() // see nextSweep
		}
		if code.IsError() || !s.mayPageOut() || p.first {
			return
		}
		now := s.b.Nano()
		if !p.sweepSet().PageOut(&s.queue, mark, now) || s.queue.Mark() != mark {
			s.page(now)
		}
		s.b.journal.PagedChanged(s)
		s.b.pager.watch(s)
	})
	committed.SetLinger(ack.MaxLinger) // otherwise each reading would get a commit of its own
	s.b.pager.store.AfterCommit(s.clientID, committed)
}

// awaitFirstPage reads the first messages for a client that is connecting, so that they follow its
// CONNACK at once.
func (s *Session) awaitFirstPage(ctx context.Context) {
	s.mu.Lock()
	if s.queue.Paged() == nil {
		s.mu.Unlock()
		return
	}
	p := s.pagingState()
	p.first = true
	s.startReader()
	read := p.read
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	select {
	case <-read:
	case <-ctx.Done():
	}
	s.Visit(func() { p.first = false })
}

// startReader starts the goroutine that reads for the session, unless it runs. The caller holds
// s.mu.
func (s *Session) startReader() {
	if p := s.pagingState(); p.read != nil {
		syncx.Notify(p.wake)
	} else if s.b.life.Err() == nil {
		p.read, p.wake = make(chan struct{}), make(chan struct{}, 1)
		s.b.wg.Go(func() {
			for s.readNext(p) {
			}
		})
	}
}

// pageOf returns the range of the entries that are not in memory. The caller holds s.mu.
func (s *Session) pageOf(paged *core.Paged) spool.Page {
	p := s.pagingState()
	page := spool.Page{
		ClientID: s.clientID, Space: sessionkv.Space(s.clientID), From: paged.From,
		Through: paged.Through, InDoubt: p.inDoubt, GroupInDoubt: p.groupInDoubt,
	}
	if s.b.cluster == nil {
		page.GroupInDoubt = p.inDoubt
	}
	return page
}

// readPage reads paged entries, and gives them what the session knows about them. The caller holds
// s.mu, which readPage releases meanwhile.
func (s *Session) readPage(ctx context.Context, page spool.Page) ([]core.Entry, uint64, error) {
	p := s.paging
	taken := p.sweepSet().Taken() // the store may have them until the read ends
	s.mu.Unlock()
	entries, through, err := s.b.pager.store.ReadPage(ctx, page)
	s.mu.Lock()
	entries = slices.DeleteFunc(entries, func(e core.Entry) bool {
		_, found := slices.BinarySearch(taken, e.Seq)
		return found
	})
	for i := range entries {
		e := &entries[i] // see dropGroupDuplicates and FinishFetch
		e.Redelivered = e.Redelivered || e.Share != "" && e.Seq <= p.restored ||
			e.IsLockable() && e.Seq <= s.lastTransferred
	}
	return entries, through, err
}

// stalledPage is what a stalled member of a group reads at a time, for the other members.
const stalledPage = 1024

// readNext reads a page for the client or for a sweep, and reports whether to go on.
func (s *Session) readNext(p *paging) bool {
	s.mu.Lock()
	s.endFinishedSweeps()
	sends := s.queue.Paged() != nil && (p.first || s.queue.WantsPage(s.b.Nano()))
	if s.b.life.Err() != nil || !sends && s.nextSweep() == nil {
		close(p.read)
		p.read, p.wake = nil, nil
		s.mu.Unlock()
		return false
	}
	first := p.first
	waits := sends && s.lacksMemoryForPage()
	sweepsNow := !sends || waits && s.nextSweep() != nil
	s.mu.Unlock()
	if sweepsNow {
		s.sweepPage(p)
		return true
	}
	if waits {
		syncx.Sleep(s.b.life, pageRetry)
		return true
	}
	if !first { // a CONNECT waits for that page
		s.b.pager.pace.Await(s.b.life)
	}
	s.b.pager.pages <- struct{}{} // every holder ends with the broker
	unlocked, err := s.pageIn(p)
	<-s.b.pager.pages
	for _, fn := range unlocked {
		fn()
	}
	s.pauseAfterRead(err)
	return true
}

func (s *Session) pauseAfterRead(err error) {
	if errors.Is(err, ErrNotOwner) {
		syncx.Sleep(s.b.life, RelayInterval)
	} else if err != nil && s.b.life.Err() == nil {
		s.b.log.Error("cannot read a queue from the store; trying again", "client_id", s.clientID,
			"error", err)
		syncx.Sleep(s.b.life, kv.MaxRetryInterval)
	}
}

// pageIn gives the queue its next page, and returns what must be done without the lock. Only the
// reader ends the paged range, so there still is one.
func (s *Session) pageIn(p *paging) (unlocked []func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lacksMemoryForPage() { // since the reader began to wait for its turn
		return nil, nil
	}
	page := s.pageOf(s.queue.Paged())
	page.Limit = s.queue.PageSize(s.b.Nano())
	if w := s.readExtras().stallWatch; s.stalled.Load() || w != nil && w.Redelivers() {
		page.Limit.Len = stalledPage
	}
	entries, through, err := s.readPage(s.b.life, page)
	elsewhere := s.isAtAnotherNode()
	if elsewhere { // nobody must wait for the entries
		entries = nil
		through = s.queue.Paged().Through
		err = nil
	} else if err == nil && s.queue.Paged().From != page.From {
		return nil, nil // more has left memory than when the read began
	}
	close(p.read)
	p.read = make(chan struct{})
	p.first = false
	if err != nil {
		if p.sweepSet().ReadFailed(time.Now(), ErrStoreUnavailable) {
			s.notifyIfQuiescent()
		}
		return nil, err
	}
	if stored := s.b.pager.pace.Add(len(entries)); stored != nil {
		s.b.journal.later(func(packets.ReasonCode) { stored() }, ack.DurabilityQuorum)
	}
	s.b.loaded.Share(entries)
	missing := s.queue.PageIn(entries, through)
	if !elsewhere {
		s.reportMissing(missing)
	}
	s.b.journal.PagedChanged(s)
	s.countPaged()
	for _, w := range p.sweepSet().All() {
		chosen := w.ChoosePagedIn(&s.queue, fsm.Range{From: page.From, Through: through})
		if len(chosen.Entries) > 0 {
			unlocked = append(unlocked, s.carryOut(w, chosen))
		}
	}
	if s.queue.Paged() == nil {
		s.b.pager.watch(s)
		p.sweepSet().AllPagedIn()
	}
	if c := s.conn; c != nil {
		s.sendQueued(s.b.Nano())
		unlocked = append(unlocked, c.Flush)
	}
	return unlocked, nil
}

// reportMissing reports paged entries that the store did not have. The caller holds s.mu.
func (s *Session) reportMissing(n int) {
	if n <= 0 {
		return
	}
	s.b.log.Error("messages of a queue are missing in the store", "client_id", s.clientID, "count", n)
	s.markLoss()
	for range n {
		s.b.drops.Drop(metrics.DroppedEvent{ClientID: s.clientID, Reason: metrics.DropStoreAway})
	}
	s.updateQueuedBytes()
}

// eachEntryAfter calls fn for the entries whose numbers are greater than seq, in order and with
// s.mu held, until it returns false. The queue stays where it is.
func (s *Session) eachEntryAfter(ctx context.Context, seq uint64, fn func(e *core.Entry) bool,
) error {
	return s.eachEntryIn(ctx, seq, math.MaxUint64, fn)
}

// eachEntryIn is eachEntryAfter for the entries up to the number last.
func (s *Session) eachEntryIn(ctx context.Context, seq, last uint64, fn func(e *core.Entry) bool,
) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for more := true; seq < last; {
		paged := s.queue.Paged()
		if paged != nil && seq >= paged.Through {
			paged = nil
		}
		s.queue.EntriesAfter(seq, func(e *core.Entry) bool {
			if e.Seq > last || paged != nil && e.Seq > paged.Through {
				return false
			}
			more = fn(e)
			seq = e.Seq
			return more
		})
		if !more || paged == nil || max(paged.From, seq+1) > last {
			return nil
		}
		page := s.pageOf(paged)
		page.From = max(page.From, seq+1)
		page.Through = min(page.Through, last)
		page.Limit = core.Size{Len: 256, Bytes: 1 << 20}
		entries, through, err := s.readPage(ctx, page)
		for i := range entries {
			if !fn(&entries[i]) {
				return nil
			}
		}
		seq = through
		if err != nil {
			return err
		}
	}
	return nil
}

// hadWill reports whether a stored will was in the queue when the broker started. The caller holds
// s.mu.
func (s *Session) hadWill(e *core.Entry) bool {
	if s.paging == nil {
		return false
	}
	_, had := s.paging.wills[GroupMessage{e.Msg.ID, e.Share}]
	return had
}

// resumePaged gives a session that is not complete yet the entries that stay in the store. The
// caller holds s.mu, unless no other goroutine knows the session yet.
func (s *Session) resumePaged(paged *core.Paged) {
	s.queue.ResumeRange(paged)
	s.updateQueuedBytes()
}

// Replaced lets the entries of a session from RestoreFromColdStart leave memory, after a call of
// Store.Replace. The caller holds s.mu.
func (s *Session) Replaced() {
	if s.paging != nil {
		s.paging.unstored = false
		s.page(s.b.Nano())
	}
}

// beginPaging is called when a session from another node is complete. The caller holds s.mu.
func (s *Session) beginPaging() {
	if s.b.pager != nil {
		s.b.pager.watch(s)
		s.page(s.b.Nano())
	}
}

// sharesBody reports whether an entry for the routed message should refer to a stored body. The ID
// of a stored will does not identify its body for longer than the will is stored.
func (s *Session) sharesBody(batch *Batch, e *core.Entry) bool {
	return s.b.cfg.Paged && batch.recipients > 1 && len(e.Msg.Payload) >= spool.ShareFrom &&
		e.Msg.ID.Origin > storedWillOrigin && s.stores(e)
}
