package limits

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// Queues that fill one after another would leave ever less for the next one. So each queue may also
// grow to an equal share, which is the size that the long queues would have if all of them, and one
// more, had grown at the same time. Short queues count only with what they use.
//
// Until the queues have used nine tenths of their space, that growth simply uses what is free. In
// the last tenth, a queue that exceeds a third of the free space borrows. Its messages are stored
// at once, and Run then takes the space back from offline clients that have more than the share,
// starting with the one that has been offline longest. Nothing is taken unless a queue borrows, so
// neither a restore nor another program that fills the disk costs a message.
//
// Space is taken only within the tenant of the queue that borrows, so in the last tenth each tenant
// has a share of its own. Queues without a tenant, including those of system sessions, count as one
// more tenant. A queue for which nobody can make space stops at the size of the space that is still
// free, so that forgotten sessions of many tenants do not fill the store.
//
// Every node decides for its own queues, after asking the others for theirs. It names the size to
// which a queue is shortened, so two nodes that decide alike do not take the space twice.

const (
	// A review is due when the free space has changed by one part in reviewStep.
	reviewStep  = 16
	reviewRetry = time.Second
	// Space is short when at most one part in shortShare is free.
	shortShare = 10
	// minSlack is the least free space that is made in a store which is late in freeing space. With
	// less, a small disk frees only a little at a time, and publishers wait for each step.
	minSlack = 32 << 20
	// returnTimeout is how long a full store has to free the space of dropped messages.
	returnTimeout = 20 * time.Second
	// largeMessage is a payload for which a store must have space to count as not full.
	largeMessage = 1 << 20
)

// BacklogQueue is the queue of an offline client that may lose messages.
type BacklogQueue struct {
	Node, ClientID string
	Bytes          int64
	OfflineFor     time.Duration
}

// BacklogSurvey describes the queues of all nodes.
type BacklogSurvey struct {
	Long      []BacklogQueue
	Bytes     int64 // in all queues, of any kind
	Elsewhere int64 // the part of Bytes that other nodes have
	TakenBack int64 // the bytes that Shorten has dropped since the nodes started
}

// BacklogQueues are the queues of a broker, or of its cluster. Only Run calls these methods.
type BacklogQueues interface {
	// BacklogSurvey lists the queues that have more bytes than floor.
	Survey(ctx context.Context, floor int64) (BacklogSurvey, error)
	// Shorten drops messages until a queue has no more than some bytes. It reports whether it has
	// dropped any.
	Shorten(ctx context.Context, q BacklogQueue, to int64) bool
	// Grown is called when the result of QueueRoom may have risen.
	Grown()
}

// CapacityFile keeps the space in the store, as Capacity counts it, over a restart. Otherwise the
// broker could not tell that another program has taken the space.
type CapacityFile interface {
	// LoadRoom returns 0 if nothing was saved.
	LoadRoom(ctx context.Context) (int64, error)
	SaveRoom(ctx context.Context, bytes int64) error
}

// sharing is the part of a Backlog through which Run and the sessions work together.
type sharing struct {
	last atomic.Pointer[review]
	due  chan struct{}

	mu sync.Mutex // no other lock is taken after it
	// borrowed has, by tenant, the size of the longest queue that has borrowed since the last
	// review.
	borrowed map[string]int64
}

// review is the result of one look at all queues.
type review struct {
	room  int64 // the free space at that time
	share int64 // the size up to which any queue may use the free space
	// tenants has the equal shares of the tenants with long queues. It is nil unless space is
	// short.
	tenants map[string]int64
	covered int64 // up to this size, a queue need not borrow
	// No space is taken back once wanted is free, but always until least is.
	wanted, least int64
}

// newReview decides the shares. room includes the space that the store has still to free.
func newReview(measured, room int64, s *BacklogSurvey) *review {
	r := &review{room: measured, share: equalShare(room, s.Long), covered: math.MaxInt64}
	tenth := (room + s.Bytes) / shortShare
	if room > tenth {
		return r
	}
	r.share = min(r.share, room)
	r.tenants = make(map[string]int64)
	for tenant, queues := range byTenant(s.Long) {
		r.tenants[tenant] = equalShare(room, queues)
	}
	// Space stays short after some was taken back. Otherwise the queues of other tenants could grow
	// into it, and it would be taken again.
	r.wanted = tenth - tenth/reviewStep
	if room < r.wanted-tenth/reviewStep {
		r.covered = room / freeRoomShare
	}
	if measured < room/2 {
		r.least = minSlack
	}
	return r
}

func byTenant(queues []BacklogQueue) map[string][]BacklogQueue {
	tenants := make(map[string][]BacklogQueue)
	for _, q := range queues {
		tenant, _ := naming.SplitTenant(q.ClientID)
		tenants[tenant] = append(tenants[tenant], q)
	}
	return tenants
}

func (r *review) shareOf(tenant string) int64 { return max(r.share, r.tenants[tenant]) }

// exceeds reports whether some queue may be longer than after an earlier review.
func (r *review) exceeds(earlier *review) bool {
	for tenant, share := range r.tenants {
		if share > earlier.shareOf(tenant) {
			return true
		}
	}
	return r.share > earlier.share
}

// shareAt returns the share of a tenant's queues for the free space, and starts a review if that is
// due. The share only falls as queues grow, so no message is dropped because a review is late.
func (l *Backlog) shareAt(room int64, tenant string) int64 {
	last := l.last.Load()
	if last == nil || differs(room, last.room) {
		syncx.Notify(l.due)
	}
	if last == nil { // the largest possible share
		return (room + l.allQueuedBytes()) / (freeRoomShare + 1)
	}
	return last.shareOf(tenant)
}

func differs(now, before int64) bool { return max(now-before, before-now) > before/reviewStep }

// Grew is called when a queue of a tenant that is limited by the store has taken a new message, and
// had some bytes before. It does not block.
func (l *Backlog) Grew(tenant string, from int64) {
	last := l.last.Load()
	if last == nil || from < max(MinCapacity, last.covered) || from > last.tenants[tenant] ||
		!l.store.Pages() {
		return
	}
	s := l.space()
	if s.isFull { // the message was already on its way; publishers wait, so nobody must lose one
		return
	}
	if s.room < notToldYet && from >= s.room/freeRoomShare {
		l.borrow(tenant, from)
	}
}

func (l *Backlog) borrow(tenant string, size int64) {
	l.mu.Lock()
	if l.borrowed == nil {
		l.borrowed = make(map[string]int64)
	}
	l.borrowed[tenant] = max(l.borrowed[tenant], size)
	l.mu.Unlock()
	syncx.Notify(l.due)
}

func (l *Backlog) takeBorrowed() map[string]int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	borrowed := l.borrowed
	l.borrowed = nil
	return borrowed
}

// equalShare returns the share for some free space and the queues that may be shortened. With all
// of them cut to it, one more queue of that size still leaves three times its size free.
func equalShare(room int64, queues []BacklogQueue) int64 {
	slices.SortFunc(queues, func(x, y BacklogQueue) int { return cmp.Compare(y.Bytes, x.Bytes) })
	parts := int64(freeRoomShare + 1)
	for _, q := range queues {
		if q.Bytes <= room/parts {
			break
		}
		room += q.Bytes
		parts++
	}
	return room / parts
}

// reviewer is the state of Run.
type reviewer struct {
	*Backlog
	queues BacklogQueues
	file   CapacityFile
	saved  int64

	// A store frees the space of dropped messages late, often only when it is nearly full. Until
	// then that space counts as free, or the same space would be taken back again and again.
	capacity  int64     // the free space and all queues together
	takenBack int64     // the last Survey.TakenBack
	settled   int64     // the part of it that the store is no longer expected to free
	fullSince time.Time // zero unless the store is full although space was taken back
	// lastBorrowed is sharing.borrowed of the last review that had to take space back.
	lastBorrowed map[string]int64
}

// Run keeps the equal share up to date, and takes space back, until ctx ends. The store limits no
// queue before Run has loaded the file.
func (l *Backlog) Run(ctx context.Context, queues BacklogQueues, file CapacityFile) {
	r := &reviewer{Backlog: l, queues: queues, file: file}
	for r.resume(ctx) != nil {
		if !syncx.Sleep(ctx, reviewRetry) {
			return
		}
	}
	for syncx.Sleep(ctx, r.review(ctx)) && r.awaitReview(ctx) {
	}
}

func (r *reviewer) resume(ctx context.Context) (err error) {
	if r.saved, err = r.file.LoadRoom(ctx); err != nil {
		return err
	}
	if _, err := r.survey(ctx, math.MaxInt64); err != nil {
		return err
	}
	r.room.Resume(r.saved, r.allQueuedBytes())
	return nil
}

func (r *reviewer) survey(ctx context.Context, floor int64) (BacklogSurvey, error) {
	s, err := r.queues.Survey(ctx, floor)
	if err == nil && !r.store.IsReplicated() { // otherwise the backlog has all queues
		r.ofOtherNodes.Store(s.Elsewhere)
	}
	return s, err
}

// review returns the pause that must follow it.
func (r *reviewer) review(ctx context.Context) time.Duration {
	before := r.space()
	if before.room >= notToldYet {
		return 0
	}
	began := time.Now()
	s, err := r.survey(ctx, before.room/(freeRoomShare+1))
	if err != nil {
		syncx.Notify(r.due)
		return reviewRetry
	}
	pause := min(10*time.Since(began), reviewRetry) // it has visited all sessions
	now := r.space()
	if now.room >= notToldYet {
		return pause
	}
	room := r.expectedRoom(now.room, &s)
	result := newReview(now.room, room, &s)
	if last := r.last.Swap(result); last == nil || result.exceeds(last) {
		r.queues.Grown()
	}
	if now.inStore < notToldYet && differs(now.inStore, r.saved) &&
		r.file.SaveRoom(ctx, now.inStore) == nil { // the next review tries again
		r.saved = now.inStore
	}
	r.repay(ctx, result, room, s.Long)
	return pause
}

// repay takes space back for each tenant that has borrowed, from the long queues of that tenant.
func (r *reviewer) repay(ctx context.Context, result *review, room int64, long []BacklogQueue) {
	borrowed, queues := r.takeBorrowed(), byTenant(long)
	for _, tenant := range slices.Sorted(maps.Keys(borrowed)) {
		share := result.tenants[tenant]
		size := min(borrowed[tenant], share)
		if size <= result.covered {
			continue
		}
		r.lastBorrowed = borrowed
		missing := max(result.least, min(freeRoomShare*size+share/reviewStep, result.wanted)) - room
		if taken := r.takeBack(ctx, queues[tenant], share, missing); taken > 0 {
			room += taken
			r.borrow(tenant, size) // the next review finds out whether that was enough
		}
	}
}

// expectedRoom adds the space that the store has still to free to the space that is free.
func (r *reviewer) expectedRoom(room int64, s *BacklogSurvey) int64 {
	r.takenBack = s.TakenBack
	if len(s.Long) == 0 || r.settled > r.takenBack { // the shortage is over, or a node restarted
		r.settled = r.takenBack
	}
	measured := room + s.Bytes
	r.capacity = max(measured, min(r.capacity, measured+r.takenBack-r.settled))
	return r.capacity - s.Bytes
}

// takeBack shortens queues by some bytes together, but none below the share. It returns by how
// much it has shortened them.
func (r *reviewer) takeBack(ctx context.Context, queues []BacklogQueue, share, bytes int64,
) (taken int64) {
	slices.SortStableFunc(queues, func(x, y BacklogQueue) int {
		return cmp.Compare(y.OfflineFor, x.OfflineFor)
	})
	for _, q := range queues {
		part := min(bytes-taken, q.Bytes-share)
		if part > 0 && r.queues.Shorten(ctx, q, q.Bytes-part) {
			taken += part
		}
	}
	return taken
}

// awaitReview returns true when a review is due, and false when ctx has ended.
func (r *reviewer) awaitReview(ctx context.Context) bool {
	for !r.hasWaitedInVain() {
		var check <-chan time.Time
		if r.takenBack > r.settled {
			check = time.After(returnTimeout / 2)
		}
		select {
		case <-r.due:
			return true
		case <-check:
		case <-ctx.Done():
			return false
		}
	}
	r.settled = r.takenBack
	for tenant, size := range r.lastBorrowed {
		r.borrow(tenant, size)
	}
	return true
}

// hasWaitedInVain reports whether the queues keep the store full although space was taken back. A
// dropped message frees little if other queues share its body, so more must be dropped then.
func (r *reviewer) hasWaitedInVain() bool {
	last := r.last.Load()
	switch {
	case r.takenBack == r.settled || r.space().room > last.share/8 || !r.LacksRoom(largeMessage):
		r.fullSince = time.Time{}
	case r.fullSince.IsZero():
		r.fullSince = time.Now()
	case time.Since(r.fullSince) >= returnTimeout:
		r.fullSince = time.Time{}
		return true
	}
	return false
}
