package retain

import (
	"iter"

	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// Len returns the number of retained messages.
func (s *Store) Len() int { return s.records.Len() }

// LastNumber returns the number of the last message that was retained; see Message.Retained.
func (s *Store) LastNumber() uint64 { return s.number.Load() }

// Get returns the retained message of a topic.
func (s *Store) Get(topic string) (*core.Message, bool) {
	var room [usualKey]byte
	key := aliasString(appendKey(room[:0], topic))
	rec, ok := s.records.Get(key)
	if !ok {
		return nil, false
	}
	return s.decode(key, rec), true
}

// Has reports whether m is still the retained message of its topic. It always is for $SYS topics,
// whose messages are created on demand.
func (s *Store) Has(m *core.Message) bool {
	if m.Retained == 0 {
		return true
	}
	var room [usualKey]byte
	rec, ok := s.records.Get(aliasString(appendKey(room[:0], m.TopicName)))
	return ok && numberOf(rec) == m.Retained
}

// All is an iterator over all messages, by topic. It does not see later changes.
func (s *Store) All(yield func(topic string, m *core.Message) bool) { s.From("", "", yield) }

// Match is All for the messages whose topics match a filter.
func (s *Store) Match(filter string, fn func(topic string, m *core.Message) bool) {
	s.From(filter, "", fn)
}

// From is Match for the topics that are not less than first. The filter "" matches all.
func (s *Store) From(filter, first string, fn func(topic string, m *core.Message) bool) {
	each := func(key, rec string) bool {
		m := s.decode(key, rec)
		return fn(m.TopicName, m)
	}
	switch {
	case filter == "":
		s.records.Snapshot().From(keyOf(first))(each)
	case topics.HasWildcard(filter):
		s.searchSnapshot(keyOf(filter), keyOf(first), each)
	default:
		match(&s.records, keyOf(filter), keyOf(first), each)
	}
}

// searchSnapshot is search without later changes. The cost of a snapshot grows with the store, so
// there is none if only a few records match, and no record changes while they are found.
func (s *Store) searchSnapshot(filter, first string, fn func(key, rec string) bool) {
	number, changes := s.number.Load(), s.changes.Load()
	few := make([]entry, 0, readAhead)
	s.search(&s.records, filter, first, func(key, rec string) bool {
		few = append(few, entry{key, rec})
		return len(few) < readAhead
	})
	if len(few) == readAhead || s.number.Load() != number || s.changes.Load() != changes {
		s.search(s.records.Snapshot(), filter, first, fn)
		return
	}
	for _, e := range few {
		if !fn(e.key, e.rec) {
			return
		}
	}
}

// Any reports whether a message that matches a filter meets a condition. The condition gets the
// numbers that the message has as Retained and as ID.
func (s *Store) Any(filter string, meets func(number uint64, id core.ID) bool) (found bool) {
	var room [usualKey]byte
	s.search(&s.records, aliasString(appendKey(room[:0], filter)), "", func(key, rec string) bool {
		var m core.Message
		readRecord(&m, key, rec)
		found = meets(m.Retained, m.ID)
		return !found
	})
	return found
}

// Snapshot returns the messages that are retained now, each as record.AppendMessage appends it to
// prefix. They are encoded during the loop, in a buffer that is reused.
func (s *Store) Snapshot(prefix ...byte) iter.Seq[[]byte] {
	records := s.records.Snapshot()
	return func(yield func([]byte) bool) {
		var m core.Message
		var topic, b []byte
		for key, rec := range records.From("") {
			topic = appendTopic(topic[:0], key)
			readRecord(&m, aliasString(topic), rec)
			b = record.AppendMessage(append(b[:0], prefix...), &m)
			if !yield(b) {
				return
			}
		}
	}
}
