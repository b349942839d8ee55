package fsm

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// SharedStore is the value of Store.Sessions if the nodes share a store that has the sessions.
const SharedStore = "shared store"

// Store is the replicated state that concerns a shared store.
type Store struct {
	// Sessions is where all nodes store persistent sessions. The first member of
	// the cluster decides it. It is "" as long as there is no member.
	Sessions     string
	Restorer     string // the node that copies the contents of the store to the State; "" for none
	Restored     bool   // a Restorer has finished
	MirrorWriter string // the node that writes retained messages and bans to the store
	Since        uint64 // the log index at which the mirror writer got this role

	// These exist from format level 8 on; see package lease.
	Founded uint64 // when a cluster of named nodes was founded; 0 if that is not recorded yet
	Raised  uint64 // the generation in which the cluster has last taken the store back, or 0

	// Mark is the greatest mark that the store is known to have had. It exists from format level 9
	// on.
	Mark uint64
}

// StoreChange is the change that a StoreCommand makes.
type StoreChange byte

// The values of StoreChange.
const (
	StoreAsk   StoreChange = iota // none; the command only returns the Store
	StoreBegin                    // the proposing node becomes the Restorer, if there is none
	StoreDone                     // the proposing node, the Restorer, has restored everything
	// StoreTakeMirror makes the proposing node the mirror writer, because the present one cannot
	// write to the store.
	StoreTakeMirror
	StoreIdentify // sets Store.Founded, unless that is set; from format level 8 on
	StoreRaise    // begins a later generation, and keeps all data; from format level 8 on
	StoreMark     // raises Store.Mark; from format level 9 on
)

// generationShift is the number of lower bits of an epoch, which count claims. The upper bits are
// the generation. Clusters that use the same store one after another have the generations 1, 2, and
// so on. So a cluster that starts with the store of an earlier one has greater epochs than those
// that it finds there.
const generationShift = 40

// MaxGeneration is the greatest generation.
const MaxGeneration = 1<<(64-generationShift) - 1

// GenerationOf returns the generation of an epoch.
func GenerationOf(epoch uint64) uint64 { return epoch >> generationShift }

// FirstEpochOf returns the first epoch of a generation.
func FirstEpochOf(generation uint64) uint64 { return generation << generationShift }

// RaiseEpoch returns the epoch with the same count of claims in a generation, unless its own
// generation is greater. The epochs of one cluster keep their order, because that count only grows.
func RaiseEpoch(epoch, generation uint64) uint64 {
	claims := epoch - FirstEpochOf(GenerationOf(epoch))
	return max(epoch, FirstEpochOf(generation)+claims)
}

// StoreCommand returns a command whose result is the Store after it. number is the new generation
// for StoreBegin and StoreRaise, Store.Since of the current mirror writer for StoreTakeMirror, the
// time for StoreIdentify, and the mark for StoreMark.
func StoreCommand(change StoreChange, number uint64) []byte {
	return codec.AppendUint(append(command(kindStore), byte(change)), number)
}

func (s *State) applyStore(index uint64, node string, r *codec.Reader) any {
	change := StoreChange(r.Byte())
	number := r.Uint()
	if r.Err() != nil {
		return r.Err()
	}
	s.mu.Lock()
	switch {
	case change == StoreBegin && s.store.Restorer == "" && !s.store.Restored:
		s.store.Restorer = node
		s.epoch = max(s.epoch, FirstEpochOf(number))
	case change == StoreDone && s.store.Restorer == node:
		s.store.Restorer = ""
		s.store.Restored = true
	case change == StoreTakeMirror && s.store.Since == number && s.isMember(node):
		s.store.MirrorWriter, s.store.Since = node, index
	case change == StoreIdentify && s.store.Founded == 0:
		s.store.Founded = number
	case change == StoreRaise && number > GenerationOf(s.epoch) && number <= MaxGeneration:
		s.store.Raised = number
		s.epoch = RaiseEpoch(s.epoch, number)
	case change == StoreMark:
		s.store.Mark = max(s.store.Mark, number)
	}
	now := s.store
	s.mu.Unlock()
	if change != StoreMark { // the mirror writer would search the whole store every few seconds
		s.node.StoreChanged()
	}
	return now
}

// Store returns the replicated state that concerns a shared store.
func (s *State) Store() Store {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.store
}

// AgreeOnSessions records where a member stores sessions. The first member decides for all.
func (s *State) AgreeOnSessions(where string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.store.Sessions == "" {
		s.store.Sessions = where
	}
}

// sharesStore reports whether the sessions are in a shared store. The caller holds s.mu.
func (s *State) sharesStore() bool { return s.store.Sessions == SharedStore }

func (c *Store) enter(node string, index uint64) {
	if c.MirrorWriter == "" || c.MirrorWriter == node {
		c.MirrorWriter, c.Since = node, index
	}
}

// leave makes another member the mirror writer if the mirror writer has left.
func (c *Store) leave(index uint64, node string, members map[string]Member) {
	if c.MirrorWriter != node {
		return
	}
	c.MirrorWriter = ""
	c.Since = index
	if names := sortedNames(members); len(names) > 0 {
		c.MirrorWriter = names[0]
	}
}

func (c *Store) append(b []byte) []byte {
	b = codec.AppendString(b, c.Sessions)
	b = codec.AppendBool(codec.AppendString(b, c.Restorer), c.Restored)
	b = codec.AppendUint(codec.AppendString(b, c.MirrorWriter), c.Since)
	if c.Founded == 0 && c.Raised == 0 && c.Mark == 0 {
		return b
	}
	b = codec.AppendUint(codec.AppendUint(b, c.Founded), c.Raised)
	if c.Mark == 0 {
		return b
	}
	return codec.AppendUint(b, c.Mark)
}

func readStore(r *codec.Reader) Store {
	c := Store{
		Sessions: r.String(), Restorer: r.String(), Restored: r.Bool(), MirrorWriter: r.String(),
		Since: r.Uint(),
	}
	if r.More() {
		c.Founded = r.Uint()
		c.Raised = r.Uint()
	}
	if r.More() {
		c.Mark = r.Uint()
	}
	return c
}

// Backlog is what a shared store knows of the entries of a session that have left the memory of
// its owner at some time. Before level 4, none of them is lockable.
type Backlog struct {
	// LastPaged is the number of the last of them, 0 if there was none. No entry up to it lacks a
	// deduplication record.
	LastPaged uint64
	// InDoubt is the number up to which the client may have got entries from a failed node.
	InDoubt uint64
	// GroupInDoubt takes its place for lockable entries. A new cluster does not raise it, since
	// they are not sent before the store knows of the connection; see MarkPossiblyDelivered.
	GroupInDoubt uint64
	// Newer and Older are the values that LastPaged had when the last two periods started, and
	// Since is when the last one started, in Unix nanoseconds.
	Newer, Older uint64
	Since        int64
}

// backlogPeriod is how long a message counts as reroutable at least, after it has left memory: its
// sender may not have got the acknowledgement, and would reroute it if the owner failed.
const backlogPeriod = int64(30 * time.Second)

// Settle records that the entries up to a number have left memory.
func (b *Backlog) Settle(through uint64, now int64) {
	if through <= b.LastPaged {
		return
	}
	if now-b.Since >= backlogPeriod {
		b.Older = b.ReroutableAfter(now)
		b.Newer = b.LastPaged
		b.Since = now
	}
	b.LastPaged = through
}

// ReroutableAfter returns the number up to which no entry is reroutable.
func (b *Backlog) ReroutableAfter(now int64) uint64 {
	switch age := now - b.Since; {
	case age >= 2*backlogPeriod:
		return b.LastPaged
	case age >= backlogPeriod:
		return b.Newer
	}
	return b.Older
}
