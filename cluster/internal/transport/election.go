package transport

import (
	"bytes"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// LostLogWait is how long a node that has lost its log waits for a leader before it votes for a
// candidate that has the pre-votes of all voters.
const LostLogWait = 10 * time.Second

// VotingRight says for whom a node may vote.
type VotingRight uint32

// These are the voting permissions. Only a node that may lack entries has a restricted
// one.
const (
	VotesAlways      VotingRight = iota
	VotesIfUnanimous             // only for a candidate with the pre-votes of all voters
	VotesNever
)

// VotingRight returns the value that was last set.
func (t *Transport) VotingRight() VotingRight { return VotingRight(t.votingRight.Load()) }

// SetVotingRight sets for whom this node may vote. The default is VotesAlways.
func (t *Transport) SetVotingRight(right VotingRight) { t.votingRight.Store(uint32(right)) }

// AllowUnanimousVotes changes VotesNever to VotesIfUnanimous, and leaves other permissions as they
// are.
func (t *Transport) AllowUnanimousVotes() {
	t.votingRight.CompareAndSwap(uint32(VotesNever), uint32(VotesIfUnanimous))
}

// effectiveRight returns for whom this node may vote now.
func (t *Transport) effectiveRight() VotingRight {
	right := t.VotingRight()
	if right != VotesAlways && t.isFounder() {
		return VotesAlways
	}
	return right
}

// newestCandidate is the newest log with which another node has asked for a vote. Only a node that
// has lost its own log needs it. Such a node may have acknowledged entries that it no longer has,
// and so cannot tell which candidate has them. While its vote is restricted, it records the
// candidates, and it refuses older logs for as long as the node with the newest one may still ask.
type newestCandidate struct {
	term, index uint64
	seen        time.Time
}

// record remembers the log of a candidate, unless a newer one is known.
func (c *newestCandidate) record(term, index uint64) {
	if !c.refuses(term, index) {
		c.term = term
		c.index = index
		c.seen = time.Now()
	}
}

// refuses reports whether a newer log than this one was seen within LostLogWait.
func (c *newestCandidate) refuses(term, index uint64) bool {
	older := term < c.term || (term == c.term && index < c.index)
	return older && time.Since(c.seen) < LostLogWait
}

// filterVoteRequest reports whether raft may handle a request. It returns false for a request for a
// vote that this node must not cast now. It changes other requests for a vote, so that raft decides
// them by the logs and terms alone.
//
// raft refuses a candidate that is not a voter in the configuration of this node. But this node may
// lack the entry with which the candidate became a voter, or with which this node did. If its vote
// is needed, the cluster would never have a leader again. A former voter that does not know that it
// has lost its vote is refused in any case, because its log is older. See section 4.2.2 of the
// dissertation on raft: servers answer requests of servers that are not in their configuration.
//
// raft accepts a request for a vote without an ID, but not one for a pre-vote. That one gets the ID
// of a voter that this node knows. The ID has no other purpose there.
func (t *Transport) filterVoteRequest(command any, seen *newestCandidate) bool {
	switch req := command.(type) {
	case *raft.RequestVoteRequest:
		req.ID = nil
		return t.mayVoteFor(req.LastLogTerm, req.LastLogIndex, seen) &&
			(!isContested(req) || t.effectiveRight() == VotesAlways)
	case *raft.RequestPreVoteRequest:
		if voters := t.voters(); len(voters) > 0 {
			req.ID = []byte(voters[0])
		}
		return t.mayVoteFor(req.LastLogTerm, req.LastLogIndex, seen)
	}
	return true
}

// mayVoteFor reports whether this node may vote for a candidate whose last entry has this term and
// index.
func (t *Transport) mayVoteFor(term, index uint64, seen *newestCandidate) bool {
	right := t.effectiveRight()
	if right != VotesAlways {
		seen.record(term, index)
	}
	return right != VotesNever && !seen.refuses(term, index)
}

// A node that has lost its log may have acknowledged an entry that only one other node has now. Its
// vote could elect a candidate without that entry. This cannot happen if the candidate has the
// pre-votes of all voters, because each of them then has a log that is no newer. A candidate that
// lacks a pre-vote says so in its request for a vote.

// contested is in the field Candidate of a request for a vote if the candidate lacks the pre-vote
// of a voter. raft does not read this deprecated field, since the header has the address of the
// candidate.
const contested = "contested"

// preVoteLifetime returns how long a pre-vote counts. raft asks for votes as soon as it has the
// pre-votes of a majority, so that of the slowest voter must last until the next round, which
// starts within twice the election timeout.
func preVoteLifetime(electionTimeout time.Duration) time.Duration {
	return max(LostLogWait/2, 3*electionTimeout)
}

var errContested = errors.New(
	"this node may lack entries that it had acknowledged, and not all voters consent")

// preVotes records which voters have granted this node a pre-vote, and when.
type preVotes struct {
	validFor time.Duration

	mu   sync.Mutex
	last map[raft.ServerID]time.Time
}

// record stores the answer to a request for a pre-vote. A voter that must not vote yet does not
// count as having granted one: it may have lost only the end of its log.
func (c *preVotes) record(voter raft.ServerID, resp *raft.RequestPreVoteResponse, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.last, func(id raft.ServerID, at time.Time) bool {
		return id == voter || time.Since(at) >= c.validFor
	})
	if err == nil && resp.Granted {
		if c.last == nil {
			c.last = make(map[raft.ServerID]time.Time)
		}
		c.last[voter] = time.Now()
	}
}

// areUnanimous reports whether all voters besides this node have recently granted a pre-vote.
func (c *preVotes) areUnanimous(voters []raft.ServerID, self raft.ServerID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range voters {
		if at, ok := c.last[id]; id != self && (!ok || time.Since(at) >= c.validFor) {
			return false
		}
	}
	return true
}

// RequestPreVote implements raft.WithPreVote.
func (t *Transport) RequestPreVote(id raft.ServerID, addr raft.ServerAddress,
	req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if t.effectiveRight() == VotesNever {
		return errNoVote
	}
	err := t.NetworkTransport.RequestPreVote(id, addr, req, resp)
	t.preVotes.record(id, resp, err)
	return err
}

// RequestVote implements raft.Transport. A candidate votes for itself, so it asks nobody if it
// could not give its vote to another candidate.
func (t *Transport) RequestVote(id raft.ServerID, addr raft.ServerAddress,
	req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	switch right := t.effectiveRight(); {
	case right == VotesNever:
		return errNoVote
	case t.preVotes.areUnanimous(t.voters(), raft.ServerID(req.ID)):
	case right == VotesIfUnanimous:
		return errContested
	default:
		marked := *req                       // raft sends the same request to all voters
		marked.Candidate = []byte(contested) //nolint:staticcheck // see contested
		req = &marked
	}
	began := time.Now()
	err := t.NetworkTransport.RequestVote(id, addr, req, resp)
	if err == nil && t.voteAnswered != nil {
		t.voteAnswered(time.Since(began))
	}
	return err
}

// isContested reports whether the candidate says that it lacks the pre-vote of a voter.
func isContested(req *raft.RequestVoteRequest) bool {
	return bytes.Equal(req.Candidate, []byte(contested)) //nolint:staticcheck // see contested
}
