package engine

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// A broker with a PagedStore keeps the backlog of a persistent session only there: all unsent
// messages while the client is offline, and all but the next ones while it is behind. Entries leave
// memory only after their commit, so reading them needs no write, and clients can empty their
// queues while the disk is full.
//
// Sending needs only the next page. Whatever concerns the whole queue goes through it page by page:
// storedQueue.each reads it, and a sweep changes it (queue_sweep.go).

// PagedStore is a store from which the unsent entries of a session can be read again.
type PagedStore interface {
	// Pages reports whether entries may leave memory at present.
	Pages() bool
	// AfterCommit finishes one count of a, on another goroutine, when ReadPage can read all changes
	// of a session so far.
	AfterCommit(clientID string, a *ack.Pending)
	// ReadPage returns the entries of a page, and the number through which it has read.
	ReadPage(ctx context.Context, p sessionkv.Page,
	) (entries []core.Entry, through uint64, err error)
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
	pace          sessionkv.Pace

	expiring chunks.Schedule // the ClientIDs by Paged.FirstExpiry
	earlier  chan struct{}   // an entry of expiring is new

	restored  atomic.Int64 // the bytes that count for staysInStore
	isCopying atomic.Bool  // watchCopies runs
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
		return min(sessionkv.DefaultRoundBytes, limit/16+1)
	}
	return sessionkv.DefaultRoundBytes
}

// RestoresWhole reports whether the queue of a session must be read whole; see Session.queueMode.
func (b *Broker) RestoresWhole(clientID string) bool {
	return b.isStoreVolatile() && !strings.HasPrefix(clientID, naming.StreamPrefix)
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
	if b.pager == nil {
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

// page starts to move entries out of memory or back. It is the step duePage.
func (q *storedQueue) page(now int64) {
	q.awaitDeletion()
	if q.WantsPage(now) {
		q.startReader()
	}
	isEvicting := q.paging != nil && q.paging.evicting
	if isEvicting || !q.HasExcess(now) || q.Reserved() > 0 || !q.mayPageOut() {
		return
	}
	b, owner, p, mark := q.broker(), q.owner(), q.pagingState(), q.Mark()
	p.evicting = true
	committed := ack.NewPending(func(code packets.ReasonCode) {
		owner.lock()
		defer owner.unlock()
		p.evicting = false
		if len(q.sweepSet().All()) > 0 {
			q.startReader() // see nextSweep
		}
		if code.IsError() || !q.mayPageOut() {
			return
		}
		part, before := mark, q.pagedLen()
		part.KeepsNewest = b.keepsSomeCopies()
		if !q.sweepSet().PageOut(&q.Session, part, b.Nano()) || q.Mark() != mark ||
			part.KeepsNewest && q.pagedLen() > before {
			owner.mark(duePage)
		}
		owner.pagedChanged()
	})
	committed.SetLinger(ack.MaxLinger) // otherwise each reading would get a commit of its own
	b.pager.store.AfterCommit(owner.ClientID(), committed)
}

// pagedLen returns the number of entries that are only in the store.
func (q *storedQueue) pagedLen() int {
	if paged := q.Paged(); paged != nil {
		return paged.Len
	}
	return 0
}

func (q *storedQueue) mayPageOut() bool {
	return (q.paging == nil || !q.paging.first && !q.paging.unstored) && q.mode().mayPageOut
}

// setUnstored keeps all entries in memory while the store may lack them.
func (q *storedQueue) setUnstored(unstored bool) {
	if unstored || q.paging != nil {
		q.pagingState().unstored = unstored
		q.owner().mark(duePage)
	}
}

// awaitFirstPage reads the first messages for a client that is connecting, so that they follow its
// CONNACK at once.
func (q *storedQueue) awaitFirstPage(ctx context.Context) {
	if q.Paged() == nil {
		return
	}
	p := q.pagingState()
	p.first = true
	q.startReader()
	read := p.read
	q.owner().unlock()
	select {
	case <-read:
	case <-time.After(time.Second):
	case <-ctx.Done():
	}
	q.owner().lock()
	p.first = false
}

// startReader starts the goroutine that reads for the session, unless it runs.
func (q *storedQueue) startReader() {
	if p := q.pagingState(); p.read != nil {
		syncx.Notify(p.wake)
	} else if q.broker().life.Err() == nil {
		p.read, p.wake = make(chan struct{}), make(chan struct{}, 1)
		q.broker().wg.Go(func() {
			for q.readNext(p) {
			}
		})
	}
}

// pageOf returns the range of the entries that are not in memory.
func (q *storedQueue) pageOf(paged *core.Paged) sessionkv.Page {
	p, id := q.pagingState(), q.owner().ClientID()
	return sessionkv.Page{
		ClientID: id, Space: sessionkv.Space(id), From: paged.From, Through: paged.Through,
		InDoubt: p.inDoubt, GroupInDoubt: p.groupInDoubt,
	}
}

// readPage reads paged entries, and gives them what the session knows about them.
func (q *storedQueue) readPage(ctx context.Context, page sessionkv.Page,
) ([]core.Entry, uint64, error) {
	taken := q.sweepSet().Taken() // the store may have them until the read ends
	q.owner().unlock()
	entries, through, err := q.broker().pager.store.ReadPage(ctx, page)
	q.owner().lock()
	entries = slices.DeleteFunc(entries, func(e core.Entry) bool {
		_, found := slices.BinarySearch(taken, e.Seq)
		return found
	})
	lastTransferred := q.mode().lastTransferred
	for i := range entries {
		e := &entries[i] // see dropGroupDuplicates and FinishFetch
		e.Redelivered = e.Redelivered || e.Share != "" && e.Seq <= q.paging.restored ||
			e.IsLockable() && e.Seq <= lastTransferred
	}
	return entries, through, err
}

// stalledPage is what a stalled member of a group reads at a time, for the other members.
const stalledPage = 1024

// readNext reads a page for the client or for a sweep, and reports whether to go on. It runs on the
// goroutine of the reader, like pageIn and sweepPage, and takes the lock itself.
func (q *storedQueue) readNext(p *paging) bool {
	b, owner := q.broker(), q.owner()
	owner.lock()
	q.endFinishedSweeps()
	sends := q.Paged() != nil && (p.first || q.WantsPage(b.Nano()))
	if b.life.Err() != nil || !sends && q.nextSweep() == nil {
		close(p.read)
		p.read, p.wake = nil, nil
		owner.unlock()
		return false
	}
	first := p.first
	waits := sends && q.lacksMemoryForPage()
	sweepsNow := !sends || waits && q.nextSweep() != nil
	owner.unlock()
	if sweepsNow {
		q.sweepPage(p)
		return true
	}
	if waits {
		syncx.Sleep(b.life, pageRetry)
		return true
	}
	if !first { // a CONNECT waits for that page
		b.pager.pace.Await(b.life)
	}
	b.pager.pages <- struct{}{} // every holder ends with the broker
	unlocked, err := q.pageIn(p)
	<-b.pager.pages
	for _, fn := range unlocked {
		fn()
	}
	q.pauseAfterRead(err)
	return true
}

func (q *storedQueue) pauseAfterRead(err error) {
	b := q.broker()
	if errors.Is(err, ErrNotOwner) {
		syncx.Sleep(b.life, RelayInterval)
	} else if err != nil && b.life.Err() == nil {
		b.log.Error("cannot read a queue from the store; trying again",
			"client_id", q.owner().ClientID(), "error", err)
		syncx.Sleep(b.life, kv.MaxRetryInterval)
	}
}

// pageIn gives the queue its next page, and returns what must be done without the lock. Only the
// reader ends the paged range, so there still is one.
func (q *storedQueue) pageIn(p *paging) (unlocked []func(), err error) {
	b, owner := q.broker(), q.owner()
	owner.lock()
	defer owner.unlock()
	if q.lacksMemoryForPage() { // since the reader began to wait for its turn
		return nil, nil
	}
	page := q.pageOf(q.Paged())
	page.Limit = q.PageSize(b.Nano())
	if q.mode().isStalled {
		page.Limit.Len = stalledPage
	}
	entries, through, err := q.readPage(b.life, page)
	elsewhere := q.mode().isElsewhere
	if elsewhere { // nobody must wait for the entries
		entries = nil
		through = q.Paged().Through
		err = nil
	} else if err == nil && q.Paged().From != page.From {
		return nil, nil // more has left memory than when the read began
	}
	close(p.read)
	p.read = make(chan struct{})
	p.first = false
	if err != nil {
		q.sweepSet().ReadFailed(time.Now(), ErrStoreUnavailable)
		return nil, err
	}
	if stored := b.pager.pace.Add(len(entries)); stored != nil {
		b.journal.later(func(packets.ReasonCode) { stored() }, ack.DurabilityQuorum)
	}
	b.loaded.Share(entries)
	missing := q.PageIn(entries, through)
	if !elsewhere {
		owner.reportMissing(missing)
	}
	owner.pagedChanged()
	if q.sweepSet().Running(sweeps.Oldest) != nil {
		q.DropSurplus() // unlike the sweep, this lets the newer entries leave memory meanwhile
	}
	for _, w := range q.sweepSet().All() {
		chosen := w.ChoosePagedIn(&q.Session, fsm.Range{From: page.From, Through: through})
		if len(chosen.Entries) > 0 {
			unlocked = append(unlocked, owner.carryOut(w, chosen, false))
		}
	}
	if q.Paged() == nil {
		q.sweepSet().AllPagedIn()
	}
	owner.mark(dueSend)
	return unlocked, nil
}

// lacksMemoryForPage reports whether the paged entries are so large that they must wait for memory.
func (q *storedQueue) lacksMemoryForPage() bool {
	paged := q.Paged()
	return paged.Bytes/limits.LargeMessage > paged.Len && q.mode().waitsForMemory
}
