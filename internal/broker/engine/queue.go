package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// storedQueue is a session's queue, of which a part may be only in the store. The core.Session has
// the entries in memory, and the sums of the others. The methods here move entries out of memory
// and back (queue_paging.go), change them where they are (queue_sweep.go, queue_expiry.go,
// queue_trim.go), and describe them for the store (queue_store.go). They know nothing of clients,
// subscriptions or the cluster.
//
// The lock of the owner guards the queue. Callers hold it, and a method that waits for the store
// releases it meanwhile.
type storedQueue struct {
	core.Session
	paging *paging // nil until it is needed
}

// queueOwner is all that a storedQueue knows of its session; see session_queue.go.
type queueOwner interface {
	core.Log
	ClientID() string
	broker() *Broker
	lock()
	unlock()
	Visit(func())
	mark(due)

	queueMode() queueMode
	// carryOut gives reserved entries their fates. The caller calls unlocked without the lock.
	carryOut(w *sweeps.Sweep, chosen sweeps.Chosen, arePaged bool) (unlocked func())
	reportMissing(entries int)
	pagedChanged()
}

// queueMode is what a queue may do at one moment.
type queueMode struct {
	lives, isComplete bool // isComplete: no entries are still to come from another node
	mayPageOut        bool
	isAboutToMove     bool // housekeeping must wait
	isElsewhere       bool // another node has the queue, so nothing needs to be read any more
	keepsExpired      bool
	waitsForMemory    bool // large messages must stay in the store
	isStalled         bool // the entries are read for the other members of a group
	// lastTransferred is the last entry that has come from another node.
	lastTransferred uint64
}

// owner needs no field, for which a Session has no space.
func (q *storedQueue) owner() queueOwner { return q.Log().(queueOwner) }
func (q *storedQueue) broker() *Broker   { return q.owner().broker() }
func (q *storedQueue) mode() queueMode   { return q.owner().queueMode() }

// paging is the state of a queue that is, or was, partly in the store.
type paging struct {
	evicting bool // a commit is awaited, after which entries leave memory
	first    bool // a page is wanted although the client is not attached yet
	unstored bool // the store may lack entries that the queue has from an import
	// read is closed after the next read. It is nil unless the queue's reader runs.
	read    chan struct{}
	wake    chan struct{} // tells the reader that there may be something else to do
	sweeps  *sweeping     // nil until the first sweep
	inDoubt uint64        // see sessionkv.InDoubtKey
	// groupInDoubt is inDoubt for the lockable entries; see fsm.Backlog.
	groupInDoubt uint64
	// counted and countedListed are the part of the queue in the backlog; see watchPaged.
	counted, countedListed int
	watched                int64              // its time in pager.expiring, or 0
	restored               uint64             // the last entry that the queue had at its failover
	backlog                fsm.Backlog        // only with a shared store
	sums                   *sessionkv.Summary // nil until a single broker needs it
	// wills are the stored wills that were in the queue at the start; see Routed.mayRepeat.
	wills map[GroupMessage]struct{}
}

func (q *storedQueue) pagingState() *paging {
	if q.paging == nil {
		q.paging = new(paging)
	}
	return q.paging
}

// isIdle is the part of Session.isIdle for paging.
func (q *storedQueue) isIdle() bool {
	p := q.paging
	return p == nil || (p.sweeps == nil || !p.sweeps.paused && p.sweeps.IsIdle()) &&
		!p.evicting && p.read == nil && !p.first && !p.unstored && p.wills == nil
}

// code writes or reads the state of the paging, for the record of a hibernating session.
func (q *storedQueue) code(c *codec.Coder) {
	if !codec.Pointer(c, &q.paging) {
		return
	}
	p := q.paging
	if codec.Pointer(c, &p.sums) {
		p.sums.Code(c)
	}
	codec.Numbers(c, &p.inDoubt, &p.groupInDoubt, &p.restored)
	codec.Numbers(c, &p.counted, &p.countedListed)
	codec.Numbers(c, &p.watched)
	if b := &p.backlog; c.Has(*b != fsm.Backlog{}) {
		codec.Numbers(c, &b.LastPaged, &b.InDoubt, &b.GroupInDoubt, &b.Newer, &b.Older)
		codec.Numbers(c, &b.Since)
	}
}

// each calls fn for the entries whose numbers are greater than seq, up to last, in order and until
// it returns false. The entries stay where they are.
func (q *storedQueue) each(ctx context.Context, seq, last uint64, fn func(*core.Entry) bool) error {
	for more := true; seq < last; {
		paged := q.Paged()
		if paged != nil && seq >= paged.Through {
			paged = nil
		}
		q.EntriesAfter(seq, func(e *core.Entry) bool {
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
		page := q.pageOf(paged)
		page.From = max(page.From, seq+1)
		page.Through = min(page.Through, last)
		page.Limit = core.Size{Len: 256, Bytes: 1 << 20}
		entries, through, err := q.readPage(ctx, page)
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

// firstArrival returns when the oldest message of the queue arrived.
func (q *storedQueue) firstArrival() (at int64) {
	if paged := q.Paged(); paged != nil {
		at = paged.ArrivedAt
	}
	q.EntriesAfter(0, func(e *core.Entry) bool {
		at = core.Earlier(at, e.Msg.ArrivedAt())
		return false
	})
	return at
}

// recount reads the paged entries, and stops counting those that the store has lost, unless
// mayChange fails by then.
func (q *storedQueue) recount(ctx context.Context, mayChange func() error) error {
	if q.Paged() == nil {
		return nil
	}
	before, found := *q.Paged(), core.Paged{}
	err := q.each(ctx, before.From-1, before.Through, func(e *core.Entry) bool {
		found.Add(e, e.Msg.Cost())
		return true
	})
	now := q.Paged()
	if err != nil || now == nil {
		return err
	}
	if now.From != before.From || mayChange() != nil {
		return ErrSessionBusy
	}
	q.ForgetPaged(core.Size{Len: before.Len - found.Len, Bytes: before.Bytes - found.Bytes})
	q.owner().reportMissing(before.Len - found.Len)
	q.owner().pagedChanged()
	return nil
}
