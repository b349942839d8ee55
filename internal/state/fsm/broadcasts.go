package fsm

import (
	"cmp"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/session"
)

// The State has the list of each node, and the position of each session; see package fanout.
// Only the node itself knows which of its broadcasts a session still needs.

// AddBroadcastCommand returns the command that adds a broadcast to the list of the proposing node.
func AddBroadcastCommand(b *fanout.Broadcast) []byte {
	return b.Append(command(kindAddBroadcast))
}

func (s *State) applyAddBroadcast(node string, r *codec.Reader) error {
	b := fanout.Read(r)
	if r.Err() != nil {
		return r.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addBroadcast(node, b)
	if m := b.Msg; m.Origin != nil {
		s.Delivered.Agree(m.Publisher, m.Origin, dedup.ListWith(m.ID))
	}
	return nil
}

// addBroadcast keeps a message only once, though each node stores it. The caller holds s.mu, as for
// the other unexported methods below.
func (s *State) addBroadcast(node string, b *fanout.Broadcast) {
	b.Msg = cmp.Or(s.listedMessage(b.Msg.ID), b.Msg)
	s.ensureList(node).Add(b)
	s.lastBroadcast = max(s.lastBroadcast, b.Number)
}

// listedMessage returns a message that any list has, or nil.
func (s *State) listedMessage(id session.ID) *session.Message {
	for _, list := range s.broadcasts {
		if copies := list.Copies(id); len(copies) > 0 {
			return copies[0].Msg
		}
	}
	return nil
}

func (s *State) ensureList(node string) *fanout.Log {
	if s.broadcasts[node] == nil {
		s.broadcasts[node] = new(fanout.Log)
	}
	return s.broadcasts[node]
}

// RemoveBroadcastsCommand returns the command that removes broadcasts from the list of the
// proposing node. The node has decided that at a membership index. Inherited ones stay if the
// members have changed since, because the node may have got further sessions that need them.
func RemoveBroadcastsCommand(index uint64, list []*fanout.Broadcast) []byte {
	cmd := codec.AppendUint(command(kindRemoveBroadcasts), index)
	for _, b := range list {
		cmd = appendID(cmd, b.Msg.ID)
		cmd = codec.AppendUint(codec.AppendUint(cmd, b.FailedAt), b.Number)
	}
	return cmd
}

func appendID(b []byte, id session.ID) []byte {
	return codec.AppendUint(codec.AppendUint(b, id.Origin), id.Number)
}

func readID(r *codec.Reader) session.ID { return session.ID{Origin: r.Uint(), Number: r.Uint()} }

func (s *State) applyRemoveBroadcasts(node string, r *codec.Reader) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	isCurrent := r.Uint() == s.membershipIndex
	for r.More() {
		id := readID(r)
		key := fanout.Key{FailedAt: r.Uint(), Number: r.Uint()}
		if r.Err() == nil && (isCurrent || key.FailedAt == 0) {
			m := s.listedMessage(id)
			s.ensureList(node).Remove(id, key)
			if m != nil && len(s.backlog.waiting) > 0 && s.listedMessage(id) == nil {
				s.backlog.waitingBytes.Add(int64(m.Cost())) // see waitingCost
			}
		}
	}
	return r.Err()
}

// Broadcasts returns the list of a node, and a number that no position exceeds.
func (s *State) Broadcasts(node string) (list []*fanout.Broadcast, last uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.broadcasts[node].All(), s.lastBroadcast
}

// passBroadcastsOn gives the list of a node that has failed at a membership index to its
// successors.
func (s *State) passBroadcastsOn(failed string, index uint64, successors []string) {
	list := s.broadcasts[failed]
	delete(s.broadcasts, failed)
	if list != nil && list.Len() > 0 {
		for _, name := range successors {
			s.ensureList(name).Inherit(list, index)
		}
	}
}

// failoversInUse returns the membership indexes by which the broadcasts of a node address sessions.
func (s *State) failoversInUse(node string) map[uint64]bool {
	inUse := make(map[uint64]bool)
	for _, b := range s.broadcasts[node].All() {
		inUse[b.FailedAt] = true
		inUse[b.ReroutedAt] = true
	}
	return inUse
}

// broadcastRecords returns the records of a snapshot. They may be written later, without the lock.
func (s *State) broadcastRecords() (write func(*streamWriter)) {
	lists := make(map[string][]*fanout.Broadcast)
	for node, list := range s.broadcasts {
		lists[node] = list.All()
	}
	return func(out *streamWriter) {
		var buf []byte
		written := make(map[session.ID]bool)
		for _, node := range sortedNames(lists) {
			for _, b := range lists[node] {
				if written[b.Msg.ID] { // addBroadcast gives each copy the first one's message
					bare := *b
					bare.Msg = &session.Message{ID: b.Msg.ID, TopicName: b.Msg.TopicName}
					b = &bare
				}
				written[b.Msg.ID] = true
				buf = b.Append(codec.AppendString(append(buf[:0], snapBroadcast), node))
				out.put(buf)
			}
		}
	}
}
