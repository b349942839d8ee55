package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	// leaveTimeout is the time limit for a node that stops while no majority can be seen. In a
	// cluster whose nodes all stop, the last ones do not wait long.
	leaveTimeout = 2 * time.Second
	// permanentLeaveTimeout is the time limit for a node that leaves permanently, or that sees a
	// majority, which will soon have a leader. If the others do not hear that the node stops, it
	// keeps its vote, and they may need it for a majority.
	permanentLeaveTimeout = 10 * time.Second
	// leaveRequestTimeout is the time limit for one request to the leader.
	leaveRequestTimeout = time.Second
)

var (
	errNotLeft = errors.New("this node has not left permanently, and is still waited for: remove it, from another node, when a majority is there again")
	errLast    = errors.New("this node is the last voter, and the nodes that are offline need it: start it again, and start or remove them first")
	// errAlone is no failure: no node remains that could wait for this one.
	errAlone       = errors.New("this node is the whole cluster")
	errLeads       = errors.New("another node must become the leader first")
	errOthersFirst = errors.New("the leader first removes the other nodes that leave")
)

// LeaveOnClose makes Close remove this node from the cluster.
func (l *Log) LeaveOnClose() { l.permanentLeave.Store(true) }

// leave transfers the leadership and announces that this node leaves, as far as possible in a
// limited time. It returns an error only if the node leaves permanently.
func (l *Log) leave() error {
	permanent := l.permanentLeave.Load()
	began := time.Now()
	if !permanent && l.identity.Get() != 0 {
		l.cfg.Logger.Info("node stops for a restart, and stays a member of the cluster",
			"node", l.cfg.Self.Name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), permanentLeaveTimeout)
	defer cancel()
	l.tryYield(ctx)
	var why error // the last one that says more than that an attempt took too long
	for {
		err := l.leaveOnce(ctx, permanent)
		if why == nil || !errors.Is(err, context.DeadlineExceeded) {
			why = err
		}
		late := time.Since(began) > leaveTimeout
		switch {
		case err == nil && permanent:
			l.cfg.Logger.Info("node has left permanently", "node", l.cfg.Self.Name)
			return nil
		case err == nil, l.identity.Get() == 0:
			return nil
		case errors.Is(err, errAlone):
			l.cfg.Logger.Info("the last node of the cluster stops", "node", l.cfg.Self.Name)
			return nil
		case errors.Is(err, errLeads):
			l.tryYield(ctx)
		case late && (errors.Is(err, errLast) || errors.Is(err, errLastServer)):
			return err // until then, the others may have been about to leave too
		case !permanent && late && !l.currentVoters().hasQuorum():
			return nil
		}
		l.cfg.Logger.Debug("leaving", "error", err)
		if !syncx.Sleep(ctx, nodeUpPause) {
			if permanent {
				return fmt.Errorf("%w: %w", errNotLeft, l.withMissingVoters(why))
			}
			return nil
		}
	}
}

// tryYield transfers the leadership, if that is possible within leaveTimeout.
func (l *Log) tryYield(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if err := l.Yield(ctx); err != nil {
		l.cfg.Logger.Debug("leadership not handed over", "error", err)
	}
}

func (l *Log) leaveOnce(ctx context.Context, permanent bool) error {
	incarnation := l.ownIncarnation.Load()
	if m, isUp, _, _ := l.fsm.member(l.cfg.Self.Name); isUp {
		incarnation = m.node.Incarnation
	}
	body := appendIncarnation(nil, l.cfg.Self.Name, incarnation)
	if permanent {
		body = append(body, 1)
	}
	_, err := l.toLeader(ctx, leaveRequestTimeout, opLeave, body)
	return err
}

// serveLeave handles the announcement of a node that leaves. It returns when the log has the node
// as down.
func (l *Log) serveLeave(ctx context.Context, body []byte) error {
	name, incarnation, rest, err := readIncarnation(body)
	if err != nil {
		return err
	}
	permanent := len(rest) > 0 && rest[0] == 1
	r := l.term.Load()
	if r == nil {
		return errNotLeader
	}
	if permanent {
		r.noteLeaving(name)
	}
	d, err := r.beginLeave(name, incarnation)
	if errors.Is(err, errLastServer) && !permanent {
		return nil
	}
	if err != nil {
		return err
	}
	if err := l.applyHere(encodeNodeDown(d)); err != nil {
		return err
	}
	if err := l.withVoterLock(ctx, func(servers []raft.Server) error {
		return r.release(servers, name, permanent)
	}); err != nil {
		return err
	}
	// If the others can then lose one more node, this node loses its vote before it is gone.
	err = r.adjustVoters(ctx, "")
	if permanent {
		return nil // the node is removed, and reconcileVoters tries again
	}
	return err
}

// noteLeaving records that a node has just asked to leave permanently.
func (r *leaderTerm) noteLeaving(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(r.leaving, func(_ string, until time.Time) bool { return now.After(until) })
	r.leaving[name] = now.Add(leaveRequestTimeout + 2*nodeUpPause)
}

// isLeaving reports whether a node keeps asking to leave permanently. The log has such a node as
// down, but it votes until it is removed.
func (r *leaderTerm) isLeaving(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Now().Before(r.leaving[name])
}

// countLeaving returns how many nodes had recently asked to leave at the last noteLeaving.
func (r *leaderTerm) countLeaving() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.leaving)
}

// release removes a node that leaves permanently. If a node that stops is one of two voters,
// release takes its vote, because the other one could not reach a majority. It does neither if the
// voters that remain and are there would not be a majority. They could not even confirm the change,
// and the node would not be asked for its vote when it returns.
func (r *leaderTerm) release(servers []raft.Server, name string, permanent bool) error {
	l := r.log
	for _, s := range servers {
		if string(s.ID) != name {
			continue
		}
		voter := s.Suffrage == raft.Voter
		others := countVoters(servers) - 1
		away := r.absentVoters(servers, name)
		needed := voter && others > 0 && others-len(away) < others/2+1
		switch {
		case permanent && needed:
			return fmt.Errorf("without this node, the other voters have no majority while %v are offline: start this node again, and remove those first", away)
		case permanent && name == l.cfg.Self.Name:
			return r.releaseSelf(servers)
		case permanent:
			l.cfg.Logger.Info("node leaves permanently", "node", name)
			return l.removeServer(s.ID)
		case voter && others == 1 && !needed:
			l.cfg.Logger.Info("node stops and loses its vote until it returns, so that the other node can continue alone", "node", name)
			return l.demoteVoter(s.ID)
		}
	}
	return nil
}

// releaseSelf handles a leader that leaves permanently. It goes after the other nodes that leave,
// and lets the next leader remove it, so that nobody waits for an election. It is down already, so
// the leadership does not come back to it.
func (r *leaderTerm) releaseSelf(servers []raft.Server) error {
	l := r.log
	self := raft.ServerID(l.cfg.Self.Name)
	others := slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool {
		return s.ID == self
	})
	switch {
	case len(others) == 0 && r.countLeaving() > 1:
		return errOthersFirst // the answers to them may still be on their way
	case len(others) == 0:
		return errAlone
	case slices.ContainsFunc(others, func(s raft.Server) bool { return r.isLeaving(string(s.ID)) }):
		return errOthersFirst
	case countVoters(others) == 0:
		return r.promoteSpare(others)
	case !r.triedTransfer.Swap(true):
		return errLeads
	}
	return l.removeServer(self) // the transfer has failed, so the others elect a leader
}

// promoteSpare gives a vote to a spare, because the only voter leaves. It returns errLeads if that
// has succeeded.
func (r *leaderTerm) promoteSpare(spares []raft.Server) error {
	for _, s := range spares {
		name := string(s.ID)
		if r.availability(name) == available && !r.log.knownAsWitness(name) {
			return cmp.Or(r.log.addVoter(s.ID, s.Address), errLeads)
		}
	}
	return errLast
}

// absentVoters returns the voters that are not there, apart from one node.
func (r *leaderTerm) absentVoters(servers []raft.Server, except string) (names []string) {
	for _, s := range servers {
		if name := string(s.ID); s.Suffrage == raft.Voter && name != except &&
			r.availability(name) != available && !r.isLeaving(name) {
			names = append(names, name)
		}
	}
	return names
}

// withMissingVoters adds to an error which voters are missing for a majority, if there are any.
func (l *Log) withMissingVoters(err error) error {
	if v := l.currentVoters(); len(v.Missing) > 0 {
		return fmt.Errorf("%w; %s", err, v)
	}
	return err
}

const (
	removeTimeout = 2 * time.Second
	removePause   = 200 * time.Millisecond
)

var errRunning = fmt.Errorf("%w: stop it first", shoal.ErrNodeRunning)

// Remove removes a node that is not running from the cluster, without waiting for RemoveLostAfter.
// It retries with each new leader until ctx ends.
func (l *Log) Remove(ctx context.Context, name string) error {
	if name == l.cfg.Self.Name {
		return errRunning
	}
	for {
		changed := l.leaderChanged()
		answer, err := l.askLeaderToRemove(ctx, changed, name)
		switch {
		case err == nil && len(answer) == 0:
			return nil
		case err == nil && l.isRunning(ctx, name):
			return errRunning
		case err == nil:
			err = errNotEvicted
		}
		select {
		case <-changed:
		case <-time.After(removePause):
		case <-ctx.Done():
			return errors.Join(ctx.Err(), l.withMissingVoters(err))
		}
	}
}

var errNotEvicted = errors.New("it does not answer, and the others have not given it up yet")

// askLeaderToRemove sends one request, and cancels it when the leader changes, because a leader
// that was suspended does not answer.
func (l *Log) askLeaderToRemove(ctx context.Context, changed <-chan struct{},
	name string,
) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-changed:
			cancel()
		case <-ctx.Done():
		}
	}()
	return l.toLeader(ctx, removeTimeout, opRemove, codec.AppendString(nil, name))
}

// isRunning reports whether a node is running and not about to stop.
func (l *Log) isRunning(ctx context.Context, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	s, err := l.stateOf(ctx, name)
	return err == nil && !s.leaving
}

// serveRemove returns an empty answer, or a byte if the node is or may be running.
func (l *Log) serveRemove(body []byte) ([]byte, error) {
	read := codec.NewReader(body)
	name := read.String()
	if read.Err() != nil {
		return nil, errRequest
	}
	if l.term.Load() == nil {
		return nil, errNotLeader
	}
	_, seen := l.addresses.Live()[name]
	if _, isUp, _, _ := l.fsm.member(name); isUp || seen && !l.hasLeft(name) {
		return []byte{1}, nil
	}
	servers, err := l.servers()
	if err != nil {
		return nil, err
	}
	for _, s := range servers {
		if string(s.ID) == name {
			l.cfg.Logger.Info("node is removed from the cluster", "node", name)
			return nil, l.removeServer(s.ID)
		}
	}
	return nil, nil
}
