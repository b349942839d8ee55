package raftlog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	reconcileInterval = time.Second
	stateTimeout      = 300 * time.Millisecond
)

var errNotServer = errors.New("raft does not know it yet")

// SetPeers implements Replicator.SetPeers.
func (l *Log) SetPeers(live []shoal.Node) {
	for _, name := range l.addresses.SetLive(live) {
		l.transport.Disconnect(name)
	}
	for _, n := range live {
		if l.addresses.IsTooOld(n.Name) {
			l.transport.Disconnect(n.Name)
		}
	}
	syncx.Notify(l.peersChanged)
}

// reconcileVoters adapts raft's configuration to the live nodes while this node is the leader.
func (r *leaderTerm) reconcileVoters(ctx context.Context) {
	l := r.log
	t := time.NewTicker(reconcileInterval)
	defer t.Stop()
	for {
		_, _, _, changed := l.fsm.member("")
		if err := r.reconcile(ctx); err != nil && ctx.Err() == nil {
			l.cfg.Logger.Debug("changing raft's configuration", "error", err)
		}
		select {
		case <-t.C:
		case <-changed:
		case <-l.peersChanged:
		case <-ctx.Done():
			return
		}
	}
}

// reconcile adds and removes servers, adjusts the voters and raises the level, once.
func (r *leaderTerm) reconcile(ctx context.Context) error {
	l := r.log
	servers, err := l.servers()
	if err != nil {
		return err
	}
	known := make(map[raft.ServerID]bool, len(servers))
	var errs []error
	for _, s := range servers {
		known[s.ID] = true
		if r.availability(string(s.ID)) == longAbsent &&
			r.absentFor(string(s.ID), l.cfg.RemoveLostAfter) {
			errs = append(errs, r.removeLost(ctx, s))
		}
	}
	for name, addr := range l.addresses.Live() {
		// The first address of a node remains in the configuration, because the address book has
		// the current one. Also, raft 1.8.0 has a data race between replicating to a server and
		// changing its address.
		if addr == "" || l.hasLeft(name) {
			continue
		}
		if !known[raft.ServerID(name)] {
			err := r.addServer(ctx, name, uniqueAddress(servers, name, addr))
			r.reportKeptOut(name, err)
			errs = append(errs, err)
		} else if _, isUp, _, _ := l.fsm.member(name); !isUp && name != l.cfg.Self.Name {
			err := r.checkCluster(ctx, name)
			r.reportKeptOut(name, err)
			errs = append(errs, err)
		}
	}
	errs = append(errs, r.adjustVoters(ctx, ""), r.raiseLevel())
	return errors.Join(errs...)
}

// removeLost removes a node that has been offline for RemoveLostAfter. The others need no larger
// majority without it. But two servers and a witness stay together, so that any two of them can go
// on.
func (r *leaderTerm) removeLost(ctx context.Context, lost raft.Server) error {
	l := r.log
	return l.withVoterLock(ctx, func(servers []raft.Server) error {
		name := string(lost.ID)
		if lost.Suffrage == raft.Voter && countVoters(servers) <= 3 && l.hasWitness() {
			return nil
		}
		l.cfg.Logger.Info("node removed from the cluster", "node", name,
			"absent", l.cfg.RemoveLostAfter)
		return l.removeServer(lost.ID)
	})
}

// withVoterLock calls fn with raft's servers, and lets no other node become a voter in the
// meantime. Otherwise several nodes that come up together could all take the same free place.
func (l *Log) withVoterLock(ctx context.Context, fn func(servers []raft.Server) error) error {
	select {
	case l.voterLock <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-l.voterLock }()
	servers, err := l.servers()
	if err != nil {
		return err
	}
	return fn(servers)
}

// adjustVoters changes one vote after another until voterSelection has no more changes. A node that
// is about to come up is considered to be up.
func (r *leaderTerm) adjustVoters(ctx context.Context, coming string) error {
	return r.log.withVoterLock(ctx, func(servers []raft.Server) error {
		for range 2 * len(servers) {
			c := r.voterSelection(servers, coming).next()
			if c.name == "" {
				return nil
			}
			if err := r.applyVoterChange(c, servers); err != nil {
				return err
			}
			var err error
			servers, err = r.log.servers()
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (r *leaderTerm) voterSelection(servers []raft.Server, coming string) voterSelection {
	b := voterSelection{maxVoters: r.log.cfg.Voters, leader: r.log.cfg.Self.Name}
	for _, s := range servers {
		how := available
		if name := string(s.ID); name != coming {
			how = r.availability(name)
		}
		b.servers = append(b.servers, serverState{string(s.ID), s.Suffrage == raft.Voter, how})
		if name := string(s.ID); r.log.knownAsWitness(name) {
			b.witnesses = append(b.witnesses, name)
		}
	}
	return b
}

// applyVoterChange promotes or demotes one server.
func (r *leaderTerm) applyVoterChange(c voterChange, servers []raft.Server) error {
	l := r.log
	for _, s := range servers {
		switch {
		case string(s.ID) != c.name:
		case c.promote:
			l.cfg.Logger.Info("node becomes a voter", "node", c.name)
			return l.addVoter(s.ID, s.Address)
		case c.replace && r.availability(c.name) == available:
			l.cfg.Logger.Info("witness loses its vote, which is not needed", "node", c.name)
			return l.demoteVoter(s.ID)
		case c.replace:
			l.cfg.Logger.Info("node is offline and loses its vote to another node",
				"node", c.name)
			return l.demoteVoter(s.ID)
		default:
			l.cfg.Logger.Info("node has been offline for long and loses its vote, so that fewer nodes are needed for a majority", "node", c.name)
			return l.demoteVoter(s.ID)
		}
	}
	return nil
}

func countVoters(servers []raft.Server) (n int) {
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			n++
		}
	}
	return n
}

// uniqueAddress returns the address for a new server. raft refuses one that another server has,
// such as the lost node that this one replaces, so the name is then put in front; see plainAddress.
func uniqueAddress(servers []raft.Server, name, addr string) string {
	if slices.ContainsFunc(servers, func(s raft.Server) bool { return string(s.Address) == addr }) {
		return name + "@" + addr
	}
	return addr
}

// plainAddress returns the address at which a server can be reached.
func plainAddress(s raft.Server) string {
	return strings.TrimPrefix(string(s.Address), string(s.ID)+"@")
}

// addServer adds a node that is new, unless it belongs to another cluster.
func (r *leaderTerm) addServer(ctx context.Context, name, addr string) error {
	if err := r.checkCluster(ctx, name); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	node := shoal.Node{Name: name, Attributes: r.log.addresses.Attributes(name)}
	if err := r.checkLevel(node); err != nil {
		level := binary.AppendUvarint([]byte{controlVersion, opUnsupportedLevel},
			uint64(max(r.log.Level(), r.log.fsm.levels.Oldest)))
		_, logged := r.log.cfg.Peers.Control(ctx, name, level)
		return errors.Join(err, logged)
	}
	return r.log.addNonvoter(raft.ServerID(name), raft.ServerAddress(addr))
}

// admit lets a node come up that has caught up. It becomes a voter if there are too few.
func (r *leaderTerm) admit(ctx context.Context, name string) error {
	servers, err := r.log.servers()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(servers, func(s raft.Server) bool { return string(s.ID) == name }) {
		return errNotServer
	}
	return r.adjustVoters(ctx, name)
}

func (l *Log) addVoter(id raft.ServerID, addr raft.ServerAddress) error {
	return l.inFlight.do(func() error {
		return l.raft.AddVoter(id, addr, 0, enqueueTimeout).Error()
	})
}

func (l *Log) addNonvoter(id raft.ServerID, addr raft.ServerAddress) error {
	return l.inFlight.do(func() error {
		return l.raft.AddNonvoter(id, addr, 0, enqueueTimeout).Error()
	})
}

func (l *Log) demoteVoter(id raft.ServerID) error {
	return l.inFlight.do(func() error { return l.raft.DemoteVoter(id, 0, enqueueTimeout).Error() })
}

func (l *Log) removeServer(id raft.ServerID) error {
	return l.inFlight.do(func() error { return l.raft.RemoveServer(id, 0, enqueueTimeout).Error() })
}

func (l *Log) servers() ([]raft.Server, error) {
	future := l.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return nil, err
	}
	return future.Configuration().Servers, nil
}

func (l *Log) hasOtherVoters() bool {
	servers, err := l.servers()
	if err != nil {
		return false
	}
	return slices.ContainsFunc(servers, func(s raft.Server) bool {
		return s.Suffrage == raft.Voter && string(s.ID) != l.cfg.Self.Name
	})
}

// joinGrace is how long a node may be visible without being up before another node may take its
// vote.
const joinGrace = 10 * time.Second

// absence measures how long a server has not been up, as the leader sees it.
type absence struct {
	watch clock.Stopwatch
	total time.Duration
}

// availability returns the availability of one server.
func (r *leaderTerm) availability(name string) availability {
	l := r.log
	_, isUp, _, _ := l.fsm.member(name)
	_, seen := l.addresses.Live()[name]
	left := l.hasLeft(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	if isUp || name == l.cfg.Self.Name {
		delete(r.absences, name)
		if seen || name == l.cfg.Self.Name {
			return available
		}
		return changing
	}
	a := r.absences[name]
	if a == nil {
		a = &absence{}
		r.absences[name] = a
	}
	a.total += a.watch.Tick(2 * reconcileInterval)
	after := l.cfg.RemoveLostAfter
	switch {
	case seen && !left:
		if a.total < joinGrace {
			return changing
		}
		return absent
	case after < 0:
		return absent
	case left, a.total >= after:
		return longAbsent
	}
	return absent
}

// absentFor reports whether a node has been offline for at least this long. A negative duration
// means forever.
func (r *leaderTerm) absentFor(name string, long time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	a := r.absences[name]
	return a != nil && long >= 0 && a.total >= long
}

// hasLeft reports whether a node has announced that it leaves, and has not started again since. A
// new start has another incarnation, which is smaller if the node's clock was set back.
func (l *Log) hasLeft(name string) bool {
	as := l.fsm.leftAs(name)
	seen := l.addresses.Incarnation(name)
	return as != 0 && (seen == 0 || seen == as)
}

// availability says whether a server in raft's configuration can vote, as the leader sees it.
type availability byte

const (
	available  availability = iota // up and seen: it can vote
	changing                       // seen or up, so starting or stopping: it keeps its vote
	absent                         // away: another node may take its vote
	longAbsent                     // away for long: it may lose its vote without a replacement
)

// serverState is a server of raft's configuration.
type serverState struct {
	name  string
	voter bool
	availability
}

// voterChange is one step from one configuration to the next. The zero value changes nothing.
type voterChange struct {
	name    string
	promote bool // the node gets a vote; otherwise it loses its vote
	replace bool // another node will get the vote that this one loses
}

// voterSelection decides which nodes vote. The rules are:
//
//   - At most maxVoters nodes vote. If there are three or more voters, their number is odd, because
//     a fourth voter would not allow the loss of one more node.
//   - If a voter is offline, an available node without a vote replaces it at once. The vote of the
//     offline node is removed first, since this does not need a larger majority than before.
//   - The vote of a longAbsent node is removed without a replacement if the cluster then survives
//     the loss of one more node. This is so for one of an even number of voters, and for two of an
//     odd number. The remaining voters are always a majority of maxVoters.
//   - A node that is not offline never loses its vote, except for a witness. At most one witness
//     votes, and only to make the number odd. So the other voters are a majority without it.
type voterSelection struct {
	servers   []serverState
	witnesses []string
	leader    string
	maxVoters int
}

// next returns the next step.
func (b voterSelection) next() voterChange {
	// numbers of voters that are there, and of voters that have been offline for a short time
	var staying, awaited int
	var spares, leavers []string
	lapsed := 0
	for _, s := range b.servers {
		switch {
		case !s.voter && s.availability == available:
			spares = append(spares, s.name)
		case !s.voter:
		case s.availability == longAbsent:
			leavers = append([]string{s.name}, leavers...)
			lapsed++
		case s.availability == absent:
			leavers = append(leavers, s.name)
			awaited++
		default:
			staying++
		}
	}
	spares = b.limitWitnesses(spares)
	voters := staying + len(leavers)
	wanted := min(b.maxVoters, staying+len(spares)+awaited)
	if wanted > 2 {
		wanted -= 1 - wanted%2
	}
	free := max(wanted-staying, 0)
	taken := min(free, len(spares))
	surplus := len(leavers) - (free - taken)
	lapsing := min(surplus, lapsed)
	switch {
	case surplus > 0 && taken > 0:
		return voterChange{name: leavers[0], replace: true}
	case taken > 0:
		return voterChange{name: spares[0], promote: true}
	case lapsing > voters%2 && voters-1-voters%2 >= b.maxVoters/2+1:
		return voterChange{name: leavers[0]}
	}
	return b.demoteWitness(spares)
}

// Voters are the voters as one node sees them.
type Voters struct {
	Names    []string
	Missing  []string // those of Names that this node cannot see
	Majority int      // how many of Names must agree
}

// hasQuorum reports whether a majority can be seen. It is false if the voters are not known.
func (v Voters) hasQuorum() bool {
	return v.Majority > 0 && len(v.Names)-len(v.Missing) >= v.Majority
}

// String returns a sentence about what is missing.
func (v Voters) String() string {
	return fmt.Sprintf("%d of %d voters are needed, and %d can be seen; missing: %v", v.Majority,
		len(v.Names), len(v.Names)-len(v.Missing), v.Missing)
}

// currentVoters returns the voters, in the order of their names.
func (l *Log) currentVoters() (v Voters) {
	servers, _ := l.servers() // there are none after Close
	live := l.addresses.Live()
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		v.Names = append(v.Names, string(s.ID))
		if _, seen := live[string(s.ID)]; !seen && string(s.ID) != l.cfg.Self.Name {
			v.Missing = append(v.Missing, string(s.ID))
		}
	}
	slices.Sort(v.Names)
	slices.Sort(v.Missing)
	if len(v.Names) > 0 {
		v.Majority = len(v.Names)/2 + 1
	}
	return v
}
