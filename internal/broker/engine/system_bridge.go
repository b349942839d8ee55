package engine

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// The queue of a bridge may leave out some topics of its filters, be a ring buffer, or keep only
// the latest message of each topic. Its session has these settings among its subscriptions; see
// naming.QueueSettings.

// bridgeQueue is the part of a SystemQueue that only a bridge has. The lock of the session guards
// it, and the callers of its methods hold that unless a comment says otherwise.
type bridgeQueue struct {
	s         *Session
	publisher string      // the ClientID with which the bridge publishes; it never changes
	discards  atomic.Bool // see naming.QueueSettings.Discards

	settings naming.QueueSettings
	excepted map[string]access.Restriction // settings.Except, by filter
	ageTimer *time.Timer                   // nil unless it runs

	latest    *core.Latest // nil without LatestOnly
	isIndexed bool         // latest has all entries, also those from before it was created
}

// newBridgeQueue returns nil unless the session is that of a bridge.
func newBridgeQueue(s *Session) *bridgeQueue {
	kind, name := naming.SplitSystemID(s.clientID)
	if kind != naming.KindBridge {
		return nil
	}
	return &bridgeQueue{
		s: s, publisher: naming.QueueID(name, ""), excepted: make(map[string]access.Restriction),
	}
}

// bridge returns nil unless the session is that of a bridge. It needs no lock.
func (s *Session) bridge() *bridgeQueue {
	if s.system == nil {
		return nil
	}
	return s.system.bridge
}

// applySetting follows the start or the end of a subscription. q may be nil.
func (q *bridgeQueue) applySetting(filter string, adds bool) {
	if q == nil || !naming.IsQueueSetting(filter) {
		return
	}
	if excepted := q.settings.Apply(filter, adds); excepted != "" {
		q.excepted[excepted] = access.Excepting(q.settings.Except[excepted])
		q.s.b.system.full.RenewReport()
		return
	}
	if !q.settings.LatestOnly {
		q.latest, q.isIndexed = nil, false
	} else if q.latest == nil {
		q.latest = core.NewLatest()
	}
	q.discards.Store(q.settings.Discards())
	q.stopTimer()
	q.s.system.rules.SetRing(q.settings.IsRing(), q.settings.RingBytes)
	q.s.system.review()
	q.s.mark(dueSend)
}

// restrictionOf returns which topics of a filter the queue takes.
func (q *bridgeQueue) restrictionOf(filter string) access.Restriction { return q.excepted[filter] }

// LeavesOut reports whether the session is the queue of a bridge that excepts a topic from one of
// its filters. The caller holds no lock.
func (s *Session) LeavesOut(filter, topic string) bool {
	q := s.bridge()
	if q == nil {
		return false
	}
	s.lock()
	defer s.unlock()
	return !q.restrictionOf(filter).Allows(topic)
}

// isDiscarding reports whether the queue is a ring buffer, or keeps only the latest messages. It
// needs no lock, and q may be nil.
func (q *bridgeQueue) isDiscarding() bool { return q != nil && q.discards.Load() }

// hasRingBytes reports whether the queue is a ring buffer with a size of its own. q may be nil.
func (q *bridgeQueue) hasRingBytes() bool { return q != nil && q.settings.RingBytes > 0 }

// shownQueueLimit is queueLimit for an operator, who also wants the size of a ring buffer.
func (s *Session) shownQueueLimit() core.Size {
	if s.bridge().hasRingBytes() {
		return core.Size(s.system.rules.FullAt(s.fill()))
	}
	return s.queueLimit()
}

// entered follows the arrival of an entry.
func (q *bridgeQueue) entered(e *core.Entry) {
	if q.latest != nil {
		q.latest.Add(e)
	}
	if q.latest != nil || q.settings.RingAge > 0 && q.ageTimer == nil {
		q.s.mark(dueTrim)
	}
}

// left follows the sending or the end of an entry. q may be nil.
func (q *bridgeQueue) left(e *core.Entry) {
	if q != nil && q.latest != nil {
		q.latest.Remove(e)
	}
}

// trim is the step dueTrim.
func (s *Session) trim() {
	q := s.bridge()
	if q == nil {
		s.queue.trim(0)
		return
	}
	if q.latest != nil && q.index() {
		q.removeReplaced()
	}
	s.queue.trim(q.tooOldBefore())
	q.startTimer()
}

// tooOldBefore returns the time of arrival before which messages are dropped, or 0.
func (q *bridgeQueue) tooOldBefore() int64 {
	if q.settings.RingAge == 0 {
		return 0
	}
	return q.s.b.Nano() + q.s.b.clock.Correction() - int64(q.settings.RingAge)
}

// The timer only frees space, since prepareSend checks the age of each message. The longest pause
// lets it notice a change of the clock.
const (
	shortestAgePause = time.Second
	longestAgePause  = time.Minute
)

// startTimer has trim called when the oldest message is too old.
func (q *bridgeQueue) startTimer() {
	s := q.s
	if q.settings.RingAge == 0 || q.ageTimer != nil || s.queue.Len() == 0 || !s.phase.Lives() {
		return
	}
	pause := time.Duration(s.queue.firstArrival() - q.tooOldBefore())
	q.ageTimer = time.AfterFunc(min(max(pause, shortestAgePause), longestAgePause), func() {
		s.Visit(func() {
			q.stopTimer()
			if life := s.b.life; life == nil || life.Err() == nil {
				s.mark(dueTrim)
			}
		})
	})
}

// stopTimer undoes startTimer. q may be nil.
func (q *bridgeQueue) stopTimer() {
	if q != nil && q.ageTimer != nil {
		q.ageTimer.Stop()
		q.ageTimer = nil
	}
}

// index reports whether q.latest has all entries. If not, it starts to read them. That is needed
// once after a restart, a move or a failover, because q.latest is not stored.
func (q *bridgeQueue) index() bool {
	s, latest := q.s, q.latest
	if q.isIndexed || !s.queueMode().isComplete ||
		s.queue.sweepSet().Running(sweeps.Latest) != nil {
		return q.isIndexed
	}
	s.queue.sweepAll(&sweeps.Sweep{
		Kind: sweeps.Latest,
		Decide: func(e *core.Entry) sweeps.Fate {
			latest.Add(e)
			return sweeps.Keep
		},
		Done: func(err error) {
			if err == nil {
				q.isIndexed = q.latest == latest
				s.mark(dueTrim | dueSend)
			}
		},
	})
	return q.isIndexed
}

// removeReplaced removes the replaced entries, if there are enough of them.
func (q *bridgeQueue) removeReplaced() {
	s := q.s
	if mode := s.queueMode(); !mode.isComplete || mode.isAboutToMove ||
		s.queue.sweepSet().Running(sweeps.Latest) != nil ||
		!q.latest.StartPass(core.Size(s.queueSize()), s.isRefusing()) {
		return
	}
	s.queue.sweepAll(&sweeps.Sweep{
		Kind: sweeps.Latest, Reason: metrics.DropReplaced,
		Decide: sweeps.If(q.latest.IsReplaced, sweeps.Drop), Done: s.queue.trimAgain,
	})
}

// prepareSend drops the first messages as far as they are too old or replaced, and reports whether
// the next one may be sent. A bridge takes one message at a time from such a queue. q may be nil.
func (q *bridgeQueue) prepareSend(now int64) bool {
	if !q.isDiscarding() {
		return true
	}
	if q.latest != nil && !q.index() {
		return false
	}
	before := q.tooOldBefore()
	q.s.queue.DropOldestWhile(func(e *core.Entry) (core.Why, bool) {
		if q.latest != nil && q.latest.IsReplaced(e) {
			return core.Replaced, true
		}
		return core.Expired, e.Msg.ArrivedAt() < before || e.Msg.Expired(now)
	})
	return true
}

// A bridge takes messages from its session long before the other system has them. So a QoS 0
// message that is to wait for that system gets an entry of QoS 1, which stays until the bridge has
// acknowledged it. The bridge still sees QoS 0; see QoSForBridge.

// keepsQoS0 reports whether QoS 0 messages on a topic get an entry. It needs no lock, and q may be
// nil.
func (q *bridgeQueue) keepsQoS0(topic string) bool {
	return q != nil && (q.s.b.cfg.Compatibility.QueueQoS0 || q.discards.Load()) &&
		!strings.HasPrefix(topic, naming.SysPrefix)
}

// queuesQoS0 is Session.queuesQoS0 for a bridge. The caller holds no lock.
func (q *bridgeQueue) queuesQoS0(r *Routed) (queues, isBehind bool) {
	s, p := q.s, r.packet
	if r.QoS() > 0 || !q.keepsQoS0(p.TopicName) {
		return false, false
	}
	s.lock()
	isFull, isBehind := s.isRefusing(), s.conn != nil && s.queue.Unsent() != 0
	s.unlock()
	fits := s.b.cluster == nil ||
		s.b.limits.FitsIntoLog(core.SizeOf(p.TopicName, p.Payload, &p.Properties))
	return fits && !isFull && !s.b.lacksRoomForQoS0(s.clientID), isBehind
}

// QoSForBridge returns the QoS with which a bridge gets the message of an entry.
func (b *Broker) QoSForBridge(e *core.Entry) packets.QoS {
	return b.cfg.Compatibility.outgoing(e.QoS, e.Msg.QoS)
}

// BridgeQueueStatus is the internal form of shoal.BridgeQueue.
type BridgeQueueStatus struct {
	Name                string
	Queued, QueuedBytes int
	OldestAge           time.Duration
	Dropped, Replaced   uint64
}

// BridgeQueue describes a session of a bridge on this node.
func (b *Broker) BridgeQueue(clientID string) BridgeQueueStatus {
	st := BridgeQueueStatus{Name: naming.QueueOf(clientID)}
	b.sessions.Wake(clientID).VisitLive(func(s *Session) {
		size := core.Size(s.queueSize())
		if q := s.bridge(); q != nil && q.isIndexed {
			all := size.Len
			size = q.sizeWithoutReplaced()
			st.Replaced = uint64(max(0, all-size.Len))
		}
		st.Queued, st.QueuedBytes, st.OldestAge = size.Len, size.Bytes, s.oldestAge()
		for _, drops := range s.system.Drops() {
			switch metrics.DropReason(drops.Reason) {
			case metrics.DropReplaced:
				st.Replaced += drops.Count
			case metrics.DropQueueFull, metrics.DropExpired, metrics.DropSlowConsumer,
				metrics.DropOffline:
				st.Dropped += drops.Count
			default: // it has become a dead letter, was removed by an operator, or was never queued
			}
		}
	})
	return st
}

func (q *bridgeQueue) sizeWithoutReplaced() core.Size {
	size := q.latest.Size()
	q.s.queue.EntriesAfter(0, func(e *core.Entry) bool {
		if e.State != core.Queued {
			size = core.Size{Len: size.Len + 1, Bytes: size.Bytes + e.Msg.Cost()}
		}
		return e.State != core.Queued
	})
	return size
}
