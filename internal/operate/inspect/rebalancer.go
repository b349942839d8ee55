package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// The rebalancer evens out the numbers of clients on the nodes of a cluster. It implements
// Broker.Rebalance of package shoal, and reaches the nodes through the interface rebalanceCluster.
//
// A broker cannot move a connection. It can only close it, and the client or its load balancer
// decides where the next one goes. So the node that was asked works in rounds:
//
//  1. It counts the clients of all nodes, and calculates their targets.
//  2. It tells the nodes that have too many to close connections, at the rate, for up to ten
//     seconds.
//  3. It waits until those clients are back, for up to ten seconds.
//
// Only connections that are older than the rebalance are closed, so it always ends. It ends sooner
// if rounds do not help, as behind a load balancer that chooses the node by the client's address.
//
// The other nodes keep nothing. If the leading node fails, no further connection is closed.

const (
	defaultRate = 100 // connections per second

	// A round closes the connections of roundSeconds, and at most maxRebalanceRound.
	roundSeconds = 10
	// maxRebalanceRound is the most clients that a node is asked for.
	maxRebalanceRound = 20_000
	// step is the least time between two requests to close connections.
	step = 100 * time.Millisecond
	// countInterval is how often the clients are counted during a round.
	countInterval = 500 * time.Millisecond
	// returnTimeout is how long a round waits for its clients.
	returnTimeout = 10 * time.Second
	// futileLimit is the number of connections that are closed without an improvement before the
	// rebalance ends. Fewer may all come back by chance.
	futileLimit = 20
)

// rebalanceCluster has the requests to the nodes. before is a time of the node's own clock: younger
// connections stay.
type rebalanceCluster interface {
	// Loads asks all nodes, and sorts the answers by name.
	Loads(ctx context.Context, countMovable bool) ([]nodeLoad, error)
	// Candidates returns up to n ClientIDs that Redirect would accept.
	Candidates(ctx context.Context, node string, before time.Time, n int) ([]string, error)
	// Redirect closes connections, and returns their number.
	Redirect(ctx context.Context, node string, before time.Time, clients []redirection) (int, error)
}

// redirection sends a client to the server with a Server Reference.
type redirection struct{ ClientID, Reference string }

// RebalanceStatus is the internal form of shoal.RebalanceStatus.
type RebalanceStatus struct {
	Running      bool
	Even         bool
	Summary      string
	Node         string
	StartedAt    time.Time
	EndedAt      time.Time
	Rate         int
	Disconnected int
	Remaining    int
	Nodes        []RebalanceNode
}

// RebalanceNode is the internal form of shoal.RebalanceNode.
type RebalanceNode struct {
	Name         string
	Before       int
	Connected    int
	Target       int
	Disconnected int
}

// rebalanceRun is a rebalance that is planned. Only one goroutine may use it.
type rebalanceRun struct {
	cluster rebalanceCluster
	plan    plan
	serving []string // the names of the nodes that served at the start
	rate    int
	show    func() // publishes the progress
}

// planRebalance counts the clients. A rate of 0 means the default.
func planRebalance(ctx context.Context, c rebalanceCluster, rate int) (*rebalanceRun, error) {
	loads, err := c.Loads(ctx, true)
	if err != nil {
		return nil, err
	}
	return &rebalanceRun{
		cluster: c, plan: newPlan(loads), serving: serving(loads), rate: cmp.Or(rate, defaultRate),
	}, nil
}

func serving(loads []nodeLoad) (names []string) {
	for _, l := range loads {
		if l.Serving {
			names = append(names, l.Node)
		}
	}
	return names
}

// Status describes the plan as it is now.
func (r *rebalanceRun) Status() RebalanceStatus {
	s := RebalanceStatus{Even: r.plan.even(), Rate: r.rate, Disconnected: r.plan.disconnected()}
	for _, n := range r.plan {
		s.Nodes = append(s.Nodes, RebalanceNode{
			n.Node, n.before, n.Connected, n.target,
			n.disconnected,
		})
	}
	s.Summary = r.whyDone()
	if s.Summary == "" {
		s.Remaining = r.plan.remaining()
		s.Summary = fmt.Sprintf("%s would be disconnected, at up to %d per second; more if they do "+
			"not go where they are sent", clients(s.Remaining), r.rate)
	}
	return s
}

func clients(n int) string {
	if n == 1 {
		return "1 client"
	}
	return fmt.Sprint(n, " clients")
}

// whyDone returns "" if there are connections to close.
func (r *rebalanceRun) whyDone() string {
	switch p := r.plan; {
	case len(p) < 2:
		return "fewer than two nodes accept clients"
	case p.even():
		return "the nodes are even"
	case p.surplus() == 0:
		return "no node has too many clients, but some have not come back yet"
	case p.remaining() == 0:
		return "the other clients of the full nodes are bridges or local, or have connected since " +
			"the start"
	}
	return ""
}

// carryOut runs the rounds, and returns why they have ended.
func (r *rebalanceRun) carryOut(ctx context.Context) (string, error) {
	least := r.plan.surplus()
	since := 0
	for r.whyDone() == "" {
		if err := r.round(ctx); err != nil {
			return "", err
		}
		// Clients that connect and leave by themselves change the surplus too, so a small
		// improvement is none.
		closed := r.plan.disconnected() - since
		if gain := least - r.plan.surplus(); gain > closed/20 {
			least = r.plan.surplus()
			since = r.plan.disconnected()
		} else if closed >= futileLimit && !r.plan.even() {
			return "the clients come back to the nodes that they have left; make them follow the " +
				"Server Reference, or the load balancer choose the node with the fewest connections", nil
		}
	}
	return r.whyDone(), nil
}

func (r *rebalanceRun) round(ctx context.Context) error {
	moves := r.plan.moves(min(r.rate, maxRebalanceRound/roundSeconds) * roundSeconds)
	candidates, err := r.candidates(ctx, moves)
	if err != nil {
		return err
	}
	wasAway := r.plan.away()
	wasDisconnected := r.plan.disconnected()
	counted := time.Now()
	for batch := range slices.Chunk(moves, max(1, r.rate/int(time.Second/step))) {
		next := time.Now().Add(time.Duration(len(batch)) * time.Second / time.Duration(r.rate))
		if err := r.redirect(ctx, batch, candidates); err != nil {
			return err
		}
		if !syncx.Sleep(ctx, time.Until(next)) {
			return ctx.Err()
		}
		if time.Since(counted) >= countInterval {
			if err := r.count(ctx); err != nil {
				return err
			}
			counted = time.Now()
		}
	}
	// One in twenty may take longer.
	allowed := wasAway + (r.plan.disconnected()-wasDisconnected)/20
	for end := time.Now().Add(returnTimeout); ; {
		if !syncx.Sleep(ctx, countInterval) {
			return ctx.Err()
		}
		if err := r.count(ctx); err != nil || r.plan.away() <= allowed || time.Now().After(end) {
			return err
		}
	}
}

// candidates returns the clients for moves, by their nodes.
func (r *rebalanceRun) candidates(ctx context.Context, moves []move,
) (map[*participant][]string, error) {
	wanted := make(map[*participant]int)
	found := make(map[*participant][]string)
	for _, m := range moves {
		wanted[m.from]++
	}
	for s, n := range wanted {
		ids, err := r.cluster.Candidates(ctx, s.Node, s.began, n)
		if err != nil {
			return nil, err
		}
		found[s] = ids
		if len(ids) == 0 {
			s.Movable = 0
		}
	}
	return found, nil
}

// redirect carries out moves with the first candidates, which it removes. It leaves out those of a
// node that has reached its target since the round started.
func (r *rebalanceRun) redirect(ctx context.Context, moves []move,
	candidates map[*participant][]string,
) error {
	batches := make(map[*participant][]redirection)
	for _, m := range moves {
		if ids := candidates[m.from]; len(ids) > 0 && len(batches[m.from]) < m.from.excess() {
			batches[m.from] = append(batches[m.from], redirection{ids[0], m.to.Reference})
			candidates[m.from] = ids[1:]
		}
	}
	for s, batch := range batches {
		// A stop does not interrupt the request, so that the count is right.
		n, err := r.cluster.Redirect(context.WithoutCancel(ctx), s.Node, s.began, batch)
		if err != nil {
			return err
		}
		s.disconnected, s.Movable = s.disconnected+n, s.Movable-len(batch)
		s.Connected = max(0, s.Connected-n) // until the next count
	}
	r.show()
	return nil
}

var errNodesChanged = errors.New("a node has started or stopped serving; start again")

// count updates the numbers of clients and the targets.
func (r *rebalanceRun) count(ctx context.Context) error {
	loads, err := r.cluster.Loads(ctx, false)
	if err != nil {
		return err
	}
	if !slices.Equal(serving(loads), r.serving) {
		return errNodesChanged
	}
	for _, s := range r.plan {
		l := loads[slices.IndexFunc(loads, func(l nodeLoad) bool { return l.Node == s.Node })]
		s.Connected = l.Connected
		if l.Full && s.Connected < s.target {
			return fmt.Errorf("node %s refuses new clients", s.Node)
		}
	}
	r.plan.setTargets()
	r.show()
	return nil
}

// rebalancer has the rebalance that a node leads, or has led last. The zero value is ready for
// use, and its methods may be called concurrently.
type rebalancer struct {
	mu     sync.Mutex
	status RebalanceStatus
	stop   chan struct{} // closed by Stop
	ended  chan struct{}
}

// errRebalanceBusy returns the error for a rebalance that cannot start, because a node leads
// another one.
func errRebalanceBusy(node string) error {
	return &errs.Error{
		ReasonCode: packets.ServerBusy,
		Reason:     "node " + node + " is leading a rebalance; wait for it, or stop it",
	}
}

// Start carries out r on the goroutine that spawn starts. Before that, it calls checkOthers, which
// returns an error if another node leads a rebalance. By then the others see this one, so of two
// that start at the same time, at most one goes on.
func (b *rebalancer) Start(r *rebalanceRun, node string, log *slog.Logger, checkOthers func() error,
	spawn func(func(context.Context)) error,
) (RebalanceStatus, error) {
	began := time.Now().Round(0)
	stop := make(chan struct{})
	ended := make(chan struct{})
	progress := func() RebalanceStatus {
		s := r.Status()
		s.Running = true
		s.Node = node
		s.StartedAt = began
		s.Summary = fmt.Sprintf("%s disconnected, about %d to go", clients(s.Disconnected),
			s.Remaining)
		return s
	}
	r.show = func() { b.set(progress()) }
	first := progress()
	b.mu.Lock()
	last := b.status
	if !last.Running {
		b.status = first
		b.stop = stop
		b.ended = ended
	}
	b.mu.Unlock()
	if last.Running {
		return RebalanceStatus{}, errRebalanceBusy(node)
	}
	err := checkOthers()
	if err == nil {
		err = spawn(func(ctx context.Context) {
			defer close(ended)
			log.Info("rebalancing", "clients", first.Remaining, "rate", first.Rate)
			why := r.carryOutUntil(ctx, stop)
			s := progress()
			s.Running = false
			s.EndedAt = time.Now().Round(0)
			s.Remaining = 0
			s.Summary = clients(s.Disconnected) + " disconnected; " + why
			log.Info("the rebalance has ended", "result", s.Summary)
			b.set(s)
		})
	}
	if err != nil {
		b.set(last)
		close(ended)
	}
	return first, err
}

// carryOutUntil is carryOut with a stop, and with the error as the reason.
func (r *rebalanceRun) carryOutUntil(ctx context.Context, stop <-chan struct{}) string {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		select {
		case <-stop:
			cancel()
		case <-ctx.Done():
		}
	})
	why, err := r.carryOut(ctx)
	switch {
	case err == nil:
		return why
	case ctx.Err() != nil:
		return "it was stopped"
	}
	return "it has ended early: " + strings.TrimPrefix(err.Error(), "shoal: ")
}

func (b *rebalancer) set(s RebalanceStatus) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.status = s
}

// Status returns the zero value if this node has led no rebalance.
func (b *rebalancer) Status() RebalanceStatus {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.status
}

// Stop ends the rebalance, and waits until it closes no more connections.
func (b *rebalancer) Stop(ctx context.Context) error {
	b.mu.Lock()
	if b.stop != nil {
		close(b.stop)
		b.stop = nil
	}
	running := b.status.Running
	ended := b.ended
	b.mu.Unlock()
	if !running {
		return nil
	}
	return syncx.Await(ctx, ended)
}
