package fsm

import (
	"crypto/sha256"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/session"
)

// After the loss of a node, several members of a shared group may have a copy of one QoS 2 message,
// and only one of them may get it [MQTT-4.8.2-5]. So a session bids for a message that may have
// copies before it sends the message. The first bid in the replicated log gets the award. A session
// that has not sent the message may forfeit its award, and then the next bid gets it.

// Digest identifies a message of a group, or an entry of a session. It has a fixed size, so that
// long names do not make the awards large.
type Digest [16]byte

// DeliveryLock says which entry may send a message.
type DeliveryLock struct {
	Message Digest // the ID of the message, and the group
	Holder  Digest // the ClientID, and the number of the entry
}

// LockFor returns the Award that an entry of a client's session needs.
func LockFor(clientID string, e *session.Entry) DeliveryLock {
	return DeliveryLock{MessageOf(e), digest(codec.AppendUint(nil, e.Seq), clientID)}
}

// MessageOf returns the Award.Message of an entry.
func MessageOf(e *session.Entry) Digest {
	id := e.Msg.ID
	return digest(codec.AppendUint(codec.AppendUint(nil, id.Origin), id.Number), e.Share)
}

func digest(numbers []byte, name string) Digest {
	sum := sha256.Sum256(append(numbers, name...))
	return Digest(sum[:len(Digest{})])
}

// The awards are counted in rounds. The State has the awards of the last roundsKept rounds.
const (
	LocksPerRound = 1 << 14
	roundsKept    = 4
)

// awards are the awards by their messages.
type awards struct {
	byMessage map[Digest]granted
	count     uint64 // of all awards so far
}

type granted struct {
	holder Digest
	round  uint64
}

// AcquireLocksCommand returns the command with which the home of a session asks for awards. o is the
// session's Owner. The command has no effect if the session has moved or was inherited since.
func AcquireLocksCommand(clientID string, o *Placement, list []DeliveryLock) []byte {
	b := codec.AppendString(command(kindBid), clientID)
	return appendAwards(codec.AppendUint(codec.AppendUint(b, o.MovedEpoch), o.FailoverIndex), list)
}

// ReleaseLocksCommand returns the command that ends awards. It leaves those of other holders alone.
func ReleaseLocksCommand(list []DeliveryLock) []byte { return appendAwards(command(kindForfeit), list) }

// RestoreLockCommand returns the command that restores an Award from a shared store. encoded is the
// result of Award.Append.
func RestoreLockCommand(encoded []byte) []byte { return append(command(kindAward), encoded...) }

// Append appends the encoded Award.
func (a DeliveryLock) Append(b []byte) []byte {
	return codec.AppendBytes(codec.AppendBytes(b, a.Message[:]), a.Holder[:])
}

// ReadLock reads what Award.Append wrote.
func ReadLock(r *codec.Reader) (a DeliveryLock) {
	message, holder := r.Bytes(), r.Bytes()
	if len(message) != len(a.Message) || len(holder) != len(a.Holder) {
		r.Fail()
		return a
	}
	return DeliveryLock{Digest(message), Digest(holder)}
}

func appendAwards(b []byte, list []DeliveryLock) []byte {
	for _, a := range list {
		b = a.Append(b)
	}
	return b
}

func readAwards(r *codec.Reader) (list []DeliveryLock) {
	for r.More() {
		list = append(list, ReadLock(r))
	}
	return list
}

func (s *State) applyBid(index uint64, node string, r *codec.Reader) error {
	id, settled, since := r.String(), r.Uint(), r.Uint()
	// A later home may have handed the message on, because it knew of no award.
	if o := s.Placement(id); o == nil || o.Owner != node || o.MovedEpoch != settled || o.FailoverIndex != since {
		return r.Err()
	}
	return s.applyAwards(index, r)
}

// applyAwards grants the awards whose messages have none.
func (s *State) applyAwards(index uint64, r *codec.Reader) error {
	list := readAwards(r)
	if r.Err() != nil {
		return r.Err()
	}
	var changed []Digest
	aged := false
	s.mu.Lock()
	for _, a := range list {
		if _, taken := s.awards.byMessage[a.Message]; taken {
			continue
		}
		round := s.awards.count / LocksPerRound
		if round > 0 && s.awards.count%LocksPerRound == 0 {
			changed, aged = s.awards.forgetOld(round, changed), true
		}
		s.awards.count++
		s.awards.byMessage[a.Message] = granted{a.Holder, round}
		changed = append(changed, a.Message)
	}
	s.mu.Unlock()
	s.tellAwards(index, changed)
	if aged {
		s.node.LocksAged()
	}
	return nil
}

// forgetOld removes the awards that are too old for a new round, and appends their messages.
func (a *awards) forgetOld(round uint64, changed []Digest) []Digest {
	for message, g := range a.byMessage {
		if g.round+roundsKept <= round {
			delete(a.byMessage, message)
			changed = append(changed, message)
		}
	}
	return changed
}

func (s *State) applyForfeit(index uint64, r *codec.Reader) error {
	list := readAwards(r)
	if r.Err() != nil {
		return r.Err()
	}
	var changed []Digest
	s.mu.Lock()
	for _, a := range list {
		if g, taken := s.awards.byMessage[a.Message]; taken && g.holder == a.Holder {
			delete(s.awards.byMessage, a.Message)
			changed = append(changed, a.Message)
		}
	}
	s.mu.Unlock()
	s.tellAwards(index, changed)
	return nil
}

func (s *State) tellAwards(index uint64, changed []Digest) {
	if len(changed) > 0 {
		s.node.LocksChanged(index, changed)
	}
}

// LockHolder returns the entry that has the award of a message, and whether there is one.
func (s *State) LockHolder(message Digest) (holder Digest, taken bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	g, taken := s.awards.byMessage[message]
	return g.holder, taken
}

// LockedMessages returns all messages that have an award, in no order.
func (s *State) LockedMessages() []Digest {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Collect(maps.Keys(s.awards.byMessage))
}

// write writes the awards to a snapshot.
func (a *awards) write(out *streamWriter) {
	out.put(codec.AppendUint([]byte{snapAwardCount}, a.count))
	for message, g := range a.byMessage {
		out.put(codec.AppendUint(DeliveryLock{message, g.holder}.Append([]byte{snapAward}), g.round))
	}
}

// restore reads a record of the kind snapAward.
func (a *awards) restore(r *codec.Reader) {
	award := ReadLock(r)
	a.byMessage[award.Message] = granted{award.Holder, r.Uint()}
}
