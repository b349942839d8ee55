package raftlog

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/cluster/internal/transport"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// leaderTerm is one term in which this node is the leader, with the leases that it grants and the
// nodes that it evicts.
type leaderTerm struct {
	log    *Log
	number uint64
	// ownLeaseEnd returns when the leader's own lease ends.
	ownLeaseEnd func() (time.Time, error)
	// foreign are the nodes of other clusters that have been reported. unreached has the nodes
	// whose raft this one could not reach, and how often. Only reconcileVoters' goroutine uses
	// them.
	foreign   map[string]bool
	keptOut   map[string]int // failed attempts in a row to add a node
	unreached map[string]int
	refused   sync.Map // names of the nodes whose level has been reported
	// handingOver is set while a witness refuses proposals; see handOverTo.
	handingOver atomic.Bool
	// triedTransfer is set when a leader that leaves has tried to hand over; see releaseSelf.
	triedTransfer atomic.Bool

	mu       sync.Mutex
	ready    bool
	granted  map[string]*grant
	awake    clock.Stopwatch
	absences map[string]*absence
	leaving  map[string]time.Time // until when a node counts as leaving; see isLeaving
	// graceEnd is the time before which no node is evicted that has not got a lease from this
	// leader yet; see extendGrace.
	graceEnd time.Time
}

// grant is the lease of one incarnation of a node, as the leader sees it.
type grant struct {
	incarnation uint64
	until       time.Time // end of the lease
	// silent is how long the leader has waited for the next renewal, without the time for which its
	// own process was suspended.
	silent  time.Duration
	renewed bool // this leader has granted a lease
	revoked bool // its NodeDown has been proposed, and it gets no lease any more
	left    bool // the node has announced that it leaves
	applied uint64
}

var (
	errNotUp    = errors.New("it is not up")
	errRevoked  = errors.New("it is being evicted")
	errBehind   = errors.New("it has not applied its own NodeUp")
	errNoQuorum = errors.New("the leader has no lease of its own")
)

// runLeaderTerms starts a leaderTerm when this node is elected, and ends it when it steps down.
func (l *Log) runLeaderTerms(ctx context.Context, elected <-chan bool) {
	end := func() {}
	defer func() { end() }()
	for {
		select {
		case leads := <-elected:
			end()
			end = func() {}
			if leads {
				end = l.beginLeaderTerm(ctx)
			}
		case <-ctx.Done():
			return
		}
	}
}

func newLeaderTerm(l *Log, term uint64) *leaderTerm {
	r := &leaderTerm{
		log: l, number: term, foreign: make(map[string]bool),
		keptOut: make(map[string]int), unreached: make(map[string]int),
		granted: make(map[string]*grant), absences: make(map[string]*absence),
		leaving: make(map[string]time.Time),
	}
	r.ownLeaseEnd = r.confirmedUntil
	return r
}

// beginLeaderTerm starts the work of a leader, and returns the function that ends it.
func (l *Log) beginLeaderTerm(ctx context.Context) (end func()) {
	r := newLeaderTerm(l, l.raft.CurrentTerm())
	l.term.Store(r)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { r.run(ctx) })
	wg.Go(func() { r.reconcileVoters(ctx) })
	if l.isWitness() {
		wg.Go(func() { r.handOver(ctx) })
	}
	return func() {
		l.term.Store(nil)
		cancel()
		wg.Wait()
	}
}

// run waits until all entries of earlier leaders are applied, and then manages the leases.
func (r *leaderTerm) run(ctx context.Context) {
	began := time.Now()
	barrier := func() error { return r.log.raft.Barrier(enqueueTimeout).Error() }
	for r.log.inFlight.do(barrier) != nil {
		if !syncx.Sleep(ctx, retryMin) {
			return
		}
	}
	replay := time.Since(began)
	r.log.syncTime(ctx) // now it is known which nodes are up
	r.mu.Lock()
	r.ready = true
	if replay > longReplay {
		r.extendGrace(replay)
	}
	r.mu.Unlock()
	r.log.fsm.change(func() {}) // wakes stayUp and reconcileVoters, which have waited for this
	r.log.renewSoon()
	t := time.NewTicker(r.period())
	defer t.Stop()
	for {
		_, _, _, changed := r.log.fsm.member("")
		for _, d := range r.expired() {
			if err := r.log.applyHere(encodeNodeDown(d)); err != nil {
				r.log.cfg.Logger.Debug("giving up a node", "node", d.name, "error", err)
			}
		}
		select {
		case <-t.C:
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// longReplay is the time from which on a new leader must have been applying a long log, as after a
// start, and has not just been waiting for a slow network.
const longReplay = 5 * time.Second

// extendGrace gives the nodes without a lease more time. A node asks for its first lease when it
// has applied the log up to its own NodeUp. With a large fleet that takes seconds on every node,
// and a node may be slower than the leader. Its eviction would cause a failover, and another slow
// NodeUp. The caller holds r.mu.
func (r *leaderTerm) extendGrace(d time.Duration) {
	if now := time.Now(); r.graceEnd.Before(now) {
		r.graceEnd = now
	}
	r.graceEnd = r.graceEnd.Add(d)
}

// period is the time between two checks of the leases.
func (r *leaderTerm) period() time.Duration { return r.log.cfg.LeaseDuration / (2 * renewals) }

// margin is added to each lease before a node is evicted, because the clocks of two nodes may run
// at different speeds.
func (r *leaderTerm) margin() time.Duration { return r.log.cfg.LeaseDuration / 20 }

// grantOf returns the grant of a node that is up. The caller holds r.mu.
func (r *leaderTerm) grantOf(m member) *grant {
	g := r.granted[m.node.Name]
	if g == nil || g.incarnation != m.node.Incarnation {
		// The node may still have a lease from the previous leader, or has just come up and needs
		// time to ask.
		g = &grant{incarnation: m.node.Incarnation, until: time.Now().Add(r.log.cfg.LeaseDuration)}
		r.granted[m.node.Name] = g
	}
	return g
}

// expired returns the entries that evict the nodes whose leases have expired, and revokes these
// leases. It returns none unless a majority has confirmed this leader. A lease expires only after
// the node has had its whole duration to ask, while this process was running.
func (r *leaderTerm) expired() []nodeDown {
	members := r.log.fsm.members()
	end, err := r.ownLeaseEnd()
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	confirmed := err == nil && now.Before(end)
	elapsed := r.awake.Tick(2 * r.period())
	applied := r.log.fsm.watch.applied.Load()
	if slices.ContainsFunc(members, func(m member) bool { return m.index > applied }) {
		r.extendGrace(3 * elapsed) // others may take three times as long as the leader
	}
	var candidates []string
	var lost []member
	for _, m := range members {
		g := r.grantOf(m)
		g.silent += elapsed
		if !confirmed || !g.renewed && now.Before(r.graceEnd) {
			g.silent = 0
		}
		if g.revoked || g.silent >= r.log.cfg.LeaseDuration &&
			now.After(g.until.Add(r.margin())) {
			lost = append(lost, m)
		} else if !transport.IsWitness(m.node) {
			candidates = append(candidates, m.node.Name)
		}
	}
	downs := make([]nodeDown, 0, len(lost))
	for _, m := range lost {
		if r.awaitsSuccessor(m, candidates) {
			continue
		}
		r.grantOf(m).revoked = true
		downs = append(downs, nodeDown{
			name: m.node.Name, incarnation: m.node.Incarnation,
			successor: chooseSuccessor(candidates, m, r.log.cfg.Self.Name),
			left:      r.grantOf(m).left,
		})
	}
	return downs
}

// chooseSuccessor returns the node that takes over the sessions of a failed one: the next in the
// order of the names, so that several failures affect different nodes.
func chooseSuccessor(live []string, m member, otherwise string) string {
	lost := m.node.Name
	if transport.IsWitness(m.node) {
		return lost // it has no sessions
	}
	for _, name := range live {
		if name > lost {
			return name
		}
	}
	for _, name := range live {
		if name != lost {
			return name
		}
	}
	return otherwise
}

// confirmedUntil implements ownLeaseEnd: the lease ends one LeaseDuration after a moment at which a
// majority has confirmed this node as the leader.
func (r *leaderTerm) confirmedUntil() (time.Time, error) {
	future := r.log.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return time.Time{}, err
	}
	at, ok := r.log.transport.QuorumConfirmed(r.number, raft.ServerID(r.log.cfg.Self.Name),
		future.Configuration().Servers)
	// After a suspend, an earlier confirmation looks recent, although there may be another leader.
	if !ok || r.log.uptime.HasSkippedSince(at) {
		return time.Time{}, errNoQuorum
	}
	return at.Add(r.log.cfg.LeaseDuration), nil
}

// grant answers a renewal with the duration of the lease from now.
func (r *leaderTerm) grant(name string, incarnation, applied uint64) (time.Duration, error) {
	end, err := r.ownLeaseEnd()
	if err != nil {
		return 0, err
	}
	m, isUp, _, _ := r.log.fsm.member(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ready {
		return 0, errNotReady
	}
	if !isUp || m.node.Incarnation != incarnation {
		return 0, errNotUp
	}
	g := r.grantOf(m)
	if g.revoked {
		return 0, errRevoked
	}
	g.applied = max(g.applied, applied)
	if applied < m.index {
		return 0, errBehind
	}
	ttl := time.Until(end)
	if ttl <= 0 {
		return 0, errNoQuorum
	}
	g.silent = 0
	g.renewed = true
	if end.After(g.until) {
		g.until = end
	}
	return ttl, nil
}

// appliedBy returns the applied index that a node last reported, or 0.
func (r *leaderTerm) appliedBy(name string, incarnation uint64) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if g := r.granted[name]; g != nil && g.incarnation == incarnation {
		return g.applied
	}
	return 0
}

// beginLeave makes sure that an incarnation, which has announced that it leaves, gets no lease any
// more. It returns the entry that removes it. The check of the leases may propose the same. The
// error is errLastServer if that entry must wait for a successor.
func (r *leaderTerm) beginLeave(name string, incarnation uint64) (nodeDown, error) {
	m, isUp, _, _ := r.log.fsm.member(name)
	members := r.log.fsm.members()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ready {
		return nodeDown{}, errNotReady
	}
	d := nodeDown{name: name, incarnation: incarnation, left: true}
	if !isUp || m.node.Incarnation != incarnation {
		return d, nil // it may have been evicted just before it left
	}
	r.grantOf(m).revoked, r.grantOf(m).left = true, true
	var live []string
	for _, m := range members {
		if !r.grantOf(m).revoked && !transport.IsWitness(m.node) {
			live = append(live, m.node.Name)
		}
	}
	if r.awaitsSuccessor(m, live) {
		return d, errLastServer
	}
	d.successor = chooseSuccessor(live, m, name)
	return d, nil
}
