package fsm

import (
	"crypto/sha256"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// After a node has failed, several members of a shared group may have a copy of one QoS 2 message,
// and only one of them may get it [MQTT-4.8.2-5]. So a session acquires a delivery lock before it
// sends a message that may have copies. The first request in the replicated log gets the lock. A
// session that has not sent the message may release its lock, and then the next request gets it.

// Digest identifies a message of a group, or an entry of a session. It has a fixed size, so that
// long names do not make the locks large.
type Digest [16]byte

// DeliveryLock says which entry may send a message.
type DeliveryLock struct {
	Message Digest // the ID of the message, and the group
	Holder  Digest // the ClientID, and the number of the entry
}

// LockFor returns the DeliveryLock that an entry of a client's session needs.
func LockFor(clientID string, e *session.Entry) DeliveryLock {
	return DeliveryLock{MessageOf(e), digest(codec.AppendUint(nil, e.Seq), clientID)}
}

// MessageOf returns the DeliveryLock.Message of an entry.
func MessageOf(e *session.Entry) Digest {
	id := e.Msg.ID
	return digest(codec.AppendUint(codec.AppendUint(nil, id.Origin), id.Number), e.Share)
}

func digest(numbers []byte, name string) Digest {
	sum := sha256.Sum256(append(numbers, name...))
	return Digest(sum[:len(Digest{})])
}

// Locks expire in rounds of LocksPerRound locks. The State has those of the last roundsKept rounds.
const (
	LocksPerRound = 1 << 14
	roundsKept    = 4
)

// lockTable has the delivery locks, by message.
type lockTable struct {
	byMessage map[Digest]heldLock
	count     uint64 // of all locks so far
}

type heldLock struct {
	holder Digest
	round  uint64
}

// AcquireLocksCommand returns the command with which the owner of a session acquires locks. p is
// the session's Placement. The command has no effect if the session has moved or failed over since.
func AcquireLocksCommand(clientID string, p *Placement, list []DeliveryLock) []byte {
	b := codec.AppendString(command(kindAcquireLocks), clientID)
	return appendLocks(codec.AppendUint(codec.AppendUint(b, p.MovedEpoch), p.FailoverIndex), list)
}

// ReleaseLocksCommand returns the command that releases locks. It leaves those of other holders
// alone.
func ReleaseLocksCommand(list []DeliveryLock) []byte {
	return appendLocks(command(kindReleaseLocks), list)
}

// RestoreLockCommand returns the command that restores a DeliveryLock from a shared store. encoded
// is the result of DeliveryLock.Append.
func RestoreLockCommand(encoded []byte) []byte {
	return append(command(kindRestoreLock), encoded...)
}

// Append appends the encoded DeliveryLock.
func (l DeliveryLock) Append(b []byte) []byte {
	return codec.AppendBytes(codec.AppendBytes(b, l.Message[:]), l.Holder[:])
}

// ReadLock reads what DeliveryLock.Append wrote.
func ReadLock(r *codec.Reader) (a DeliveryLock) {
	message, holder := r.Bytes(), r.Bytes()
	if len(message) != len(a.Message) || len(holder) != len(a.Holder) {
		r.Fail()
		return a
	}
	return DeliveryLock{Digest(message), Digest(holder)}
}

func appendLocks(b []byte, list []DeliveryLock) []byte {
	for _, a := range list {
		b = a.Append(b)
	}
	return b
}

func readLocks(r *codec.Reader) (list []DeliveryLock) {
	for r.More() {
		list = append(list, ReadLock(r))
	}
	return list
}

func (s *State) applyAcquireLocks(index uint64, node string, r *codec.Reader) error {
	id := r.String()
	movedEpoch := r.Uint()
	failoverIndex := r.Uint()
	// A later owner may have redelivered the message, because it knew of no lock.
	if p := s.Placement(id); p == nil || p.Owner != node || p.MovedEpoch != movedEpoch ||
		p.FailoverIndex != failoverIndex {
		return r.Err()
	}
	return s.grantLocks(index, r)
}

// grantLocks grants the locks for those messages that are not locked.
func (s *State) grantLocks(index uint64, r *codec.Reader) error {
	list := readLocks(r)
	if r.Err() != nil {
		return r.Err()
	}
	var changed []Digest
	aged := false
	s.mu.Lock()
	for _, a := range list {
		if _, locked := s.locks.byMessage[a.Message]; locked {
			continue
		}
		round := s.locks.count / LocksPerRound
		if round > 0 && s.locks.count%LocksPerRound == 0 {
			changed = s.locks.forgetOld(round, changed)
			aged = true
		}
		s.locks.count++
		s.locks.byMessage[a.Message] = heldLock{a.Holder, round}
		changed = append(changed, a.Message)
	}
	s.mu.Unlock()
	s.notifyLocks(index, changed)
	if aged {
		s.node.LocksAged()
	}
	return nil
}

// forgetOld removes the locks that are too old for a new round, and appends their messages.
func (t *lockTable) forgetOld(round uint64, changed []Digest) []Digest {
	for message, g := range t.byMessage {
		if g.round+roundsKept <= round {
			delete(t.byMessage, message)
			changed = append(changed, message)
		}
	}
	return changed
}

func (s *State) applyReleaseLocks(index uint64, r *codec.Reader) error {
	list := readLocks(r)
	if r.Err() != nil {
		return r.Err()
	}
	var changed []Digest
	s.mu.Lock()
	for _, a := range list {
		if g, locked := s.locks.byMessage[a.Message]; locked && g.holder == a.Holder {
			delete(s.locks.byMessage, a.Message)
			changed = append(changed, a.Message)
		}
	}
	s.mu.Unlock()
	s.notifyLocks(index, changed)
	return nil
}

func (s *State) notifyLocks(index uint64, changed []Digest) {
	if len(changed) > 0 {
		s.node.LocksChanged(index, changed)
	}
}

// LockHolder returns the entry that holds the lock of a message, and whether there is one.
func (s *State) LockHolder(message Digest) (holder Digest, locked bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	g, locked := s.locks.byMessage[message]
	return g.holder, locked
}

// LockedMessages returns all messages that have a lock, in no order.
func (s *State) LockedMessages() []Digest {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Collect(maps.Keys(s.locks.byMessage))
}

// write writes the locks to a snapshot.
func (t *lockTable) write(out *streamWriter) {
	out.put(codec.AppendUint([]byte{snapLockCount}, t.count))
	for message, g := range t.byMessage {
		out.put(codec.AppendUint(DeliveryLock{message, g.holder}.Append([]byte{snapLock}), g.round))
	}
}

// restore reads a record of the kind snapLock.
func (t *lockTable) restore(r *codec.Reader) {
	lock := ReadLock(r)
	t.byMessage[lock.Message] = heldLock{lock.Holder, r.Uint()}
}
