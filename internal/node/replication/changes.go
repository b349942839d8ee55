package replication

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// SessionChanges are the changes of one session that have not been proposed yet. They are guarded
// by the session's lock.
type SessionChanges struct {
	fsm.Changes
	whole bool // propose the whole session, which replaces its replicated state
	meta  bool // expiry, creator or the time of disconnection has changed
	cost  int  // memory used by the entries
	taken int  // so many Entries must be in one command with LastBroadcast
	// strongest is the greatest durability of the messages that the changes concern.
	strongest ack.Durability
}

// Meta implements engine.Store.
func (st *Store) Meta(s *engine.Session) { st.changes(s).meta = true }

// Replace makes the next proposal replace the replicated state of the session.
func (st *Store) Replace(s *engine.Session) {
	c := st.changes(s)
	*c = SessionChanges{whole: true, cost: c.cost}
}

// Forget implements engine.Store.
func (st *Store) Forget(s *engine.Session) {
	c := st.changes(s)
	*c = SessionChanges{Changes: fsm.Changes{Over: st.member.Clock().Next()}, cost: c.cost}
}

// Subscribed implements engine.Store.
func (st *Store) Subscribed(s *engine.Session, sub *engine.Subscription) {
	st.subscription(s, sub.Filter(), engine.AppendSubscription(nil, sub))
}

// Unsubscribed implements engine.Store.
func (st *Store) Unsubscribed(s *engine.Session, filter string) { st.subscription(s, filter, nil) }

func (st *Store) subscription(s *engine.Session, filter string, encoded []byte) {
	c := st.changes(s)
	if c.whole {
		return
	}
	if c.Subscriptions == nil {
		c.Subscriptions = make(map[string][]byte)
	}
	c.Subscriptions[filter] = encoded
}

// Positioned implements engine.Store.
func (st *Store) Positioned(s *engine.Session) {
	c := st.changesDue(s, dueLater)
	c.LastBroadcast = packets.Some(s.LastBroadcast())
	c.taken = len(c.Entries)
}

// changesOfEntry is changes for a change of one entry. due applies to QoS 1.
func (st *Store) changesOfEntry(s *engine.Session, e *core.Entry, due urgency) *SessionChanges {
	if e.QoS != 1 || st.bytes.Load() >= CommandBytes {
		due = dueNow
	}
	c := st.changesDue(s, due)
	if e.Msg != nil {
		c.strongest = max(c.strongest, ack.Durability(e.Msg.Durability()))
	}
	return c
}

// broadcastEntryBytes is about what an entry takes in a command that has its message already. If
// each entry counted the whole message, one broadcast would stop all publishers; see Throttle.
const broadcastEntryBytes = 32

// Enqueued implements engine.Store.
func (st *Store) Enqueued(s *engine.Session, e *core.Entry) {
	c := st.changesOfEntry(s, e, dueSoon)
	if c.whole {
		return
	}
	c.Entries = append(c.Entries, *e)
	cost := e.Msg.Cost()
	if e.Broadcast {
		cost = broadcastEntryBytes
	}
	c.cost += cost
	st.bytes.Add(int64(cost))
}

// Sent implements engine.Store. While entries are reserved, each sent entry is named by itself.
// Changes.Sent would cover the reserved entries too, so each command would have to except them all.
func (st *Store) Sent(s *engine.Session, e *core.Entry) {
	c := st.changesOfEntry(s, e, dueLater)
	hasReserved := s.Queue().Reserved() > 0
	if !hasReserved {
		c.Sent = max(c.Sent, e.Seq)
	}
	if hasReserved || e.PacketID != core.IDOf(e.Seq) || s.Queue().IsLate() {
		c.Odd = append(c.Odd, fsm.Odd{Seq: e.Seq, PacketID: e.PacketID})
	}
}

// PubRecReceived implements engine.Store.
func (st *Store) PubRecReceived(s *engine.Session, e *core.Entry) {
	c := st.changesOfEntry(s, e, dueNow)
	c.Released = append(c.Released, e.Seq)
}

// EntryEnded records that a message has left the queue. If the message itself was not proposed
// yet, it never is.
func (st *Store) EntryEnded(s *engine.Session, e *core.Entry) {
	c := st.changesOfEntry(s, e, dueLater)
	if len(c.Entries) > 0 && e.Seq >= c.Entries[0].Seq {
		if i, ok := fsm.FindEntry(c.Entries, e.Seq); ok {
			c.Entries[i].Msg = nil
			return
		}
	}
	c.Ended = append(c.Ended, e.Seq)
}

// Received implements engine.Store.
func (st *Store) Received(s *engine.Session, packetID uint16) { st.identifier(s, packetID, true) }

// Completed implements engine.Store.
func (st *Store) Completed(s *engine.Session, packetID uint16) { st.identifier(s, packetID, false) }

func (st *Store) identifier(s *engine.Session, packetID uint16, taken bool) {
	c := st.changes(s)
	if c.Received == nil {
		c.Received = make(map[uint16]fsm.Identifier)
	}
	c.Received[packetID] = fsm.Identifier{Taken: taken, Time: st.member.Clock().Next()}
}

// fitsInto reports whether a command that is large already is to have these changes too, because it
// is large by their messages. The next command would have the same messages again. c may be nil.
func (c *SessionChanges) fitsInto(enc *fsm.Encoder) bool {
	return c != nil && enc.LenWithoutMessages() < CommandBytes && !c.whole &&
		len(c.Subscriptions) == 0 &&
		!slices.ContainsFunc(c.Entries, func(e core.Entry) bool {
			return e.Msg != nil && !enc.Has(e.Msg)
		})
}

// add adds the changes of a session to a group. A Replicator refuses commands that are too large,
// or too many at once. So messages that do not fit wait for the next group, and so does everybody
// who waits for this one. The caller holds s.mu.
func (st *Store) add(enc *fsm.Encoder, g *changeGroup, s *engine.Session, c *SessionChanges) {
	now := st.changesOf(s, c)
	cost := c.cost
	fit := 0
	for ; fit < len(now.Entries); fit++ {
		if m := now.Entries[fit].Msg; m != nil && !enc.Has(m) {
			if fit >= c.taken && g.size > 0 && g.size+m.Cost() > MaxUnreplicatedBytes {
				break
			}
			g.size += m.Cost()
		}
	}
	if fit == len(now.Entries) || now.Over != 0 {
		enc.Add(now)
		return
	}
	later := st.changes(s)
	later.meta = now.Meta != nil
	later.Changes = fsm.Changes{
		Entries: slices.Clone(now.Entries[fit:]), Sent: now.Sent, Released: now.Released,
		Ended: now.Ended, Received: now.Received,
		// changesOf finds the entries that are reserved again.
		Odd: slices.DeleteFunc(now.Odd, func(e fsm.Odd) bool { return e.PacketID == 0 }),
	}
	for i := range later.Entries {
		if m := later.Entries[i].Msg; m != nil {
			later.cost += m.Cost()
		}
	}
	later.cost = min(later.cost, cost)
	g.bytes -= later.cost
	first := fsm.Changes{
		ClientID: now.ClientID, Epoch: now.Epoch, Forget: now.Forget, Keep: now.Keep,
		Subscriptions: now.Subscriptions, Entries: now.Entries[:fit],
		LastBroadcast: now.LastBroadcast,
	}
	if now.Meta != nil {
		meta := *now.Meta
		// Until the cluster knows which messages were sent, all may have been.
		meta.DisconnectedAt = 0
		first.Meta = &meta
	}
	enc.Add(&first)
	st.mu.Lock()
	defer st.mu.Unlock()
	st.waiters = append(g.waiters, st.waiters...)
	g.waiters = nil
	st.stable = st.stable || g.stable
}

// changesOf returns the changes of a session as they are proposed. The caller holds s.mu.
func (st *Store) changesOf(s *engine.Session, c *SessionChanges) *fsm.Changes {
	switch {
	case c.whole && !s.Durable(): // an ended session is durable until its redeliveries end
		*c = SessionChanges{Changes: fsm.Changes{Over: st.member.Clock().Next()}}
	case c.whole && st.metadataOnly:
		*c = SessionChanges{
			Changes: fsm.Changes{Forget: true, Subscriptions: s.EncodedSubscriptions()}, meta: true,
		}
	case c.whole:
		*c = SessionChanges{Changes: s.AsChanges(), meta: true}
	}
	if c.Sent > 0 {
		s.Queue().ReservedUnsent(func(e *core.Entry) {
			if e.Seq < c.Sent {
				c.Odd = append(c.Odd, fsm.Odd{Seq: e.Seq})
			}
		})
	}
	c.ClientID = s.ClientID()
	c.Epoch = s.Place().Epoch()
	if c.meta {
		c.Meta = s.Meta()
	}
	return &c.Changes
}
