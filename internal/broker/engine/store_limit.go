package engine

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// When the backlog on the disk has reached its limit, a message that would add to it is refused
// before any subscriber gets it, as while the store fails. Clients that keep up are not affected.

var errBacklogFull = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason:     "the broker has no room for more queued messages, or retained ones; publish again later",
}

// backlogLimit has the state of that limit.
type backlogLimit struct {
	paged atomic.Int64 // the cost of the paged entries of this node's sessions
	// shortAt is the limit while a disk has little room, and otherwise 0.
	shortAt atomic.Int64
	filters atomic.Pointer[backlogFilters]

	freeOnDisks atomic.Pointer[int64] // see SetDiskRoom
	room        quota.Room
	long        longQueues
}

// backlogFilters are the filters of the sessions, on any node, that are away or behind.
type backlogFilters struct {
	index      *topics.Index[struct{}]
	validUntil time.Time
}

// countPaged updates the sum of paged entries. The caller holds s.mu.
func (s *Session) countPaged() {
	now := 0
	p := s.pagingState()
	if paged := s.queue.Paged(); paged != nil && s.phase.Lives() {
		now = paged.Bytes
	}
	s.b.backlog.paged.Add(int64(now - p.counted))
	p.counted = now
}

// hasWholeBacklog reports whether this node's disk has the backlogs of all nodes.
func (b *Broker) hasWholeBacklog() bool { return b.cluster != nil && b.cluster.sharedWriter == nil }

// BacklogBytes returns the size of the queued messages that are not in memory, and the limit for
// it, 0 if there is none.
func (b *Broker) BacklogBytes() (bytes, limit int64) {
	bytes = b.backlog.paged.Load()
	if b.hasWholeBacklog() {
		bytes, _ = b.cluster.State().SpooledBytes()
	}
	if short := b.backlog.shortAt.Load(); short > 0 {
		return bytes, min(short, cmp.Or(b.cfg.BacklogLimit, math.MaxInt64))
	}
	return bytes, b.cfg.BacklogLimit
}

// reportedBacklog is BacklogBytes with the limit that the room in the Storage sets. Shards have
// no common limit, and the status names one that is full.
func (b *Broker) reportedBacklog() (bytes, limit int64) {
	bytes, limit = b.BacklogBytes()
	if w := b.journal.KVWriter(); w != nil && !b.IsSharded() {
		if room, near := w.Room(); room == 0 {
			limit = metrics.NoRoom
		} else if near {
			limit = min(bytes+room, cmp.Or(limit, math.MaxInt64))
		}
	}
	return bytes, limit
}

// LimitBacklog sets the limit that the disks of the nodes require, 0 for none.
func (b *Broker) LimitBacklog(bytes int64) { b.backlog.shortAt.Store(bytes) }

func (b *Broker) isBacklogFull() bool { return b.lacksRoom(0) }

// lacksRoom reports whether the backlog is at its limit, or the store has no room for a payload.
func (b *Broker) lacksRoom(payload int) bool {
	if w := b.journal.KVWriter(); w != nil && w.LacksRoom(payload) {
		return true
	}
	if b.cfg.BacklogLimit == 0 && b.backlog.shortAt.Load() == 0 {
		return false
	}
	bytes, limit := b.BacklogBytes()
	return limit > 0 && bytes >= limit
}

// exceedsBacklog reports whether the routed message would add to a backlog that is at its limit.
func (b *Broker) exceedsBacklog(batch *Batch) bool {
	r := &batch.routed
	if r.QoS() == 0 || !b.lacksRoom(sizeOfPublish(r.packet)) {
		return false
	}
	if b.hasWholeBacklog() {
		return len(b.backlogFilters().AppendMatches(nil, r.packet.TopicName)) > 0
	}
	batch.match()
	for _, t := range batch.matches {
		var members []*Subscription
		online := false
		switch t := t.(type) {
		case *Subscription:
			members = append(members, t)
		case *Group:
			online = t.Count().Online > 0
			members = t.members.All()
		}
		if slices.ContainsFunc(members, func(m *Subscription) bool {
			return r.isQueuedFor(m) && m.s.addsToBacklog(online)
		}) {
			return true
		}
	}
	return batch.queuesForAbsent(func(string) bool { return true })
}

// addsToBacklog reports whether a message for the session would stay in the store. othersOnline
// tells that other members of a group take the messages of a client that is away.
func (s *Session) addsToBacklog(othersOnline bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == nil {
		return s.isPersistent() && !othersOnline
	}
	return s.queue.Paged() != nil
}

// backlogFilters returns the index of backlogFilters. Building it visits all sessions, so it is
// used for fifty times as long as that has taken, and also while the next one is being built.
func (b *Broker) backlogFilters() *topics.Index[struct{}] {
	began := time.Now()
	old := b.backlog.filters.Load()
	if old != nil {
		extended := &backlogFilters{old.index, began.Add(time.Minute)}
		if began.Before(old.validUntil) || !b.backlog.filters.CompareAndSwap(old, extended) {
			return old.index
		}
	}
	type wanted struct {
		subscription []byte
		away         bool
	}
	var list []wanted
	b.cluster.State().EachBacklog(func(subscription []byte, away bool) {
		list = append(list, wanted{subscription, away})
	})
	index := topics.NewIndex[struct{}]()
	for _, w := range list {
		sub, _ := b.readSubscription(ReservedPrefix, codec.NewReader(w.subscription))
		if sub != nil && sub.qos > 0 && !(sub.shared && w.away && b.othersOnline(sub.filter)) {
			index.Add(sub.match(), struct{}{})
		}
	}
	valid := max(100*time.Millisecond, 50*time.Since(began))
	b.backlog.filters.Store(&backlogFilters{index, began.Add(valid)})
	return index
}
