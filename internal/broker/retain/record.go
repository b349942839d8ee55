package retain

import (
	"sync"
	"unsafe"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Records exist only in memory, so their format may change at any time. A record has:
//
//   - the number of the message, in eight bytes,
//   - the time of arrival, unless the message is timed and so has that itself,
//   - the message as package record encodes it, without the topic.

// appendRecord appends the record of m.
func appendRecord(b []byte, m *core.Message, number uint64) []byte {
	b = codec.AppendFixed64(b, number)
	var arrived uint64
	if !m.IsTimed() {
		arrived = uint64(m.ArrivedAt() >> core.ArrivalShift)
	}
	return record.AppendWithoutTopic(codec.AppendUint(b, arrived), m)
}

// readRecord sets m to the message of a record, which then refers to the arguments.
func readRecord(m *core.Message, topic, rec string) {
	r := codec.NewStringReader(rec)
	number := r.Fixed64()
	arrived := r.Uint()
	record.ViewWithTopic(r, m, topic)
	m.Retained = number
	if !m.IsTimed() {
		m.SetArrivedAt(int64(arrived) << core.ArrivalShift)
	}
}

func numberOf(rec string) uint64 { return codec.NewStringReader(rec).Fixed64() }

// decode returns the message of a record, which the caller may keep.
func (s *Store) decode(key, rec string) *core.Message {
	if chunks.HasOwnChunk(rec) {
		return s.decodeLarge(key, rec)
	}
	// The message gets a copy, or it would keep the neighbours of its record in memory.
	text := appendTopic(make([]byte, 0, len(key)+len(rec)), key)
	text = append(text, rec...)
	m := new(core.Message)
	readRecord(m, aliasString(text[:len(key)]), aliasString(text[len(key):]))
	return m
}

// largeMessages has some decoded messages of the records that have a chunk of their own. So
// subscribers who have such a message at the same time mostly have the same Message. Stores and the
// limit of memory count a message once only if they find it at one address.
//
// Weak pointers would be simpler, but reading one can wait for the end of a garbage collection.
type largeMessages struct {
	mu     sync.Mutex
	recent [251]*core.Message // by the remainder of the number; all are still retained
}

func (l *largeMessages) slot(number uint64) **core.Message {
	return &l.recent[number%uint64(len(l.recent))]
}

// decodeLarge is decode without a copy of the payload.
func (s *Store) decodeLarge(key, rec string) *core.Message {
	number := numberOf(rec)
	s.large.mu.Lock()
	defer s.large.mu.Unlock()
	slot := s.large.slot(number)
	if m := *slot; m != nil && m.Retained == number {
		return m
	}
	m := new(core.Message)
	readRecord(m, topicOf(key), rec)
	if s.Has(m) {
		*slot = m
	}
	return m
}

// forget is called after the record with a number has been removed.
func (l *largeMessages) forget(number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	slot := l.slot(number)
	if m := *slot; m != nil && m.Retained == number {
		*slot = nil
	}
}

// aliasString returns b as a string, which is valid until b changes.
func aliasString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
