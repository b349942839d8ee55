package engine

import (
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/broker/ownqueue"
)

// The session of a client is protected if SetRefusing names the client, or a shared group of which
// it is a member. Its full queue then refuses publishers, as that of a bridge can
// (own_queue_refusal.go). Like such a queue, it counts for no limit of queued bytes that clients
// share, and it never sleeps. None of this is stored: each node decides by its own names.

// IsProtectedClient reports whether SetRefusing has named a ClientID.
func (b *Broker) IsProtectedClient(clientID string) bool {
	return b.own.Names().HasClient(clientID)
}

// ProtectedClients returns the ClientIDs that SetRefusing has named.
func (b *Broker) ProtectedClients() []string { return b.own.Names().Clients() }

// applyProtection applies the names of SetRefusing to the sessions of clients.
func (b *Broker) applyProtection() {
	list := b.sessions.allLive()
	for _, id := range b.own.Names().Clients() {
		list = append(list, b.sessions.Wake(id))
	}
	for _, s := range list {
		s.VisitLive(func(live *Session) {
			if live.own == nil && live.isNamed() != live.isProtected() {
				live.reviewProtection()
			}
			s = live
		})
		s.Activate() // only Broker.index finds a queue that refuses
	}
}

func (o *ownQueues) allProtected() []*Session {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Collect(maps.Keys(o.protected))
}

// isProtected reports whether the session is that of a protected client. The caller holds s.mu.
func (s *Session) isProtected() bool { return s.readExtras().protected != nil }

// isNamed reports whether SetRefusing has named the client, or a group in which it is not
// suspended. The caller holds s.mu.
func (s *Session) isNamed() bool {
	names := s.b.own.Names()
	if names.HasClient(s.clientID) {
		return true
	}
	if !names.HasGroups() || s.shares == 0 {
		return false
	}
	for sub := range s.subs.Shared() {
		if sub.qos > 0 && names.HasGroup(sub.filter) && !s.restrictions.Suspends(sub.filter) {
			return true
		}
	}
	return false
}

// reviewProtection is called when the names, the limits or the subscriptions of the session have
// changed, and when it begins or ceases to count. The caller holds s.mu.
func (s *Session) reviewProtection() {
	if s.refusing() != nil {
		s.b.own.full.RenewReport()
	}
	if s.own != nil {
		if s.b.own.Names().HasGroups() {
			s.reviewOwn()
		}
		return
	}
	switch named := s.charge.IsOpen() && s.isNamed(); {
	case named:
		s.beginProtection()
	case s.isProtected():
		s.endProtection()
	default:
		return
	}
	s.updateQueuedBytes()
}

func (s *Session) beginProtection() {
	if !s.isProtected() {
		s.ensureExtras().protected = new(ownqueue.Protected)
		s.b.own.mu.Lock()
		s.b.own.protected[s] = struct{}{}
		s.b.own.mu.Unlock()
		s.checkRestored()
	}
	s.takeQueueLimits()
	s.queue.SetLimits(s.extras.protected.Review(&s.limits.Core))
}

func (s *Session) endProtection() {
	s.noteRoom(s.extras.protected.Admit())
	s.queue.SetLimits(&s.limits.Core)
	s.extras.protected = nil
	s.releaseExtras()
	s.b.own.mu.Lock()
	delete(s.b.own.protected, s)
	s.b.own.mu.Unlock()
}

// takeQueueLimits gives the queue the limits that a new connection would get. An operator must be
// able to let publishers go on while the consumer is away. The caller holds s.mu.
func (s *Session) takeQueueLimits() {
	general := s.b.limits.Load()
	if s.conn != nil && s.expiry == 0 {
		general = general.ForCleanSession()
	}
	queue := general.Queue().With(s.creator.get().Queue)
	s.limits = s.b.limits.WithQueue(s.limits, queue, s.limits.WhenFull)
}

// reviewProtected applies new limits to the protected sessions.
func (b *Broker) reviewProtected() {
	for _, s := range b.own.allProtected() {
		s.Visit(s.reviewProtection)
	}
}

// refuseForMemory lets some protected queues count as full, and ends that for the others.
func (b *Broker) refuseForMemory(tooLarge map[*Session]bool) {
	for _, s := range b.own.allProtected() {
		s.Visit(func() {
			if s.isProtected() {
				s.extras.protected.SetShortOfMemory(tooLarge[s])
				s.updateQueuedBytes()
			}
		})
	}
}
