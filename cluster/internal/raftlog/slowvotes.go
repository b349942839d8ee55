package raftlog

import (
	"time"

	"github.com/hashicorp/raft"
)

// A vote takes two writes, each with two syncs: first on the candidate, and then on the voters.
// If that takes longer than the election timeout, every election is over before its votes
// arrive. So a node that sees a slow vote raises its timeout, until it knows a leader. Timeouts
// do not matter for the safety of raft, or of the leases.

const (
	// writesPerElection has the four writes, and a margin.
	writesPerElection = 8
	syncsPerElection  = 2 * writesPerElection
	// maxElectionTimeout keeps one write that has stalled from delaying the next elections for
	// long.
	maxElectionTimeout = 10 * time.Second
)

// timedVotes is a store for votes that raises the election timeout after a slow write.
type timedVotes struct {
	raft.StableStore
	log *Log
}

// Set implements raft.StableStore.
func (v timedVotes) Set(key, value []byte) error {
	defer v.measure(time.Now())
	return v.StableStore.Set(key, value)
}

// SetUint64 implements raft.StableStore.
func (v timedVotes) SetUint64(key []byte, value uint64) error {
	defer v.measure(time.Now())
	return v.StableStore.SetUint64(key, value)
}

func (v timedVotes) measure(began time.Time) {
	v.log.raiseElectionTimeout(writesPerElection * time.Since(began))
}

// voteAnswered gets the time that another node has needed for its vote. That node may have a slow
// disk while this one has not.
func (l *Log) voteAnswered(took time.Duration) { l.raiseElectionTimeout(2 * took) }

// raiseElectionTimeout gives elections at least a time, also the one that is under way.
func (l *Log) raiseElectionTimeout(needed time.Duration) {
	r := l.started.Load()
	needed = min(needed, maxElectionTimeout)
	if r == nil || needed <= r.ReloadableConfig().ElectionTimeout {
		return
	}
	if _, leader := r.LeaderWithID(); leader != "" {
		return // the vote has come after the election
	}
	l.setElectionTimeout(needed)
	if r.State() == raft.Candidate {
		l.restartTimers()
	}
}

func (l *Log) setElectionTimeout(d time.Duration) {
	l.reconfigure(func(c *raft.ReloadableConfig) { c.ElectionTimeout = max(d, c.HeartbeatTimeout) })
}

// resetElectionTimeout undoes raiseElectionTimeout.
func (l *Log) resetElectionTimeout() {
	l.reconfigure(func(c *raft.ReloadableConfig) {
		c.ElectionTimeout = max(l.cfg.ElectionTimeout, c.HeartbeatTimeout)
	})
}

// restartTimers makes a follower look for a leader at once, and a candidate use a changed election
// timeout. raft has no method for this, but does both when the heartbeat timeout is lowered.
func (l *Log) restartTimers() {
	l.reconfigure(func(c *raft.ReloadableConfig) {
		c.HeartbeatTimeout++
		c.ElectionTimeout++
	})
	l.reconfigure(func(c *raft.ReloadableConfig) { c.HeartbeatTimeout-- })
}

// reconfigure changes the settings of raft.
func (l *Log) reconfigure(change func(*raft.ReloadableConfig)) {
	r := l.started.Load()
	l.mu.Lock()
	c := r.ReloadableConfig()
	change(&c)
	err := r.ReloadConfig(c)
	l.mu.Unlock()
	if err != nil {
		l.cfg.Logger.Error("raft refuses its configuration", "error", err)
	}
}
