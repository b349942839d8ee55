package table

import (
	"math"
	"strings"
	"sync"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/sorted"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/record"
)

// State has the records of all tables. The zero State is empty. Its methods may be called
// concurrently.
type State struct {
	mu       sync.RWMutex
	records  sorted.Set[Record]
	lens     map[string]int // by table
	bytes    int64
	watchers map[string]map[*Watcher]struct{} // by table
	handled  syncx.Broadcast                  // a watcher has caught up, or has ended
}

// put adds or replaces a record. The caller holds s.mu, as for remove and count.
func (s *State) put(r Record) {
	old := s.records.Get(r.Key())
	s.records.Put(r)
	if table, _ := r.Split(); old.Version != 0 && table != "" {
		s.bytes += r.Size() - old.Size()
	} else {
		s.count(r, 1)
	}
}

func (s *State) remove(key string) {
	if old := s.records.Get(key); old.Version != 0 {
		s.records.Delete(key)
		s.count(old, -1)
	}
}

func (s *State) count(r Record, n int) {
	table, _ := r.Split()
	if table == "" {
		return
	}
	if s.lens == nil {
		s.lens = make(map[string]int)
	}
	s.bytes += int64(n) * r.Size()
	// The map would keep the whole record alive through its key.
	s.lens[strings.Clone(table)] += n
	if s.lens[table] == 0 {
		delete(s.lens, table)
	}
}

// Restore adds a record that was stored, unless there is a later version of it.
func (s *State) Restore(r Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Version > s.records.Get(r.Key()).Version {
		s.put(r)
	}
	// A store that was interrupted in a write may have the record, but an earlier counter.
	if r.Version > s.records.Get(counterKey).Version {
		s.put(NewRecord(counterKey, nil, r.Version))
	}
	s.allChanged()
}

// Replace moves the records of other to s, at once for readers. other is not used afterwards.
func (s *State) Replace(other *State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records = other.records
	s.lens = other.lens
	s.bytes = other.bytes
	s.allChanged()
}

// Get returns the record with a result of Key. Its Version is 0 if there is none.
func (s *State) Get(key string) Record {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.records.Get(key)
}

// Stored returns the value that a store has for a result of Key, nil if there is no such record.
func (s *State) Stored(key string) []byte {
	if r := s.Get(key); r.Version != 0 {
		return r.Append(record.New())
	}
	return nil
}

// List returns the first records of a table whose keys have a prefix and are greater than after.
func (s *State) List(table, prefix, after string, limit int) (list []Record) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	prefix = Key(table, prefix)
	for r := range s.records.From(max(prefix, Key(table, after)+"\x00")) {
		if len(list) == limit || !strings.HasPrefix(r.Key(), prefix) {
			break
		}
		list = append(list, r)
	}
	return list
}

// All returns all records at one moment, in the order of their keys. It copies no keys or values.
func (s *State) All() []Record {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.records.Values()
}

// Len returns the number of records in a table.
func (s *State) Len(table string) int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.lens[table]
}

// Total returns the number of records in all tables, and the sum of their sizes. The record of the
// clock does not count, since no user has asked for it.
func (s *State) Total() (records int, bytes int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, n := range s.lens {
		records += n
	}
	if size := s.sizeOfClock(); size > 0 {
		return records - 1, s.bytes - size
	}
	return records, s.bytes
}

// LimitFor returns the Limit with which a write to a table keeps Total within limit. Apply itself
// counts the record of the clock like any other, because old logs must replay as they did.
func (s *State) LimitFor(table string, limit int64) int64 {
	if table == clock.Table {
		return math.MaxInt64
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	return limit + min(s.sizeOfClock(), math.MaxInt64-limit)
}

// sizeOfClock returns the size of the clock's record, or 0 if there is none. The caller holds s.mu.
func (s *State) sizeOfClock() int64 {
	if r := s.records.Get(Key(clock.Table, clock.Key)); r.Version != 0 {
		return r.Size()
	}
	return 0
}
