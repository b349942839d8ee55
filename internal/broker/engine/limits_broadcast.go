package engine

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fanout"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// This file keeps the fan-out log within the limits that package limits states.

const (
	// reviewInterval is the least time after which a list that has not grown is reviewed again.
	reviewInterval = 10 * time.Second
	// listPrefix and a tenant stand for a list among the ClientIDs of queues.
	listPrefix = "\x00"
)

func (b *Broker) listLimit() int {
	if b.sleepsAtOnce() {
		return 10 << 10
	}
	return memory.Buffer(limits.MaxFanoutBytes)
}

// The caller holds broadcasts.mu for the functions down to admitBroadcast.

// markStored records that the store has a message of the list.
func (q *broadcasts) markStored(m *core.Message) {
	if q.budget.Store(m) {
		syncx.Notify(q.changed)
	}
}

// forgetMessage removes all copies of a message from the list in memory.
func (q *broadcasts) forgetMessage(m *core.Message) {
	for _, bc := range q.list.Copies(m.ID) {
		q.list.Remove(m.ID, bc.Key)
	}
	q.sizes.reset()
	if q.budget.Forget(m) {
		q.room.WakeAll()
	}
}

// admitBroadcast reports whether the limits allow the routed message in the list. If not, the
// sessions in Sessions.absent lose it.
func (b *Broker) admitBroadcast(r *Routed) bool {
	q, m := &b.broadcasts, r.Message()
	account := b.totals.Open(limits.TenantOf(m))
	defer b.totals.Close(account)
	cost := int64(m.Cost())
	denier, borrows := account.Denier(q.budget.Queue(account.Tenant()), cost)
	switch {
	case denier != nil:
		denier.Refuse(limits.QueuedBytes)
		b.loseAtLimit(r, limits.CauseOfAccount(denier))
		return false
	case r.packet.QoS == 0 && q.budget.LacksRoom(m): // its publisher waits for nothing
		b.loseRouted(r, metrics.DropOffline, limits.Cause{})
		return false
	case borrows:
		account.Borrow(cost, b.totals.debtors.Add)
	}
	return true
}

// answerBroadcast ends the wait of a publisher, with waits only when its list has space.
func (b *Broker) answerBroadcast(o *openBroadcast, waits bool) {
	if !waits {
		o.wait.Finish(packets.Success)
		return
	}
	b.wg.Go(func() {
		b.awaitListRoom(b.life, o.Msg)
		o.wait.Finish(packets.Success)
	})
}

func (b *Broker) awaitListRoom(ctx context.Context, m *core.Message) {
	q := &b.broadcasts
	hasRoom := func() bool { return !q.budget.LacksRoom(m) }
	_ = q.room.Until(ctx, &q.mu, hasRoom) // the list has m in any case
}

// listQueues returns the lists as queues, by tenant.
func (b *Broker) listQueues() map[string]limits.ClientQueue {
	q := &b.broadcasts
	q.mu.RLock()
	defer q.mu.RUnlock()
	queues := make(map[string]limits.ClientQueue)
	for _, bc := range q.list.All() {
		tenant := limits.TenantOf(bc.Msg)
		if size := q.budget.Queue(tenant); size.Len > 0 {
			queues[tenant] = limits.ClientQueue{
				ClientID: listPrefix + tenant,
				Bytes:    int64(size.Bytes), Messages: size.Len,
				Oldest: core.Earlier(queues[tenant].Oldest, bc.Msg.ArrivedAt()),
			}
		}
	}
	return queues
}

// stored returns the stored broadcasts of all tenants, the oldest first, and broadcasts.index.
func (q *broadcasts) stored() (list []*fanout.Broadcast, index uint64) {
	q.mu.RLock()
	list = slices.DeleteFunc(q.list.All(), func(bc *fanout.Broadcast) bool {
		return !q.budget.IsStored(bc.Msg)
	})
	index = q.index
	q.mu.RUnlock()
	slices.SortFunc(list, func(x, y *fanout.Broadcast) int {
		return cmp.Or(cmp.Compare(x.Msg.ArrivedAt(), y.Msg.ArrivedAt()),
			cmp.Compare(x.Number, y.Number))
	})
	return list, index
}

// dropListed is dropUnsent for the list of a tenant and the parts of its sessions. It makes all of
// them as short as the longest must become.
func (b *Broker) dropListed(ctx context.Context, tenant string, bytes int64, why limits.Cause,
) int64 {
	account := b.totals.Open(tenant)
	defer b.totals.Close(account)
	before := account.Listed()
	most := max(0, before-bytes)
	if excess := b.listQueues()[tenant].Bytes - most; excess > 0 {
		b.dropBroadcasts(tenant, excess, why)
	}
	for q := range b.sessions.queues() {
		if excess := q.listed - most; q.tenant == tenant && excess > 0 && ctx.Err() == nil {
			b.dropUnsent(ctx, q.ClientID, excess, true, why)
		}
	}
	return max(0, before-account.Listed())
}

// dropBroadcasts drops the oldest broadcasts in the list of a tenant.
func (b *Broker) dropBroadcasts(tenant string, bytes int64, why limits.Cause) {
	list, index := b.broadcasts.stored()
	oldest := limits.OldestBroadcasts(list, tenant, int(bytes))
	isOldest := func(bc *fanout.Broadcast) bool { return oldest[bc.Msg.ID] }
	stays := func(bc *fanout.Broadcast) bool { return !isOldest(bc) }
	b.markLagging(slices.DeleteFunc(list, stays))
	for _, bc := range b.removeBroadcasts(index, isOldest) {
		b.lose(bc, metrics.DropBrokerFull, why)
	}
}

// reviewBroadcasts keeps the list short, until the broker stops. A review visits all subscribers of
// the broadcasts, so the pauses grow with the time that it takes.
func (b *Broker) reviewBroadcasts() {
	var again <-chan time.Time
	for {
		select {
		case <-b.broadcasts.changed:
		case <-again:
		case <-b.life.Done():
			return
		}
		took, isEmpty := b.reviewList()
		again = nil
		if !isEmpty || b.cluster != nil { // no event tells that a cluster has reached the level
			again = time.After(max(reviewInterval, 200*took))
		}
		syncx.Sleep(b.life, 10*took)
	}
}

// reviewList removes the broadcasts that nobody needs, and returns how long it has searched.
func (b *Broker) reviewList() (took time.Duration, isEmpty bool) {
	began := time.Now()
	list, index := b.broadcasts.stored()
	took = time.Since(began)
	if len(list) == 0 && !b.StoresBroadcasts() || b.AwaitSessions(b.life, index) != nil {
		return 0, len(list) == 0
	}
	b.storePositions()
	b.passDenied(list)
	b.broadcasts.mu.RLock()
	overflow := b.broadcasts.budget.Overflow(list)
	b.broadcasts.mu.RUnlock()
	var lastOverflow uint64
	for _, bc := range overflow {
		lastOverflow = max(lastOverflow, bc.Number)
	}
	b.wakeInPortions(func(yield func(string) bool) {
		for id := range b.laggingClients(overflow) {
			if b.backlog.IsReached() || b.journal.refuses() || !yield(id) {
				return
			}
		}
	}, lastOverflow)
	began = time.Now()
	passed := b.passedBroadcasts(list, len(overflow) > 0)
	took += time.Since(began)
	b.removeBroadcasts(index, func(bc *fanout.Broadcast) bool { return passed[bc] })
	if now := b.Nano(); b.clockReliable() {
		hasExpired := func(bc *fanout.Broadcast) bool { return bc.Msg.Expired(now) }
		for _, bc := range b.removeBroadcasts(index, hasExpired) {
			b.lose(bc, metrics.DropExpired, limits.Cause{})
		}
	}
	if len(overflow) > 0 && passed[overflow[0]] {
		syncx.Notify(b.broadcasts.changed) // another list may be too long as well
	}
	return took, len(list) == 0
}

// passDenied lets sessions pass the new broadcasts that their permissions deny; see auth_absent.go.
func (b *Broker) passDenied(list []*fanout.Broadcast) {
	if !b.access.HasAuthorizer() {
		return
	}
	q := &b.broadcasts
	isOld := func(bc *fanout.Broadcast) bool { return bc.Number <= q.reviewed }
	fresh := slices.DeleteFunc(routedHere(list), isOld)
	for _, bc := range fresh {
		q.reviewed = max(q.reviewed, bc.Number)
	}
	b.wakeInPortions(b.deniedClients(fresh), math.MaxUint64)
}

// routedHere returns those of a list that were not read from a store.
func routedHere(list []*fanout.Broadcast) []*fanout.Broadcast {
	isRead := func(bc *fanout.Broadcast) bool { return !bc.RightsEpoch.Set }
	return slices.DeleteFunc(slices.Clone(list), isRead)
}

// passedBroadcasts returns those of a list before which no matching session lies. It also has the
// outdated permissions of the other sessions checked; see auth_absent.go.
func (b *Broker) passedBroadcasts(list []*fanout.Broadcast, overflows bool,
) map[*fanout.Broadcast]bool {
	q := &b.broadcasts
	first := make(map[string]uint64) // the least position, by filter
	var outdated []string
	stamp := access.StampOf(b.access.Epoch().Now())
	lastRouted := b.lastByFilter(routedHere(list))
	for filter := range b.lastByFilter(list) {
		last := lastRouted[filter]
		least := uint64(math.MaxUint64)
		for p := range b.sessions.absent.Members(filter) {
			session := b.sessions.positionOf(p.Member)
			least = min(least, session.lastBroadcast)
			if session.lastBroadcast < last && session.mayCheck && session.rightsStamp != stamp &&
				len(q.toCheck) == 0 {
				outdated = append(outdated, p.Member)
			}
		}
		first[filter] = least
	}
	if len(outdated) > 0 {
		q.toCheck <- outdated // only this goroutine sends, and has found the channel empty
	}
	q.mu.RLock()
	// The next copy is recognised by those in the list.
	expectsCopies := time.Since(q.indexedAt) < dedup.RerouteTimeout && !overflows
	q.mu.RUnlock()
	firstByTopic := lastByTopic(list)
	for topic := range firstByTopic {
		firstByTopic[topic] = math.MaxUint64
		for _, filter := range b.sessions.absent.MatchingFilters(topic) {
			firstByTopic[topic] = min(firstByTopic[topic], first[filter])
		}
	}
	passed := make(map[*fanout.Broadcast]bool)
	for _, bc := range list {
		awaitsCopy := expectsCopies && (bc.FailedAt != 0 || bc.ReroutedAt != 0)
		if !awaitsCopy && bc.Number <= firstByTopic[bc.Msg.TopicName] {
			passed[bc] = true
		}
	}
	return passed
}
