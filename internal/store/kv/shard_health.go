package kv

import "time"

// slowCommit is the duration from which a commit shows that its shard is slow.
const slowCommit = time.Second

// ShardProblem is what is wrong with a shard, or "".
type ShardProblem = string

// The problems of a shard.
const (
	ShardSlow    ShardProblem = "slow"
	ShardFull    ShardProblem = "full"
	ShardFailing ShardProblem = "failing"
)

// ShardProblems returns the problem of each shard by its name. It returns nil if the store has no
// shards. w may be nil.
func (w *SharedWriter) ShardProblems() map[string]ShardProblem {
	if !w.IsSharded() {
		return nil
	}
	problems := make(map[string]ShardProblem)
	for _, l := range *w.all.Load() {
		switch {
		case l == w.first:
		case l.Fails() || l.silent.Load() || l.unsynced.Load():
			problems[l.shard] = ShardFailing
		case l.AtLimit():
			problems[l.shard] = ShardFull
		case l.Lags(slowCommit):
			problems[l.shard] = ShardSlow
		default:
			problems[l.shard] = ""
		}
	}
	return problems
}

// Fails reports whether the last commit for the shard of a Space has failed, or the shard has not
// answered its last check.
func (w *SharedWriter) Fails(space string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	l := w.laneOf(space)
	return l.Fails() || l != w.first && l.silent.Load()
}

// FoundSilent records that a shard has not answered the check for lost data.
func (w *SharedWriter) FoundSilent(shard string) {
	if l := w.existing(shard); l != nil {
		l.silent.Store(true)
	}
}

// FoundIntact records that a check which started at some time has found no loss in a shard, or that
// everything has been written again since.
func (w *SharedWriter) FoundIntact(shard string, began time.Time) {
	if l := w.existing(shard); l != nil {
		l.silent.Store(false)
		l.settling.settle(began.Add(-settleTime), 0)
		l.signal() // the check has written too, and may have found the store full
	}
}

// existing returns the lane of a shard, or nil.
func (w *SharedWriter) existing(shard string) *lane {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lanes[shard]
}
