package engine

import (
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/broker/backpressure"
)

// The session of a client is protected if SetRefusing names the client, or a shared group of which
// it is a member. Its full queue then refuses publishers, as that of a bridge can
// (limits_refusal.go). Like such a queue, it counts for no limit of queued bytes that clients
// share, and it never hibernates. None of this is stored: each node decides by its own names.

// ProtectedClients returns the ClientIDs that SetRefusing has named.
func (b *Broker) ProtectedClients() []string { return b.system.Names().Clients() }

// applyProtection applies the names of SetRefusing to the sessions of clients.
func (b *Broker) applyProtection() {
	list := b.sessions.allLive()
	for _, id := range b.system.Names().Clients() {
		list = append(list, b.sessions.Wake(id))
	}
	for _, s := range list {
		s.VisitLive(func(live *Session) {
			if live.system == nil && live.isNamed() != live.isProtected() {
				live.reviewProtection()
			}
			s = live
		})
		s.Activate() // only Broker.index finds a queue that refuses
	}
}

func (o *systemQueues) allProtected() []*Session {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Collect(maps.Keys(o.protected))
}

// isProtected reports whether the session is that of a protected client. The caller holds s.mu.
func (s *Session) isProtected() bool { return s.readExtras().protected != nil }

// isNamed reports whether SetRefusing has named the client, or a group in which it is not
// suspended. The caller holds s.mu.
func (s *Session) isNamed() bool {
	names := s.b.system.Names()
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
// changed, and when it starts or ceases to count. The caller holds s.mu.
func (s *Session) reviewProtection() {
	if s.refusing() != nil {
		s.b.system.full.RenewReport()
	}
	if s.system != nil {
		if s.b.system.Names().HasGroups() {
			s.system.review()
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
		s.ensureExtras().protected = new(backpressure.ProtectedLimit)
		s.b.system.mu.Lock()
		s.b.system.protected[s] = struct{}{}
		s.b.system.mu.Unlock()
		s.checkRestored()
	}
	s.renewLimits()
	s.queue.SetLimits(s.extras.protected.Review(&s.limits.Core))
}

func (s *Session) endProtection() {
	s.noteRoom(s.extras.protected.Admit())
	s.queue.SetLimits(&s.limits.Core)
	s.extras.protected = nil
	s.releaseExtras()
	s.b.system.mu.Lock()
	delete(s.b.system.protected, s)
	s.b.system.mu.Unlock()
}

// refuseForMemory lets some protected queues count as full, and ends that for the others.
func (b *Broker) refuseForMemory(tooLarge map[*Session]bool) {
	for _, s := range b.system.allProtected() {
		s.Visit(func() {
			if s.isProtected() {
				s.extras.protected.SetShortOfMemory(tooLarge[s])
				s.mark(dueCount)
			}
		})
	}
}
