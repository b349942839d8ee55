package engine

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/state/broadcast"
	"github.com/shoalmq/shoal/packets"
)

// When a shared limit drops a broadcast, all sessions that lie before it have a loss. They get
// their marks without taking their other broadcasts, for which there would be no room either.

// noteLost marks the session if it would have queued a dropped broadcast. The caller holds s.mu.
func (s *Session) noteLost(bc *broadcast.Broadcast) {
	if s.queue.HasLoss() || bc.Number <= s.lastBroadcast || !s.inAbsent.Load() {
		return
	}
	isShared := func(sub *Subscription) bool { return sub.shared }
	for _, e := range s.entriesFor(bc, slices.DeleteFunc(slices.Collect(s.subs.All()), isShared)) {
		s.noteDrop(&e.Entry, metrics.DropBrokerFull)
	}
}

// markLagging marks the sessions that lose some broadcasts, and returns when the marks are stored.
func (b *Broker) markLagging(lost []*broadcast.Broadcast) {
	lost = slices.DeleteFunc(lost, func(bc *broadcast.Broadcast) bool { return bc.Msg.QoS == 0 })
	unmarked := func(yield func(string) bool) {
		for id := range b.laggingClients(lost) {
			if !b.sessions.positionOf(id).hasLoss && !yield(id) {
				return
			}
		}
	}
	if b.limits.Load().WhenFull.Waits() {
		b.changeInPortions(unmarked, func(s *Session) int {
			for _, bc := range lost {
				s.noteLost(bc)
			}
			return 0
		})
	}
}

// loseAtLimit drops the routed message, for which the list has no room. Its publisher waits until
// the sessions are marked. The caller holds broadcasts.mu.
func (b *Broker) loseAtLimit(r *Routed, why health.Cause) {
	b.loseRouted(r, metrics.DropBrokerFull, why)
	if r.packet.QoS == 0 {
		return
	}
	r.Pending().Add()
	o := &openBroadcast{
		Broadcast: b.newBroadcast(r), wait: ack.NewPending(r.Pending().Finish),
		evicted: b.watchEviction(),
	}
	b.broadcasts.untold = append(b.broadcasts.untold, o)
	b.broadcasts.toTell.Add(o)
}

// tellLosses follows the calls of loseAtLimit, until the broker stops.
func (b *Broker) tellLosses() {
	q := &b.broadcasts
	for isRunning := true; isRunning; {
		isRunning = q.toTell.Wait(b.life)
		open := q.toTell.Take()
		var lost []*broadcast.Broadcast
		for _, o := range open {
			lost = append(lost, o.Broadcast)
		}
		b.markLagging(lost)
		q.mu.Lock()
		q.untold = slices.Delete(q.untold, 0, len(open))
		q.mu.Unlock()
		for _, o := range open {
			if o.evicted() || b.life.Err() != nil {
				o.wait.Fail(packets.ServerUnavailable)
			} else if b.journal != nil {
				b.journal.Await(o.wait, ack.Durability(o.Msg.Durability()))
			}
			o.wait.Finish(packets.Success)
		}
	}
}
