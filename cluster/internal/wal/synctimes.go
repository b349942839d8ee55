package wal

import (
	"os"
	"slices"
	"sync"
	"time"
)

// syncTimes has the durations of the last syncs of the log.
type syncTimes struct {
	mu   sync.Mutex
	last [3]time.Duration
	next int
}

// measured returns a function that calls flush, and records its duration.
func (s *syncTimes) measured(flush func(*os.File) error) func(*os.File) error {
	return func(f *os.File) error {
		began := time.Now()
		err := flush(f)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.last[s.next] = time.Since(began)
		s.next = (s.next + 1) % len(s.last)
		return err
	}
}

// SyncTime returns the duration of the shortest of the last syncs, so that a single slow one does
// not count. It is 0 in memory.
func (s *Stores) SyncTime() time.Duration {
	if s.syncs == nil {
		return 0
	}
	s.syncs.mu.Lock()
	defer s.syncs.mu.Unlock()
	return slices.Min(s.syncs.last[:])
}
