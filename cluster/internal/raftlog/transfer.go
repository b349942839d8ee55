package raftlog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

var errNoTransferTarget = errors.New("no voter that could take over has answered in time in this term")

// failedTransfers has the voters to which a transfer of the leadership has timed out in a term.
//
// Such a voter is not asked again in that term, because of a fault in hashicorp/raft 1.8.0. A
// transfer that times out can leave a request in a channel of the goroutine that replicates to the
// voter. The next transfer then waits for space in this channel, even after the term has ended.
// From then on, raft refuses every entry whenever this node is the leader.
type failedTransfers struct {
	term   uint64
	voters []raft.ServerID
}

// in returns the voters of a term.
func (t failedTransfers) in(term uint64) []raft.ServerID {
	if t.term != term {
		return nil
	}
	return t.voters
}

// Yield transfers the leadership to another voter if this node has it. If it becomes the leader
// again, it remains the leader. Otherwise the leadership would go round in circles when all nodes
// are about to stop.
func (l *Log) Yield(ctx context.Context) error {
	var failed failedTransfers
	select {
	case failed = <-l.transferLock:
	case <-ctx.Done():
		return ctx.Err()
	}
	if l.raft.State() != raft.Leader || !l.hasOtherVoters() {
		l.transferLock <- failed
		return nil
	}
	transferred := make(chan error, 1)
	l.wg.Go(func() {
		// A transfer must not interrupt the removal of a node, which would never hear the result.
		err := l.withVoterLock(ctx, func([]raft.Server) (err error) {
			failed, err = l.transfer(failed)
			return err
		})
		l.transferLock <- failed
		transferred <- err
	})
	select {
	case err := <-transferred:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// transfer asks another voter to become the leader. It returns failed, with that voter added if the
// transfer timed out.
func (l *Log) transfer(failed failedTransfers) (failedTransfers, error) {
	next, err := l.transferTarget(failed.in(l.raft.CurrentTerm()))
	if err != nil {
		return failed, err
	}
	// raft gives the transfer one election timeout, in which the voter must store the last entries.
	// A new leader resets it.
	l.setElectionTimeout(max(l.cfg.ElectionTimeout,
		min(syncsPerElection*l.stores.SyncTime(), maxElectionTimeout)))
	began := time.Now()
	err = l.inFlight.do(func() error {
		return l.raft.LeadershipTransferToServer(next.ID, next.Address).Error()
	})
	// raft has no sentinel for the timeout.
	if err != nil && time.Since(began) >= l.cfg.ElectionTimeout {
		term := l.raft.CurrentTerm()
		failed = failedTransfers{term: term, voters: append(failed.in(term), next.ID)}
	}
	return failed, err
}

// transferTarget returns the voter that has applied most, of those that are there and are not
// excluded. raft itself might choose one that has just stopped, and has the whole log too. If no
// voter is known to be there, as just after an election, any other one is tried. A witness
// is never chosen.
func (l *Log) transferTarget(excluded []raft.ServerID) (next raft.Server, err error) {
	servers, err := l.servers()
	if err != nil {
		return next, err
	}
	voters := slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool {
		return s.Suffrage != raft.Voter || string(s.ID) == l.cfg.Self.Name
	})
	r := l.term.Load()
	there := slices.DeleteFunc(slices.Clone(voters), func(s raft.Server) bool {
		return r == nil || r.availability(string(s.ID)) != available
	})
	if len(there) > 0 {
		voters = there
	}
	voters = slices.DeleteFunc(voters, func(s raft.Server) bool {
		return l.knownAsWitness(string(s.ID))
	})
	most := uint64(0)
	err = errNoTransferTarget
	for _, s := range voters {
		if slices.Contains(excluded, s.ID) {
			continue
		}
		var applied uint64
		if r != nil {
			m, _, _, _ := l.fsm.member(string(s.ID))
			applied = r.appliedBy(string(s.ID), m.node.Incarnation)
		}
		if err != nil || applied > most {
			next = s
			most = applied
			err = nil
		}
	}
	return next, err
}
