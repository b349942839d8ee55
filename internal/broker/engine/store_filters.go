package engine

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/topics"
)

// A message that the store cannot take must be refused on the node of its publisher, before any
// subscriber gets it. The routes do not say which subscribers of other nodes need the store. So
// while the store is full or fails, a node builds an index of these from the replicated state.

// storedFilters is that index. With a shared store, its values are the writers to the shards of the
// sessions, and otherwise nil.
type storedFilters struct {
	index      filterlist.Values[*kv.Writer]
	validUntil time.Time
}

// storedFiltersFor returns the values of the storedFilters that match a topic.
//
// Building the index visits all sessions. So it is used for fifty times as long as that has taken,
// and also while the next one is being built.
func (b *Broker) storedFiltersFor(topic string) []*kv.Writer {
	began := time.Now()
	f := b.lagging.Load()
	if f == nil || !began.Before(f.validUntil) {
		meanwhile := &storedFilters{topics.NewIndex[*kv.Writer](), began.Add(time.Minute)}
		if f != nil {
			meanwhile.index = f.index
		}
		isMine := b.lagging.CompareAndSwap(f, meanwhile)
		if f = meanwhile; isMine {
			index := b.indexStoredFilters()
			valid := max(100*time.Millisecond, 50*time.Since(began))
			f = &storedFilters{index, began.Add(valid)}
			b.lagging.Store(f)
			time.AfterFunc(valid+time.Second, b.dropUnusedStoredFilters)
		}
	}
	return f.index.AppendMatches(nil, topic)
}

// dropUnusedStoredFilters frees the index after an outage, since that of a fleet is large.
func (b *Broker) dropUnusedStoredFilters() {
	if f := b.lagging.Load(); f != nil && time.Since(f.validUntil) >= time.Second {
		b.lagging.CompareAndSwap(f, nil)
	}
}

// indexStoredFilters indexes the persistent sessions of other nodes if the nodes share a store, and
// otherwise the sessions of all nodes that are offline or behind.
func (b *Broker) indexStoredFilters() filterlist.Values[*kv.Writer] {
	index := topics.NewIndex[*kv.Writer]()
	add := func(subscription []byte, w *kv.Writer, isOffline bool) {
		sub, _ := b.readSubscription(ReservedPrefix, codec.NewReader(subscription))
		if sub != nil && sub.qos > 0 && !(sub.shared && isOffline && b.othersOnline(sub.filter)) {
			index.Add(sub.match(), w)
		}
	}
	if state := b.cluster.State(); b.cluster.sharedWriter == nil {
		state.EachBacklog(func(subscription []byte, away bool) { add(subscription, nil, away) })
	} else {
		state.EachSubscriptionElsewhere(b.cluster.Name(), func(id string, subscription []byte) {
			add(subscription, b.journalOf(id).KVWriter(), false)
		})
	}
	return index
}

// needsFailingStoreElsewhere is needsFailingStore for the sessions on other nodes. It takes the
// shared store to be as this node finds it.
func (b *Broker) needsFailingStoreElsewhere(r *Routed) bool {
	if b.cluster == nil || b.cluster.sharedWriter == nil || r.QoS() == 0 ||
		!r.cannotBeStoredBy(b.journal.KVWriter()) {
		return false
	}
	fails := false
	for _, w := range b.storedFiltersFor(r.packet.TopicName) {
		if w.RefusesMore() {
			b.storeRefusedAt.Store(w, time.Now())
		}
		fails = fails || r.cannotBeStoredBy(w)
	}
	return fails
}

// recoveryTime is how long after this node the others may notice that the store works again.
const recoveryTime = 2 * kv.MaxRetryInterval

// mayStillFailElsewhere reports whether needsFailingStoreElsewhere was true within recoveryTime. If
// held messages were released at once, another node could refuse them, which would end their
// connections.
func (b *Broker) mayStillFailElsewhere(topic string) bool {
	for w, at := range b.storeRefusedAt.Range {
		if at, ok := at.(time.Time); ok && time.Since(at) >= recoveryTime {
			b.storeRefusedAt.CompareAndDelete(w, at)
		} else if w, ok := w.(*kv.Writer); ok && slices.Contains(b.storedFiltersFor(topic), w) {
			return true
		}
	}
	return false
}
