package fsm

import (
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/session"
)

// applyChanges applies the Changes that a node has proposed for its sessions. It ignores Changes of
// sessions that have left the node since they were proposed, even if the session has come back. For
// afterMove, see EncoderAfterMove.
func (s *State) applyChanges(node string, r *codec.Reader, afterMove bool) error {
	d := decoder{r: r}
	s.mu.Lock()
	defer s.mu.Unlock()
	for d.next() {
		c := &d.changes
		o := s.owners[c.ClientID]
		if o != nil && o.Owner == node && c.Epoch >= o.MovedEpoch &&
			(!afterMove || c.Epoch == o.MovedEpoch) {
			s.change(o, c)
		}
	}
	return r.Err()
}

// change applies the Changes of a session at its home. The caller holds s.mu.
func (s *State) change(o *Placement, c *Changes) {
	id := c.ClientID
	if c.Over != 0 {
		delete(s.kept, id)
		s.Delivered.EndAll(id, c.Over)
		return
	}
	if c.Forget {
		if old := s.kept[id]; old != nil {
			delete(s.kept, id)
			k := s.keep(id)
			k.Recorded, k.claimed = old.Recorded, old.claimed
		}
	}
	k := s.changeable(id)
	if k == nil && c.Meta != nil {
		k = s.keep(id)
	}
	if k == nil {
		k = new(Session) // the session is not kept, and only the end of its exchanges matters
	}
	k.apply(c)
	for i := range c.Entries {
		s.noteEntry(id, &c.Entries[i])
		k.Add(c.Entries[i])
	}
	k.progress(c)
	for packetID, i := range c.Received {
		k.SetReceived(packetID, i.Taken)
		s.Delivered.End(id, dedup.Key{PacketID: packetID}, i.Time)
	}
	if !o.Creator.Known && k.Creator.Known { // the session comes from a store
		now := *o
		now.Creator = k.Creator
		s.replaceOwner(id, &now)
	}
}

// apply applies the changes of the session's properties and subscriptions.
func (k *Session) apply(c *Changes) {
	if m := c.Meta; m != nil {
		k.Expiry = m.Expiry
		if m.DisconnectedAt == 0 {
			k.claimed, k.DisconnectedAt = max(k.claimed, c.Epoch), 0
		} else if c.Epoch >= k.claimed { // otherwise the client has connected again since
			k.claimed, k.DisconnectedAt = 0, m.DisconnectedAt
		}
		if m.Creator.Known || !k.Creator.Known {
			k.Creator = m.Creator
		}
	}
	for filter, encoded := range c.Subscriptions {
		k.SetSubscription(filter, encoded)
	}
}

// progress applies the new states of entries.
func (k *Session) progress(c *Changes) {
	if c.Sent > 0 {
		k.sent(c.Sent)
	}
	for _, odd := range c.Odd {
		if i, ok := k.findLive(odd.Seq); ok {
			e := &k.Entries[i]
			e.PacketID = odd.PacketID
			switch {
			case odd.PacketID == 0 && e.State == session.Sent:
				e.State = session.Queued
			case odd.PacketID != 0 && e.State == session.Queued:
				e.State = session.Sent
			}
		}
	}
	for _, seq := range c.Released {
		if i, ok := k.findLive(seq); ok {
			k.Entries[i].State = session.Released
		}
	}
	for _, seq := range c.Ended {
		k.end(seq)
	}
	k.tidy()
}
