package migrate

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

// Convert replaces the contents of to by this state, at a log index. The sessions and wills go to
// the members, of which there must be at least one. They are not members of to yet: each restores
// its sessions when it joins.
//
// If the sessions are in a shared store, the cluster must start from that store, and can take the
// wills only when it has the sessions. Convert then returns the commands with the wills.
func (s *FirstLog) Convert(to *fsm.State, index uint64) (wills [][]byte, err error) {
	to.Reset(s.epoch, s.applied)
	members := s.Members()
	apply := func(node string, cmd []byte) {
		if e, failed := to.Apply(index, node, cmd).(error); failed && fsm.IsUnreadable(e) {
			err = cmp.Or(err, e)
		}
	}
	routes := make(map[route]int)
	for _, id := range slices.Sorted(maps.Keys(s.clients)) {
		c, k := s.clients[id], s.sessions[id]
		node := c.owner
		if _, up := s.members[node]; !up {
			node = pick(members, id)
		}
		if k != nil && !s.sharedStore {
			apply(node, codec.AppendString(fsm.SessionsCommand(), id))
			var enc fsm.Encoder
			enc.Add(k.changes(id, to.Placement(id).Epoch))
			apply(node, enc.Take())
			for filter := range k.subscriptions {
				routes[route{node, filter}]++
			}
		}
		if cmd := c.willsCommand(id); cmd != nil && s.sharedStore {
			wills = append(wills, cmd)
		} else if cmd != nil {
			apply(node, cmd)
		}
	}
	for r, sessions := range routes {
		m := fsm.Members{All: 1}
		if strings.HasPrefix(r.filter, "$share/") {
			m = fsm.Members{All: sessions, Queuing: sessions}
		}
		to.SetRoute(r.node, r.filter, m)
	}
	for _, topic := range slices.Sorted(maps.Keys(s.retained)) {
		m := s.retained[topic].WithoutOrigin()
		apply(members[0], record.AppendMessage(fsm.RetainCommand(), m))
	}
	for _, ban := range s.bans {
		apply(members[0], append(fsm.BanCommand(), ban...))
	}
	return wills, err
}

type route struct{ node, filter string }

// changes returns the whole session as the changes of an empty one.
func (k *storedSession) changes(id string, epoch uint64) *fsm.Changes {
	c := &fsm.Changes{
		ClientID: id, Epoch: epoch, Forget: true, Subscriptions: k.subscriptions,
		Meta:     &fsm.Meta{Expiry: k.expiry, DisconnectedAt: k.disconnectedAt},
		Received: make(map[uint16]fsm.Identifier),
	}
	for _, seq := range slices.Sorted(maps.Keys(k.entries)) {
		e := *k.entries[seq]
		if e.State == session.Queued && seq <= k.maybeSentUpTo {
			e.PossiblyDelivered = true
		}
		c.Entries = append(c.Entries, e)
	}
	for packetID := range k.received {
		c.Received[packetID] = fsm.Identifier{Taken: true}
	}
	return c
}

// willsCommand returns the command with the wills of a client, or nil if it has none. Level 1 has
// the same encoding of a will.
func (c *client) willsCommand(id string) []byte {
	if c.will == nil && len(c.due) == 0 {
		return nil
	}
	b := codec.AppendString(nil, id)
	add := func(epoch uint64, due bool, will []byte) {
		b = codec.AppendBytes(codec.AppendBool(codec.AppendUint(b, epoch), due), will)
	}
	for _, d := range c.due {
		add(d.epoch, true, d.will)
	}
	if c.will != nil {
		add(c.epoch, false, c.will)
	}
	return fsm.WillsCommand(b)
}
