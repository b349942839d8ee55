package fsm

import (
	"context"
	"runtime"
)

// A session that is not stored ends with its node. For a record, the eviction only notes that in
// the role. Each reader then sees a Placement without an owner, or none at all unless there is a
// will. So the State has the result of the eviction at once.
//
// Each node sweeps these records afterwards, to free their memory and to report the end of each
// session. A command that changes such a client does that first; see unpackRecord.

const (
	// sweptInEntry is the number of records at which the entry of the eviction looks itself.
	sweptInEntry = 4096
	// sweptTogether is the number of further records for which the State is locked at a time.
	sweptTogether = 256
)

// beginSweep sweeps a small fleet, and sets plan.Sweep for a large one. The caller holds s.mu, as
// for the other methods.
func (s *State) beginSweep(plan *FailoverPlan) {
	if !plan.hasEnded {
		return
	}
	next, more := s.sweep("", sweptInEntry)
	if !more {
		return
	}
	plan.Sweep = func(ctx context.Context) {
		for more && ctx.Err() == nil {
			s.mu.Lock()
			next, more = s.sweep(next, sweptTogether)
			s.mu.Unlock()
			runtime.Gosched() // for the goroutine that applies the log
		}
	}
}

// sweep looks at n records from a ClientID on, and returns the ClientID of the next one.
func (s *State) sweep(first string, n int) (next string, more bool) {
	for id, record := range s.records.byID.From(first) {
		if n == 0 {
			return id, true
		}
		n--
		if s.records.roleOf(record).endedAt != 0 && s.placements[id] == nil {
			s.unpackRecord(id, record)
			s.pack(id)
		}
	}
	return "", false
}

// reportEnd tells that the session of a record has ended at a logical time. Later exchanges of the
// client are not affected, so it may be called at any time.
func (s *State) reportEnd(id string, at uint64) {
	s.Delivered.EndAll(id, at)
	if s.ended != nil {
		s.ended(id)
	}
}
