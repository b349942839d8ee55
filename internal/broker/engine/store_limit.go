package engine

import (
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// limits.Backlog has the limit of the queues on the disk. This file finds out whether a message
// would add to them.

var errBacklogFull = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason:     "the broker has no space for more queued messages, or retained ones; publish again later",
}

// Backlog returns the size and the limit of the queues that are not in memory.
func (b *Broker) Backlog() *limits.Backlog { return b.backlog }

// backlogStore implements limits.BacklogStore.
type backlogStore Broker

func (b *backlogStore) Writer() *kv.Writer { return b.journal.KVWriter() }
func (b *backlogStore) IsSharded() bool    { return (*Broker)(b).IsSharded() }
func (b *backlogStore) Pages() bool        { return (*Broker)(b).PagesQueues() }
func (b *backlogStore) QueuedBytes() int64 { return b.totals.UsedByAll(limits.QueuedBytes) }

func (b *backlogStore) IsReplicated() bool {
	return b.cluster != nil && b.cluster.sharedWriter == nil
}

func (b *backlogStore) ReplicatedBytes() (bytes, listed int64) {
	bytes, _ = b.cluster.State().SpooledBytes()
	return bytes, b.cluster.State().SpooledListedBytes()
}

// exceedsBacklog reports whether the routed message would add to a backlog that is at its limit.
func (b *Broker) exceedsBacklog(batch *Batch) bool {
	r := &batch.routed
	if r.QoS() == 0 || !b.backlog.LacksRoom(r.size()) {
		return false
	}
	if (*backlogStore)(b).IsReplicated() {
		return len(b.storedFiltersFor(r.packet.TopicName)) > 0
	}
	batch.match()
	for _, t := range batch.matches {
		if r.addsToBacklogOf(t) {
			return true
		}
	}
	return batch.queuesForAbsent(func(string) bool { return true })
}

// addsToBacklogOf reports whether the message may stay in the store for a subscription or group.
func (r *Routed) addsToBacklogOf(t target) bool {
	online := false
	adds := func(sub *Subscription) bool {
		return r.isQueuedFor(sub) && sub.s.addsToBacklog(online)
	}
	switch t := t.(type) {
	case *Subscription:
		return adds(t)
	case *Group:
		online = t.Count().Online > 0
		return t.members.Any(adds)
	}
	return false
}

// addsToBacklog reports whether a message for the session would stay in the store. othersOnline
// tells that other members of a group take the messages of a client that is offline.
func (s *Session) addsToBacklog(othersOnline bool) bool {
	s.lock()
	defer s.unlock()
	if s.conn == nil {
		return s.isPersistent() && !othersOnline
	}
	return s.queue.Paged() != nil
}
