package fsm

import (
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/shoalmq/shoal/internal/state/session"
)

// Checksums has a checksum for each part of the replicated state. Nodes that have applied the same
// entries must have the same, which tests compare.
type Checksums map[string]uint64

// Add adds a record to a part. The order of the records does not matter.
func (c Checksums) Add(part string, fields ...any) {
	h := fnv.New64a()
	_, _ = fmt.Fprintln(h, fields...) // a hash does not fail
	c[part] += h.Sum64()
}

// Checksums reads the whole State, and holds up the log meanwhile. It only counts the unsent
// entries of a session, because each node decides for itself which of them are on its disk.
func (s *State) Checksums() Checksums {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := Checksums{"applied": s.Applied(), "epoch": s.epoch}
	c.Add("members", s.membershipIndex, s.members, s.failures, s.store)
	c.Add("locks", s.locks.byMessage, s.locks.count)
	routes := s.viewRoutes()
	for filter, r := range routes.own {
		c.Add("routes", r.Node, filter, r.Members, r.rank)
	}
	for _, r := range routes.inherited {
		c.Add("inherited routes", r.Node, r.heirs, slices.Collect(filtersOf(routes.pairs, r)))
	}
	clients := s.viewLocked()
	for id, client := range clients.all {
		if client.placement != nil {
			c.Add("placements", appendPlacement(nil, id, client.placement))
		}
	}
	for id, sess := range clients.allSessions {
		// Guest has a sum of its own, so that the others can be compared with earlier releases.
		by := sess.Creator()
		owner := fmt.Sprintf("{%v %v %v %v}", by.Known, by.Name, by.Tenant, by.Queue)
		c.Add("sessions", id, sess.Expiry, sess.DisconnectedAt, sess.Top, sess.MaybeSentUpTo,
			sess.claimed, sess.Recorded, owner, sess.Received)
		if by.Guest {
			c.Add("guests", id)
		}
		for sub := range sess.Subscriptions.each {
			c.Add("subscriptions", id, sub.encoded)
		}
		unsent := 0
		if sess.spooled != nil {
			unsent = sess.spooled.sums.Len
		}
		for _, e := range sess.Entries {
			if e.State == session.Queued {
				unsent++
			} else if e.State != session.Done {
				c.Add("entries in flight", id, e.Seq, e.State, e.PacketID, e.Msg.ID)
			}
		}
		c.Add("unsent entries", id, unsent)
	}
	return c
}
