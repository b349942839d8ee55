package raftlog

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// reign is one term in which this node is the leader, with the leases that it grants and the nodes
// that it declares lost.
type reign struct {
	log  *Log
	term uint64
	// ownEnd returns when the leader's own lease ends.
	ownEnd func() (time.Time, error)
	// strangers are the nodes of other clusters that have been reported. unreached has the nodes
	// whose raft this one could not reach, and how often. Only reconcileVoters' goroutine uses
	// them.
	strangers map[string]bool
	unreached map[string]int
	misfits   sync.Map // names of the nodes whose level has been reported

	mu       sync.Mutex
	ready    bool
	granted  map[string]*grant
	awake    stopwatch
	absences map[string]*absence
}

// grant is the lease of one incarnation of a node, as the leader sees it.
type grant struct {
	incarnation uint64
	until       time.Time // end of the lease
	// silent is how long the leader has waited for the next renewal, without the time for which its
	// own process was suspended.
	silent    time.Duration
	condemned bool // its NodeDown has been proposed, and it gets no lease any more
	left      bool // the node has announced that it leaves
	applied   uint64
}

var (
	errNotUp     = errors.New("it is not up")
	errCondemned = errors.New("it is being given up")
	errBehind    = errors.New("it has not applied its own NodeUp")
	errNoQuorum  = errors.New("the leader has no lease of its own")
)

// reigns begins and ends reigns when raft's leader changes.
func (l *Log) reigns(ctx context.Context, elected <-chan bool) {
	end := func() {}
	defer func() { end() }()
	for {
		select {
		case leads := <-elected:
			end()
			end = func() {}
			if leads {
				end = l.beginReign(ctx)
			}
		case <-ctx.Done():
			return
		}
	}
}

func newReign(l *Log, term uint64) *reign {
	r := &reign{
		log: l, term: term, strangers: make(map[string]bool), unreached: make(map[string]int),
		granted: make(map[string]*grant), absences: make(map[string]*absence),
	}
	r.ownEnd = r.confirmedUntil
	return r
}

// beginReign starts a reign, and returns the function that ends it.
func (l *Log) beginReign(ctx context.Context) (end func()) {
	r := newReign(l, l.raft.CurrentTerm())
	l.reign.Store(r)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { r.run(ctx) })
	wg.Go(func() { r.reconcileVoters(ctx) })
	return func() {
		l.reign.Store(nil)
		cancel()
		wg.Wait()
	}
}

// run waits until all entries of earlier leaders are applied, and then manages the leases.
func (r *reign) run(ctx context.Context) {
	for r.log.gate.do(func() error { return r.log.raft.Barrier(enqueueTimeout).Error() }) != nil {
		select {
		case <-ctx.Done():
			return
		case <-time.After(retryMin):
		}
	}
	r.log.settleTime(ctx) // now it is known which nodes are up
	r.mu.Lock()
	r.ready = true
	r.mu.Unlock()
	r.log.pokeRenew()
	t := time.NewTicker(r.period())
	defer t.Stop()
	for {
		_, _, _, changed := r.log.fsm.member("")
		for _, d := range r.overdue() {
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

// period is the time between two checks of the leases.
func (r *reign) period() time.Duration { return r.log.cfg.LeaseDuration / (2 * renewals) }

// margin is added to each lease before a node is declared lost, because the clocks of two nodes may
// run at different speeds.
func (r *reign) margin() time.Duration { return r.log.cfg.LeaseDuration / 20 }

// of returns the grant of a node that is up. The caller holds r.mu.
func (r *reign) of(m member) *grant {
	g := r.granted[m.node.Name]
	if g == nil || g.incarnation != m.node.Incarnation {
		// The node may still have a lease from the previous leader, or has just come up and needs
		// time to ask.
		g = &grant{incarnation: m.node.Incarnation, until: time.Now().Add(r.log.cfg.LeaseDuration)}
		r.granted[m.node.Name] = g
	}
	return g
}

// overdue returns the nodes that are now declared lost, and grants them no lease any more. It
// returns none unless a majority has confirmed this leader. Each node has had the duration of a
// whole lease to ask, while this process was running.
func (r *reign) overdue() []nodeDown {
	members := r.log.fsm.members()
	end, err := r.ownEnd()
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	confirmed := err == nil && now.Before(end)
	elapsed := r.awake.tick(2 * r.period())
	var adopters []string
	var lost []member
	for _, m := range members {
		g := r.of(m)
		g.silent += elapsed
		if !confirmed {
			g.silent = 0
		}
		if g.condemned || g.silent >= r.log.cfg.LeaseDuration &&
			now.After(g.until.Add(r.margin())) {
			g.condemned = true
			lost = append(lost, m)
		} else {
			adopters = append(adopters, m.node.Name)
		}
	}
	downs := make([]nodeDown, 0, len(lost))
	for _, m := range lost {
		downs = append(downs, nodeDown{
			name: m.node.Name, incarnation: m.node.Incarnation,
			adopter: adopter(adopters, m.node.Name, r.log.cfg.Self.Name),
			left:    r.of(m).left,
		})
	}
	return downs
}

// adopter returns the next node after the lost one in the order of the names, so that several
// losses affect different nodes.
func adopter(live []string, lost, otherwise string) string {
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

// confirmedUntil implements ownEnd: the lease ends one LeaseDuration after a moment at which a
// majority has confirmed this node as the leader.
func (r *reign) confirmedUntil() (time.Time, error) {
	future := r.log.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return time.Time{}, err
	}
	at, ok := r.log.transport.confirmed(r.term, raft.ServerID(r.log.cfg.Self.Name),
		future.Configuration().Servers)
	if !ok {
		return time.Time{}, errNoQuorum
	}
	return at.Add(r.log.cfg.LeaseDuration), nil
}

// grant answers a renewal with the duration of the lease from now.
func (r *reign) grant(name string, incarnation, applied uint64) (time.Duration, error) {
	end, err := r.ownEnd()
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
	g := r.of(m)
	if g.condemned {
		return 0, errCondemned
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
	if end.After(g.until) {
		g.until = end
	}
	return ttl, nil
}

// appliedBy returns the applied index that a node last reported, or 0.
func (r *reign) appliedBy(name string, incarnation uint64) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if g := r.granted[name]; g != nil && g.incarnation == incarnation {
		return g.applied
	}
	return 0
}

// condemn makes sure that an incarnation, which has announced that it leaves, gets no lease any
// more. It returns the entry that removes it. The check of the leases may propose the same.
func (r *reign) condemn(name string, incarnation uint64) (nodeDown, error) {
	m, isUp, _, _ := r.log.fsm.member(name)
	members := r.log.fsm.members()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ready {
		return nodeDown{}, errNotReady
	}
	d := nodeDown{name: name, incarnation: incarnation, left: true}
	if !isUp || m.node.Incarnation != incarnation {
		return d, nil // it may have been declared lost just before it left
	}
	r.of(m).condemned, r.of(m).left = true, true
	var live []string
	for _, m := range members {
		if !r.of(m).condemned {
			live = append(live, m.node.Name)
		}
	}
	d.adopter = adopter(live, name, name)
	return d, nil
}
