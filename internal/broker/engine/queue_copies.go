package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// While a store lacks a replica, a failover can lose what the store has confirmed. New entries then
// stay in memory after their commit, so that the broker can write them again. They are only copies:
// the queues keep the limits of stored queues, and a queue that grows when the memory for copies is
// used up gives up its oldest copies.

const (
	// copiesShare is the memory limit divided by the size of all queues in memory up to which
	// copies are kept. That leaves half of the allowance of limits.Shedder.
	copiesShare = 8
	// defaultCopiesBytes is that size without a memory limit.
	defaultCopiesBytes = 256 << 20
	// copiesLinger is how long copies outlast the problem. A failover can end the problem before
	// the broker has noticed the loss, and has written its data again.
	copiesLinger   = time.Minute
	copiesInterval = time.Second
)

// StoreDegraded returns why a failover of the store could lose confirmed data, or "".
func (b *Broker) StoreDegraded() string {
	if teller, ok := b.cfg.Storage.(kv.DegradedTeller); ok {
		return teller.Degraded()
	}
	return ""
}

// keepsCopies reports whether entries stay in memory because the store is degraded. It starts
// watchCopies, which ends that state. The broker has a pager.
func (b *Broker) keepsCopies() bool {
	if !b.pager.isCopying.Load() {
		if b.StoreDegraded() == "" || b.life.Err() != nil {
			return false
		}
		if !b.pager.isCopying.Swap(true) {
			b.wg.Go(b.watchCopies)
		}
	}
	maxBytes := int64(defaultCopiesBytes)
	if limit := b.MemoryLimit(); limit > 0 {
		maxBytes = limit / copiesShare
	}
	paged, _ := b.backlog.Bytes()
	queued := b.totals.UsedByAll(limits.QueuedBytes) + b.totals.Streams.Used(limits.QueuedBytes)
	return queued-paged < maxBytes && !b.memory.InReserve()
}

// keepsSomeCopies reports whether entries should leave memory only until the others fit. The broker
// has a pager.
func (b *Broker) keepsSomeCopies() bool { return b.pager.isCopying.Load() && !b.memory.InReserve() }

// watchCopies lets the copies leave memory when that gets short, and when they are no longer
// needed. Without it, they would stay in each queue that gets no further message.
func (b *Broker) watchCopies() {
	release := func() {
		for _, s := range b.sessions.allLive() {
			s.Visit(func() { s.mark(duePage) })
		}
	}
	for degradedAt := time.Now(); time.Since(degradedAt) < copiesLinger; {
		if !syncx.Sleep(b.life, copiesInterval) {
			return
		}
		if b.StoreDegraded() != "" {
			degradedAt = time.Now()
		}
		if b.memory.InReserve() {
			release()
		}
	}
	b.pager.isCopying.Store(false)
	release()
}
