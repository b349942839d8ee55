package fsm

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// Below BucketLevel, an eviction chooses the owner of each offline session by itself, which takes a
// pass over all records. The results must stay as they are, because old logs are replayed, and
// nodes of earlier releases apply the same entries. The caller holds s.mu for all methods here.

// fewAbsent is the number of offline sessions up to which an eviction at AbsentLevel defers none.
const fewAbsent = 256

// hasManyAbsent reports whether a node has more than fewAbsent sessions of offline clients. The
// nodes do not share a store.
func (s *State) hasManyAbsent(node string) bool {
	n := 0
	for _, r := range s.records.roles.items {
		if r.owner == node {
			n += r.records
		}
	}
	for id, p := range s.placements {
		if p.Owner == node && s.countsAsAbsent(p, s.sessions[id]) {
			n++
		}
	}
	return n > fewAbsent
}

// reassignByEpoch gives the records of a failed node to its successors, and returns the same choice
// for the clients that have structs.
func (s *State) reassignByEpoch(index uint64, plan *FailoverPlan) ownerChoice {
	bounds := s.shareBounds(plan)
	choose := func(_ string, p *Placement) string {
		candidate, _ := slices.BinarySearch(bounds, 1+spread(p.Epoch, index, bounds[len(bounds)-1]))
		return plan.candidates[candidate]
	}
	var p Placement
	var buf []byte
	for id, record := range s.recordsWith(func(r *role) bool { return r.owner == plan.Failed }) {
		s.records.readPlacement(id, codec.NewStringReader(record), &p)
		owner := choose(id, &p)
		old, rest := splitRole(record)
		now := s.acquireRole(s.failedOver(s.records.roles.items[old], index, plan, owner))
		s.releaseRole(old)
		buf = append(codec.AppendUint(buf[:0], uint64(now)), rest...)
		s.records.byID.Put(id, string(buf))
	}
	return choose
}

// shareBounds returns the running sums of the candidates' shares of the offline sessions. At
// AllAbsentLevel, a share is what the candidate lacks of an even distribution.
func (s *State) shareBounds(plan *FailoverPlan) (bounds []int) {
	owned := make(map[string]int)
	all := 0
	if plan.Level >= AllAbsentLevel && len(plan.candidates) > 1 {
		for _, r := range s.records.roles.items {
			if !r.has(willTrait) && r.successor == "" && !r.isEmpty() {
				owned[r.owner] += r.records
				all += r.records
			}
		}
		for _, p := range s.placements {
			if p.isPlain() {
				owned[p.Owner]++
				all++
			}
		}
	}
	sum := 0
	for _, name := range plan.candidates {
		sum += 1 + max(0, all/len(plan.candidates)-owned[name])
		bounds = append(bounds, sum)
	}
	return bounds
}

// spread returns a number below n for the epoch of a claim. It differs from one failover to the
// next.
func spread(epoch, index uint64, n int) int {
	const goldenRatio = 0x9e3779b97f4a7c15 // of 2^64
	h := (epoch + index<<32) * goldenRatio
	h = (h ^ h>>32) * goldenRatio
	return int(h >> 32 % uint64(n))
}
