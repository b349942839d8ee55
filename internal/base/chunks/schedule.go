package chunks

import (
	"encoding/binary"
	"iter"
	"math"
)

// Schedule has names that are due at some time, in place of a timer for each. Times are not
// negative. Any goroutine may call it. The zero Schedule is empty.
type Schedule struct{ entries Map }

func scheduleKey(at int64, name string) string {
	var buf [8]byte
	return string(binary.BigEndian.AppendUint64(buf[:0], uint64(at))) + name
}

func timeOf(key string) int64 { return int64(binary.BigEndian.Uint64([]byte(key[:8]))) }

// Add adds a name for a time. A name may have several times.
func (s *Schedule) Add(at int64, name string) { s.entries.Put(scheduleKey(at, name), "") }

// Remove undoes Add.
func (s *Schedule) Remove(at int64, name string) { s.entries.Delete(scheduleKey(at, name)) }

// Clear removes all names.
func (s *Schedule) Clear() { s.entries.Clear() }

// First returns the earliest time with its name, if there is one.
func (s *Schedule) First() (at int64, name string, ok bool) {
	key, _, ok := s.entries.Seek("")
	if !ok {
		return 0, "", false
	}
	return timeOf(key), key[8:], true
}

// Next returns the earliest time, or math.MaxInt64 if there is none.
func (s *Schedule) Next() int64 {
	if at, _, ok := s.First(); ok {
		return at
	}
	return math.MaxInt64
}

// Due returns the times up to now with their names, in order. See Map.From for changes during the
// loop.
func (s *Schedule) Due(now int64) iter.Seq2[int64, string] {
	return func(yield func(int64, string) bool) {
		for key := range s.entries.From("") {
			if at := timeOf(key); at > now || !yield(at, key[8:]) {
				return
			}
		}
	}
}
