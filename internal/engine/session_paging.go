package engine

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/metrics"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/internal/spool"
	"github.com/shoalmq/shoal/internal/syncx"
	"github.com/shoalmq/shoal/packets"
)

// A broker with a PagedStore keeps the backlog of a persistent session only there: all unsent
// messages while the client is away, and all but the next ones while it is behind. Entries leave
// memory only after their commit, so reading them never waits for a write, and clients can empty
// their queues while the disk is full.
//
// Sending needs only the next page. The rare operations that need the whole queue run through
// whenWhole, which reads it first.

// PagedStore is a store from which the unsent entries of a session can be read again.
type PagedStore interface {
	// Pages reports whether entries may leave memory at present.
	Pages() bool
	// AfterCommit finishes one count of a, on another goroutine, when ReadPage can read all changes
	// so far.
	AfterCommit(a *ack.Pending)
	// ReadPage returns the entries of a page, and the number through which it has read.
	ReadPage(ctx context.Context, p spool.Page) (entries []core.Entry, through uint64, err error)
}

// ErrNotOwner is the error of ReadPage for a session that is not, or not yet, at this node.
var ErrNotOwner = fsm.ErrNotOwner

// UsePaging makes a broker that has not been started keep backlogs in a store.
func (b *Broker) UsePaging(store PagedStore) {
	b.pager = &pager{
		store: store, pages: make(chan struct{}, 16), wholes: make(chan struct{}, 2),
		expiring: make(map[*Session]int64), earlier: make(chan struct{}, 1),
	}
}

// pager has what the sessions of a broker share for that. Broker.pager is nil without paging.
type pager struct {
	store PagedStore
	// pages and wholes have an element for each read in progress, and so limit their memory.
	pages, wholes chan struct{}

	mu       sync.Mutex
	expiring map[*Session]int64 // Paged.FirstExpiry of the sessions that have one
	earlier  chan struct{}      // an entry of expiring is new
}

// paging is the state of a session's paging. It is guarded by the session's lock.
type paging struct {
	evicting bool // a commit is awaited, after which entries leave memory
	// read is closed after the next read. It is nil unless the session's reader runs.
	read chan struct{}
	// first asks for a page although the client is not attached yet.
	first   bool
	whole   []func() (unlocked func()) // see whenWhole
	inDoubt uint64                     // see spool.InDoubtKey
	counted int                        // see countPaged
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
// time, and a move needs those that have arrived since the offer. The caller holds s.mu.
func (s *Session) mayPageOut() bool {
	if s.offered != nil && s.conn == nil && s.b.cluster.MoveMayCommit(s.offered.at) ||
		s.paging != nil && s.paging.unstored || s.b.keepsSharedBacklogs() {
		return false
	}
	return s.isPersistent() && !s.limits.core.DropOldest && s.b.pager.store.Pages() &&
		(s.phase == PhaseOwned || s.phase == PhaseTransferring)
}

// hasTinyWindow reports whether a test wants even the smallest backlogs paged; see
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

// RestoresWhole reports whether a failover must read whole queues; see mayPageOut.
func (b *Broker) RestoresWhole() bool { return b.limits.Load().core.DropOldest }

// page starts to move entries out of memory or back, if that is due. The caller holds s.mu.
func (s *Session) page(now int64) {
	if s.b.pager == nil {
		return
	}
	if s.queue.WantsPage(now) {
		s.startReader()
	}
	if !s.queue.HasExcess(now) || !s.mayPageOut() || s.queue.Reserved() > 0 {
		return
	}
	p, mark := s.pagingState(), s.queue.Mark()
	if p.evicting || p.first || len(p.whole) > 0 {
		return
	}
	p.evicting = true
	s.b.pager.store.AfterCommit(ack.NewPending(func(code packets.ReasonCode) {
		s.mu.Lock()
		defer s.mu.Unlock()
		p.evicting = false
		if code.IsError() || !s.mayPageOut() || p.first || len(p.whole) > 0 {
			return
		}
		now := s.b.Nano()
		if !s.queue.PageOut(mark, now, s.b.cluster != nil) || s.queue.Mark() != mark {
			s.page(now)
		}
		s.b.journal.PagedChanged(s)
		s.b.pager.watch(s)
	}))
}

// whenWhole reads the whole of a queue that is paged, and calls fn with s.mu held before any of it
// is sent. If fn returns a function, that is called without the lock. The caller holds s.mu.
func (s *Session) whenWhole(fn func() (unlocked func())) {
	p := s.pagingState()
	p.whole = append(p.whole, fn)
	s.startReader()
}

// wholeTimeout is how long visitWhole waits for a store that cannot be read.
const wholeTimeout = 30 * time.Second

// visitWhole is Visit with the whole queue in memory. After an error, fn is not called.
func (s *Session) visitWhole(ctx context.Context, fn func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queue.Paged() == nil {
		fn()
		return nil
	}
	called, cancelled := make(chan struct{}), false
	s.whenWhole(func() func() {
		if !cancelled {
			fn()
			close(called)
		}
		return nil
	})
	s.mu.Unlock()
	timer := time.NewTimer(wholeTimeout)
	defer timer.Stop()
	select {
	case <-called:
	case <-ctx.Done():
	case <-timer.C:
	}
	s.mu.Lock()
	select {
	case <-called:
		return nil
	default:
		cancelled = true
		return ErrStoreUnavailable
	}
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
	if p := s.pagingState(); p.read == nil && s.b.life.Err() == nil {
		p.read = make(chan struct{})
		s.b.wg.Go(func() {
			for s.readNext(p) {
			}
		})
	}
}

// pageOf returns the range of the entries that are not in memory. The caller holds s.mu.
func (s *Session) pageOf(paged *core.Paged) spool.Page {
	return spool.Page{
		ClientID: s.clientID, Space: SessionSpace(s.clientID), From: paged.From,
		Through: paged.Through, InDoubt: s.pagingState().inDoubt,
	}
}

// stalledPage is what a stalled member of a group reads at a time, for the other members.
const stalledPage = 1024

// readNext reads a page or the whole queue, and reports whether to go on.
func (s *Session) readNext(p *paging) bool {
	s.mu.Lock()
	now, turns := s.b.Nano(), s.b.pager.wholes
	paged, whole := s.queue.Paged(), len(p.whole) > 0
	if s.b.life.Err() != nil || paged == nil || !whole && !p.first && !s.queue.WantsPage(now) {
		close(p.read)
		p.read = nil
		s.mu.Unlock()
		return false
	}
	page := s.pageOf(paged)
	if !whole {
		if page.Limit, turns = s.queue.PageSize(now), s.b.pager.pages; s.stalled.Load() {
			page.Limit.Len = stalledPage
		}
	}
	s.mu.Unlock()

	turns <- struct{}{} // every holder ends with the broker
	entries, through, err := s.b.pager.store.ReadPage(s.b.life, page)
	unlocked := s.finishRead(p, &page, entries, through, err)
	<-turns
	for _, fn := range unlocked {
		fn()
	}
	if errors.Is(err, ErrNotOwner) {
		syncx.Sleep(s.b.life, RelayInterval)
	} else if err != nil && s.b.life.Err() == nil {
		s.b.log.Error("cannot read a queue from the store; trying again", "client_id", s.clientID,
			"error", err)
		syncx.Sleep(s.b.life, kv.MaxRetryInterval)
	}
	return true
}

// finishRead gives the queue what was read, and returns what must be done without the lock.
func (s *Session) finishRead(p *paging, page *spool.Page, entries []core.Entry, through uint64,
	err error,
) (unlocked []func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	elsewhere := s.phase == PhaseMoved || s.phase == PhaseEvicted || s.IsOutdated()
	if elsewhere { // the entries are no longer this node's, and nobody must wait for them
		entries, through, err = nil, s.queue.Paged().Through, nil
	} else if err == nil &&
		(s.queue.Paged().From != page.From || len(p.whole) > 0 && page.Limit.Len > 0) {
		return nil // more has left memory, or is needed, than when the read began
	}
	close(p.read)
	p.read, p.first = make(chan struct{}), false
	if err != nil {
		return nil
	}
	for i := range entries {
		e := &entries[i] // see dropGroupDuplicates
		e.Redelivered = e.Redelivered || e.Share != "" && e.Seq <= p.restored
	}
	if missing := s.queue.PageIn(entries, through); missing > 0 && !elsewhere {
		s.b.log.Error("messages of a queue are missing in the store", "client_id", s.clientID,
			"count", missing)
		for range missing {
			s.b.Drop(metrics.DroppedEvent{ClientID: s.clientID, Reason: metrics.DropStoreAway})
		}
		s.updateQueuedBytes()
	}
	s.b.journal.PagedChanged(s)
	s.countPaged()
	if s.queue.Paged() == nil {
		whole := p.whole
		p.whole = nil
		for _, fn := range whole {
			if later := fn(); later != nil {
				unlocked = append(unlocked, later)
			}
		}
		s.b.pager.watch(s)
		if len(whole) > 0 {
			s.page(s.b.Nano())
		}
	}
	if c := s.conn; c != nil {
		s.pump(s.b.Nano())
		unlocked = append(unlocked, c.Flush)
	}
	return unlocked
}

// eachEntryAfter calls fn for the entries whose numbers are greater than seq, in order and with
// s.mu held, until it returns false. The queue stays where it is.
func (s *Session) eachEntryAfter(ctx context.Context, seq uint64, fn func(e *core.Entry) bool,
) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for more := true; ; {
		paged := s.queue.Paged()
		if paged != nil && seq >= paged.Through {
			paged = nil
		}
		s.queue.EntriesAfter(seq, func(e *core.Entry) bool {
			if paged != nil && e.Seq > paged.Through {
				return false
			}
			seq, more = e.Seq, fn(e)
			return more
		})
		if !more || paged == nil {
			return nil
		}
		page := s.pageOf(paged)
		page.From, page.Limit = max(page.From, seq+1), core.Size{Len: 256, Bytes: 1 << 20}
		s.mu.Unlock()
		entries, through, err := s.b.pager.store.ReadPage(ctx, page)
		s.mu.Lock()
		for i := range entries {
			if !fn(&entries[i]) {
				return nil
			}
		}
		if seq = through; err != nil {
			return err
		}
	}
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
	return s.b.cfg.Paged && len(batch.matches) > 1 && len(e.Msg.Payload) >= spool.ShareFrom &&
		e.Msg.ID.Origin > storedWillOrigin && s.stores(e)
}

// watch records the size of the paged messages of a session, and when they expire. The caller holds
// s.mu.
func (p *pager) watch(s *Session) {
	s.countPaged()
	paged := s.queue.Paged()
	p.mu.Lock()
	defer p.mu.Unlock()
	if paged == nil || paged.FirstExpiry == 0 || !s.phase.lives() {
		delete(p.expiring, s)
	} else if p.expiring[s] != paged.FirstExpiry {
		p.expiring[s] = paged.FirstExpiry
		syncx.Notify(p.earlier)
	}
}

// due returns the sessions with paged messages that have expired, and the time until the next one.
func (p *pager) due(now int64) (list []*Session, next time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	next = math.MaxInt64
	for s, at := range p.expiring {
		if at < now {
			list = append(list, s)
		} else {
			next = min(next, time.Duration(at-now))
		}
	}
	return list, next
}

// removeExpired gives the space of expired messages back, until the broker stops. It must read a
// whole queue for that, so it pauses for twenty times as long as it has worked.
func (b *Broker) removeExpired() {
	for {
		began := time.Now()
		list, next := b.pager.due(b.Nano())
		for _, s := range list {
			// After an error the session stays due.
			_ = s.visitWhole(b.life, func() {
				if s.phase == PhaseOwned || s.phase == PhaseTransferring && !s.isMoving() {
					s.queue.RemoveExpired(b.Nano())
				}
			})
		}
		pause := max(time.Second, 20*time.Since(began))
		if !syncx.Sleep(b.life, pause) {
			return
		}
		if len(list) > 0 {
			continue
		}
		select {
		case <-b.pager.earlier:
		case <-time.After(min(next-pause, 24*time.Hour)):
		case <-b.life.Done():
			return
		}
	}
}
