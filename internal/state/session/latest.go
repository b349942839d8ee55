package session

import "strings"

// Latest knows the latest unsent entry of each topic in a queue that delivers only these. It has
// the topics in memory, but not the messages.
//
// An entry that is replaced may be in the store, where removing it needs a read. So it stays until
// its turn comes, or until a quarter of the queue is replaced. One pass over the queue then removes
// all of them, which is a constant cost for each.
type Latest struct {
	byTopic map[latestKey]*latestEntry
	size    Size // of the entries in byTopic
	// replaced is the size of the entries that were replaced since the last call of StartPass.
	replaced Size
}

// latestKey keeps retained messages apart, because a message without the flag does not replace the
// retained message of its topic at the receiver.
type latestKey struct {
	topic  string
	retain bool
}

type latestEntry struct {
	seq  uint64
	cost int
}

func latestKeyOf(e *Entry) latestKey { return latestKey{e.Msg.TopicName, e.Retain} }

// NewLatest returns a Latest without entries.
func NewLatest() *Latest { return &Latest{byTopic: make(map[latestKey]*latestEntry)} }

// Add records an entry, unless it was sent. Entries may be added in any order.
func (l *Latest) Add(e *Entry) {
	key, added := latestKeyOf(e), latestEntry{e.Seq, e.Msg.Cost()}
	switch known := l.byTopic[key]; {
	case e.State != Queued:
	case known == nil:
		key.topic = strings.Clone(key.topic) // it shares its memory with the payload
		l.byTopic[key] = new(added)
		l.size = Size{l.size.Len + 1, l.size.Bytes + added.cost}
	case known.seq < added.seq:
		l.replaced = Size{l.replaced.Len + 1, l.replaced.Bytes + known.cost}
		l.size.Bytes += added.cost - known.cost
		*known = added
	case known.seq > added.seq:
		l.replaced = Size{l.replaced.Len + 1, l.replaced.Bytes + added.cost}
	}
}

// Remove forgets an entry that was sent, or has ended.
func (l *Latest) Remove(e *Entry) {
	key := latestKeyOf(e)
	if known := l.byTopic[key]; known != nil && known.seq == e.Seq {
		l.size = Size{l.size.Len - 1, l.size.Bytes - known.cost}
		delete(l.byTopic, key)
	}
}

// IsReplaced reports whether an entry is unsent, and its topic has a later one.
func (l *Latest) IsReplaced(e *Entry) bool {
	known := l.byTopic[latestKeyOf(e)]
	return e.State == Queued && known != nil && known.seq > e.Seq
}

// Size returns the size of the unsent entries that are not replaced.
func (l *Latest) Size() Size { return l.size }

// StartPass reports whether the caller must remove the replaced entries from a queue now.
func (l *Latest) StartPass(queue Size, isFull bool) bool {
	r := l.replaced
	isDue := r.Len > 0 && (isFull || r.Len >= queue.Len/4 || r.Bytes >= queue.Bytes/4)
	if isDue {
		l.replaced = Size{}
	}
	return isDue
}
