package raftlog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/transport"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A witness is a node that votes and applies the log, and serves no clients. The other nodes are
// called servers here. A witness comes up and renews a lease like them, which tells the leader that
// it can vote. But the state machine is never told of it, so it gets no role there, and no Barrier
// waits for it.
//
// A witness must be able to win an election: after a server has failed, it may be the only node
// with all committed entries. It then grants leases like any leader, and hands the leadership to
// the first server that has caught up.
//
// With a witness, a majority can exist while no server is up. The last server then stays up in the
// log, although it has no lease, until there is a successor for its sessions.

var (
	errHandingOver = errors.New("the leader is a witness, and hands the leadership to a server")
	errLastServer  = errors.New("this node is the last one that serves clients, and a witness cannot take its sessions: start another node first")
	errWasServer   = errors.New("it has served clients before, and no other node has taken over its sessions yet: start a node that is not a witness")
)

func (l *Log) isWitness() bool { return transport.IsWitness(l.cfg.Self) }

// knownAsWitness reports whether the log or the discovery says that a node is a witness.
func (l *Log) knownAsWitness(name string) bool {
	m, _, _, _ := l.fsm.member(name)
	return transport.IsWitness(m.node) || l.addresses.WasWitness(name) ||
		name == l.cfg.Self.Name && l.isWitness()
}

// hasWitness reports whether one of raft's servers is a witness.
func (l *Log) hasWitness() bool {
	r := l.started.Load()
	return r != nil && slices.ContainsFunc(r.GetConfiguration().Configuration().Servers,
		func(s raft.Server) bool { return l.knownAsWitness(string(s.ID)) })
}

// awaitsSuccessor reports whether a node must stay up in the log, because none of the servers that
// could take its sessions is up.
func (r *leaderTerm) awaitsSuccessor(m member, servers []string) bool {
	return len(servers) == 0 && !transport.IsWitness(m.node) && r.log.hasWitness()
}

// admits returns why a node cannot come up at present, or nil. It is deterministic.
func (f *fsm) admits(n shoal.Node) error {
	if !transport.IsWitness(n) {
		return f.sm.Admits(n)
	}
	if m, isUp, _, _ := f.member(n.Name); isUp && !transport.IsWitness(m.node) {
		return errWasServer
	}
	return nil
}

// handOver gives the leadership to a server. It runs while a witness is the leader.
//
// It does not use raft's transfer, which cannot be repeated in a term once it has timed out (see
// failedTransfers). Over a slow link, the witness would then remain the leader.
func (r *leaderTerm) handOver(ctx context.Context) {
	l := r.log
	began := time.Now()
	logged := false
	for pause := reachedPause; syncx.Sleep(ctx, pause); {
		next, ok := r.nextLeader()
		if !ok {
			pause = reachedPause
			if !logged && time.Since(began) > reasonAfter {
				logged = true
				l.cfg.Logger.Warn("this witness stays the leader until a node that serves clients "+
					"has joined and caught up", "node", l.cfg.Self.Name)
			}
			continue
		}
		if err := r.handOverTo(ctx, next); err != nil {
			l.cfg.Logger.Debug("leadership not handed over", "to", string(next.ID), "error", err)
		}
		pause = l.cfg.LeaseDuration // for the proposals that were refused meanwhile
	}
}

// nextLeader returns the voter that has most of the log, of the servers that are nearly up to date
// and have got a lease in this term. So the lease outlasts the second election too.
func (r *leaderTerm) nextLeader() (next raft.Server, ok bool) {
	l := r.log
	servers, _ := l.servers() // there are none after Close
	var most uint64
	for _, s := range servers {
		m, isUp, _, _ := l.fsm.member(string(s.ID))
		if s.Suffrage != raft.Voter || !isUp || transport.IsWitness(m.node) || !r.hasRenewed(m) {
			continue
		}
		has := l.transport.Matched(s.ID, r.number)
		if has > most && has+maxJoinLag >= l.raft.LastIndex() {
			next, most = s, has
		}
	}
	return next, most > 0
}

// hasRenewed reports whether a node has a lease that this leader has granted.
func (r *leaderTerm) hasRenewed(m member) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	g := r.grantOf(m)
	return g.renewed && !g.revoked && time.Now().Before(g.until)
}

// handOverTo refuses proposals until a server has the whole log, and then makes it a candidate.
func (r *leaderTerm) handOverTo(ctx context.Context, next raft.Server) error {
	l := r.log
	r.handingOver.Store(true)
	defer r.handingOver.Store(false)
	ctx, cancel := context.WithTimeout(ctx, l.cfg.LeaseDuration)
	defer cancel()
	for l.transport.Matched(next.ID, r.number) < l.raft.LastIndex() {
		if !syncx.Sleep(ctx, time.Millisecond) {
			return ctx.Err()
		}
	}
	// A server that does not answer must not keep the proposals waiting.
	asked := make(chan error, 1)
	l.wg.Go(func() { asked <- l.transport.StartElection(next.ID, r.number) })
	select {
	case err := <-asked:
		if err != nil {
			return err
		}
		<-ctx.Done() // the request for a vote ends this term
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (b voterSelection) isWitness(name string) bool { return slices.Contains(b.witnesses, name) }

// limitWitnesses returns the spares that may get a vote: the servers, and after them one witness,
// unless one votes and is there.
func (b voterSelection) limitWitnesses(spares []string) []string {
	servers := slices.DeleteFunc(slices.Clone(spares), b.isWitness)
	i := slices.IndexFunc(spares, b.isWitness)
	if i < 0 || slices.ContainsFunc(b.servers, func(s serverState) bool {
		return s.voter && s.availability < absent && b.isWitness(s.name)
	}) {
		return servers
	}
	return append(servers, spares[i])
}

// demoteWitness takes a vote from a witness if a server can have it, or if it is not needed. All
// voters must be there to confirm that. A witness that leads leaves the decision to the next
// leader.
func (b voterSelection) demoteWitness(spares []string) voterChange {
	var witnesses []string
	voters := 0
	for _, s := range b.servers {
		if !s.voter {
			continue
		}
		voters++
		if s.availability != available {
			return voterChange{}
		}
		if b.isWitness(s.name) {
			witnesses = append(witnesses, s.name)
		}
	}
	needless := len(spares) > 0 || len(witnesses) > 1 || voters > 2 && voters%2 == 0
	if len(witnesses) == 0 || !needless || b.isWitness(b.leader) {
		return voterChange{}
	}
	return voterChange{name: witnesses[len(witnesses)-1], replace: true}
}
