package engine

import (
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// limits.Shedder decides who pays when the clients together hold too much memory. This file
// measures the sessions, and takes the steps.

const (
	// pageRetry is the time after which a backlog that step 4 holds back is looked at again.
	pageRetry = 100 * time.Millisecond

	reasonHoldsMemory = "the server is short of memory, and too much waits on this connection"
)

// shed measures and sheds until the broker stops.
func (b *Broker) shed() {
	if !b.memory.AwaitNeed(b.life) {
		return
	}
	var shedder limits.Shedder[*Session]
	for syncx.Sleep(b.life, limits.ShedInterval) {
		used, limit := b.memory.Now()
		if limit == 0 { // it has been removed
			b.limits.SetShortage(false, false)
			continue
		}
		if !shedder.IsDue(used, b.memory.Live(), limit, b.memory.Over()) {
			continue
		}
		var all limits.Holdings[*Session]
		pages := b.PagesQueues()
		for _, s := range b.sessions.liveClients() {
			s.measure(&all, pages)
		}
		steps := shedder.Decide(&all, limits.ShedMemory{
			Limit: b.memory.Limit(), QueuedLimit: b.totals.Whole.Limit(limits.QueuedBytes),
			InReserve: b.memory.InReserve(), IsOver: b.memory.Over(),
		}, time.Now())
		b.limits.SetShortage(steps.IsShort, steps.HoldsBackLarge)
		tooLarge := make(map[*Session]bool)
		for _, cut := range steps.Cuts {
			cut.Session.dropPart(cut.Part, cut.QueuedBytes, cut.Pages)
			tooLarge[cut.Session] = !cut.Pages
		}
		b.refuseForMemory(tooLarge)
		for _, s := range steps.Disconnect {
			s.disconnectForMemory()
		}
		syncx.Sleep(b.life, all.Pause())
	}
}

// measure adds the session of a client to all. pages is Broker.PagesQueues.
func (s *Session) measure(all *limits.Holdings[*Session], pages bool) {
	s.lock()
	defer s.unlock()
	c := s.conn
	if c != nil && c.local != nil {
		return
	}
	h := limits.Holder[*Session]{
		Session: s, Pages: pages && s.isPersistent(), IsProtected: s.isProtected(),
		IsLasting: s.expiry > 0,
	}
	h.Tenant, _ = naming.SplitTenant(s.clientID)
	s.queue.Entries(func(e *core.Entry) { all.AddQueued(&h, e.Msg) })
	if c != nil {
		c.mu.Lock()
		frames := c.qos0.Memory(func(m *core.Message) { all.AddQoS0(&h, m) })
		buffers := int64(c.out.Len()) + int64(c.buffered.Load()) + int64(s.replays.Held())
		c.mu.Unlock()
		all.AddConn(&h, frames, buffers)
	}
	if c != nil && h.HasQueued() {
		h.Acknowledgements, _ = s.queue.Acknowledgements(s.b.Nano())
	}
	all.Add(h)
}

// dropPart takes step 1, with the fields of a limits.ShedCut.
func (s *Session) dropPart(part float64, queuedBytes int64, pages bool) {
	s.lock()
	defer s.unlock()
	if c := s.conn; c != nil {
		c.mu.Lock()
		c.qos0.DropPart(part, s.dropSlow)
		c.mu.Unlock()
	}
	if pages || s.isProtected() || s.mayRemove() != nil {
		return
	}
	isDropped := func(e *core.Entry) bool {
		if queuedBytes <= 0 || !e.IsDroppable() {
			return false
		}
		queuedBytes -= limits.MemoryOf(e.Msg)
		return true
	}
	s.queue.sweepMemory(&sweeps.Sweep{
		Reason: metrics.DropBrokerFull, Cause: limits.Cause{Limit: limits.CauseMemory},
		Decide: sweeps.If(isDropped, sweeps.Drop),
	}, math.MaxUint64)
}

func (s *Session) disconnectForMemory() {
	if c := s.currentConn(); c != nil && c.closing.Load() == nil {
		c.kick(closeReason{code: packets.QuotaExceeded, reason: reasonHoldsMemory})
		c.logger().Warn("a client is disconnected, because too much waits on its connection",
			"setting", metrics.MemorySetting)
	}
}

// countReadBuffer updates Conn.buffered after the reader's buffer has changed.
func (c *Conn) countReadBuffer() {
	size := c.rd.BufferSize()
	if size <= limits.HarmlessBytes {
		size = 0
	}
	if change := size - c.readExtras().readBuffer; change != 0 {
		c.ensureExtras().readBuffer = size
		c.buffered.Add(int32(change)) //nolint:gosec // a packet has at most 256 MB
	}
}
