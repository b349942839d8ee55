package engine

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// While the store fails, a message that must be stored is refused before any subscriber gets it.
// Otherwise its publisher would send it again, and subscribers that do not need storage would get
// it each time.
//
// The message during which the failure is noticed may already have been delivered. If it has QoS
// 2, it gets no PUBREC: the connection is closed, in MQTT 5 with a DISCONNECT, and the packet
// identifier stays in use in the publisher's session. When the client sends the message again,
// nobody gets it a second time, and it is answered when the store works. If the disk is full, that
// holds for QoS 1 too: the message will be stored, so it must not be refused.

// errCannotStore refuses a message that must be stored while the store fails.
var errCannotStore = &errs.Error{
	ReasonCode: packets.ImplementationSpecificError,
	Reason: "the broker's store fails or is full, and the message would have to be kept; " +
		"publish it again later",
}

// errCannotStoreSubscription refuses a subscription of a persistent session while the store fails.
var errCannotStoreSubscription = &errs.Error{
	ReasonCode: packets.ImplementationSpecificError,
	Reason:     "the broker's store fails, and the subscription would have to be kept; subscribe again later",
}

// errStoreFull refuses a new persistent session or subscription; see isStoreFarOverLimit.
var errStoreFull = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason:     "the broker's store is full; try again when clients have emptied their queues",
}

// isStoreFarOverLimit reports whether the shard of a session is full, and has used its reserve. It
// then takes only the changes with which clients connect and empty their queues.
func (b *Broker) isStoreFarOverLimit(clientID string) bool {
	return b.journalOf(clientID).KVWriter().FarOverLimit()
}

// storeRefusal returns the error for a message for which cannotStore is true, and its reason.
func (b *Broker) storeRefusal() (*errs.Error, metrics.DropReason) {
	if w := b.journal.KVWriter(); w == nil || !w.Refuses() || w.OutOfSpace() {
		return errBacklogFull, metrics.DropBacklogFull
	}
	return errCannotStore, metrics.DropStoreAway
}

// cannotStore reports whether the routed message of a client must be stored, and the store fails or
// the backlog is at its limit. A client with a backlog of its own may use the reserve, because it
// may wait for the answer to its reply before it acknowledges a message.
func (b *Broker) cannotStore(batch *Batch) bool {
	r := &batch.routed
	return b.needsFailingStoreElsewhere(r) || b.needsFailingStore(batch) ||
		b.exceedsBacklog(batch) && !(r.from.hasBacklog() && b.backlog.HasReserve(r.size()))
}

// hasBacklog reports whether a part of the queue is only in the store. s may be nil.
func (s *Session) hasBacklog() bool {
	if s == nil {
		return false
	}
	s.lock()
	defer s.unlock()
	return s.queue.Paged() != nil
}

// reserveForLiveClients is how much of a store's reserve is for retained messages, and for clients
// that keep up.
const reserveForLiveClients = 4 << 20

// refuses reports whether the store has failed for so long that messages are refused. j may be nil.
func (j *journal) refuses() bool {
	w := j.KVWriter()
	return w != nil && w.Refuses()
}

// isStoreFailing is journal.refuses for the shard of a session.
func (b *Broker) isStoreFailing(clientID string) bool {
	return b.journal.refuses() && b.journalOf(clientID).refuses()
}

// needsFailingStore reports whether the routed message must be stored on a shard that fails or is
// full.
func (b *Broker) needsFailingStore(batch *Batch) bool {
	r := &batch.routed
	if w := b.journal.KVWriter(); w == nil || !r.isTooMuchFor(w) && !w.Refuses() {
		return false
	}
	w := b.StoreWriter(kv.SpaceRetained)
	switch full := r.isTooMuchFor(w); {
	case r.packet.Retain && (full || w.Refuses() && (r.packet.QoS > 0 || w.Full())) &&
		(len(r.packet.Payload) > 0 || w.Refuses()): // a deletion makes room
		return true
	case r.packet.QoS == 2 && r.from != nil && r.from.checkPersistent() &&
		b.isStoreFailing(r.from.clientID):
		// its packet identifier must be stored
		return true
	case r.QoS() == 0:
		return false
	}
	batch.match()
	return slices.ContainsFunc(batch.matches, r.cannotBeStoredFor) ||
		batch.queuesForAbsent(func(id string) bool { return r.cannotBeStoredIn(b.journalOf(id)) })
}

func (r *Routed) cannotBeStoredIn(j *journal) bool { return r.cannotBeStoredBy(j.KVWriter()) }

func (r *Routed) cannotBeStoredBy(w *kv.Writer) bool { return w.Refuses() || r.isTooMuchFor(w) }

// isTooMuchFor reports whether a store is too full for the message.
func (r *Routed) isTooMuchFor(w *kv.Writer) bool {
	return w.AtLimit() || w.LacksRoom(r.size()-reserveForLiveClients)
}

// cannotBeStoredFor reports whether the message must be stored for a subscription or group, and
// cannot. Messages of a group are stored for every member with QoS 1 or 2, even if its session ends
// with its connection; see storeForGroups.
func (r *Routed) cannotBeStoredFor(t target) bool {
	fails := func(sub *Subscription) bool {
		return r.isQueuedFor(sub) && r.cannotBeStoredIn(sub.s.b.journalOf(sub.s.clientID))
	}
	switch t := t.(type) {
	case *Subscription:
		return fails(t) && t.s.checkPersistent()
	case *Group:
		return t.members.Any(fails)
	}
	return false
}

// isQueuedFor reports whether the session of a subscription would have to keep the message. The
// caller holds no lock.
func (r *Routed) isQueuedFor(sub *Subscription) (queued bool) {
	if sub.s != nil && sub.qos > 0 {
		sub.s.Visit(func() { queued = sub.s.isGranted(sub, r.forRights()) })
	}
	return queued
}

// dropUnstored reports a refused message of the application, or a refused will, and returns the
// error.
func (b *Broker) dropUnstored(m *Message, publisher string) error {
	err, why := b.storeRefusal()
	b.drops.Drop(metrics.DroppedEvent{
		ClientID: publisher, TopicName: m.TopicName, QoS: m.QoS,
		Reason: why,
	})
	return err
}

// A single broker stores a QoS 2 message in one commit with the packet identifier of its publisher.
// A store with shards may keep only a part of that commit in a crash, and the message would be lost
// or come twice. So the broker refuses such a message. The nodes of a cluster need no such commit.

var errQoS2OnShards = &errs.Error{
	ReasonCode: packets.ImplementationSpecificError,
	Reason:     "the server's store cannot take QoS 2 from a persistent session; publish with QoS 1",
}

// isSingleOnShards reports whether the broker has no cluster, and a store with shards.
func (b *Broker) isSingleOnShards() bool {
	store, ok := b.cfg.Storage.(kv.ShardedStorage)
	return ok && b.cluster == nil && store.Shards() != nil
}

// spansShards reports whether a PUBLISH needs a commit that the store cannot make atomic.
func (c *Conn) spansShards(p *packets.Publish) bool {
	return p.QoS == 2 && c.b.isSingleOnShards() && c.s.checkPersistent() &&
		c.b.cfg.Durabilities.ForTopic(p.TopicName, c.durability) != ack.DurabilityMemory
}

// refuseForShards answers a PUBLISH for which spansShards is true.
func (c *Conn) refuseForShards(batch *Batch, p *packets.Publish) *connEnd {
	c.b.drops.RefuseFor(limits.Cause{Limit: limits.CauseShards}, c.dropOf(p, metrics.DropOverLimit))
	if c.version < packets.V5 {
		return c.protocolEnd(errQoS2OnShards)
	}
	// Waiting does not lift this limit, so the answer is final.
	r := refusal{code: errQoS2OnShards.ReasonCode, reason: errQoS2OnShards.Reason}
	return c.answerRefused(batch, p, &r)
}
