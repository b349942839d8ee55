package kv

import (
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
)

// A shared store may lose its last writes when it restarts, or when a replica takes over. The nodes
// then write them again from memory. So entries leave memory only when their commit has settled: it
// is older than such losses usually reach, and its shard was found intact since. Under a heavy load
// a commit also counts as settled when much has been written after it, which limits the memory.

const (
	settleTime  = 2 * time.Second
	settleBytes = 16 << 20
)

// settling has those who wait for the commits of a lane to settle, in order.
type settling struct {
	then func(*ack.Pending, Wait) // SharedWriter.Enqueue

	mu      sync.Mutex
	written uint64 // the bytes of all commits so far
	waiters []settler
}

type settler struct {
	space   string
	a       *ack.Pending
	since   time.Time
	written uint64
}

// add finishes one count of a when the commits so far have settled.
func (s *settling) add(space string, a *ack.Pending) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiters = append(s.waiters, settler{space, a, time.Now(), s.written})
}

func (s *settling) isEmpty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.waiters) == 0
}

// takeAway removes and returns those who wait for some Spaces.
func (s *settling) takeAway(leaves func(space string) bool) (taken []settler) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiters = slices.DeleteFunc(s.waiters, func(x settler) bool {
		if !leaves(x.space) {
			return false
		}
		taken = append(taken, x)
		return true
	})
	return taken
}

// settle counts the bytes of a commit, and ends the waits that started before a time or too many
// bytes ago. They wait for one more commit, since their entries may just be written again.
func (s *settling) settle(before time.Time, bytes int) {
	s.mu.Lock()
	s.written += uint64(bytes)
	n := 0
	for n < len(s.waiters) &&
		(s.waiters[n].since.Before(before) || s.written-s.waiters[n].written > settleBytes) {
		n++
	}
	done := s.waiters[:n:n]
	s.waiters = s.waiters[n:]
	if len(s.waiters) == 0 {
		s.waiters = nil
	}
	s.mu.Unlock()
	for i := range done {
		s.then(done[i].a, Wait{Spaces: []string{done[i].space}, DespiteFailure: true})
		done[i].a = nil
	}
}
