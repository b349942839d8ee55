package raftlog

import (
	"time"

	"github.com/hashicorp/raft"
)

// candidates is for a node that has lost its log. Such a node may have acknowledged entries that it
// no longer has, and so cannot tell which candidate has them. While its vote is restricted, it
// notes the newest log with which another node has asked for a vote. It refuses older logs, for as
// long as the node with the newest one may still ask.
type candidates struct {
	term, index uint64
	seen        time.Time
}

// note notes the log of a candidate.
func (c *candidates) note(term, index uint64) {
	if !c.refuses(term, index) {
		c.term, c.index, c.seen = term, index, time.Now()
	}
}

// refuses reports whether a newer log than this one was seen within amnesiaWait.
func (c *candidates) refuses(term, index uint64) bool {
	older := term < c.term || (term == c.term && index < c.index)
	return older && time.Since(c.seen) < amnesiaWait
}

// admits reports whether raft may handle a request. Requests for a vote are refused by a node that
// must not vote now. It changes the others, so that raft decides them by the logs and terms alone.
//
// raft refuses a candidate that is not a voter in the configuration of this node. But this node may
// lack the entry with which the candidate became a voter, or with which this node did. If its vote
// is needed, the cluster would never have a leader again. A former voter that does not know that it
// has lost its vote is refused in any case, because its log is older. See section 4.2.2 of the
// dissertation on raft: servers answer requests of servers that are not in their configuration.
//
// raft accepts a request for a vote without an ID, but not one for a preliminary vote. That one
// gets the ID of a voter that this node knows. The ID has no other purpose there.
func (t *transport) admits(command any, seen *candidates) bool {
	switch req := command.(type) {
	case *raft.RequestVoteRequest:
		req.ID = nil
		return t.votesFor(req.LastLogTerm, req.LastLogIndex, seen) &&
			(!isContested(req) || t.right() == votesAlways)
	case *raft.RequestPreVoteRequest:
		if voters := t.voters(); len(voters) > 0 {
			req.ID = []byte(voters[0])
		}
		return t.votesFor(req.LastLogTerm, req.LastLogIndex, seen)
	}
	return true
}

// votesFor reports whether this node may vote for a candidate whose last entry has this term and
// index.
func (t *transport) votesFor(term, index uint64, seen *candidates) bool {
	right := t.right()
	if right != votesAlways {
		seen.note(term, index)
	}
	return right != votesNever && !seen.refuses(term, index)
}

// knownVoters returns the voters of the latest configuration that this node has.
func (l *Log) knownVoters() (voters []raft.ServerID) {
	r := l.started.Load()
	if r == nil {
		return nil
	}
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, s.ID)
		}
	}
	return voters
}
