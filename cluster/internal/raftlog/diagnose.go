package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/cluster/internal/wal"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	// reasonAfter is how long a node does not serve clients before it logs the reason.
	// reasonRepeat is the time until it logs the reason again.
	reasonAfter  = 5 * time.Second
	reasonRepeat = 5 * time.Minute
	// reasonStableChecks is how many checks in a row must find a new reason before it is logged,
	// because the reason changes quickly while nodes connect to each other.
	reasonStableChecks = 3
)

// watchNotServing logs why this node does not serve clients.
func (l *Log) watchNotServing(ctx context.Context) {
	var watch clock.Stopwatch
	var idle, again time.Duration
	said := ""
	latest := ""
	looks := 0
	t := time.NewTicker(time.Second)
	defer t.Stop()
	for syncx.Await(ctx, t.C) == nil {
		elapsed := watch.Tick(2 * time.Second)
		if l.Serving() || l.leaving.Load() {
			idle = 0
			said = ""
			l.reason.Store(nil)
			continue
		}
		idle, again = idle+elapsed, again+elapsed
		if idle < reasonAfter {
			continue
		}
		why := l.whyNotServing(ctx)
		l.reason.Store(&why)
		if why != latest {
			latest = why
			looks = 0
		}
		looks++
		isNews := why != said && (said == "" || looks >= reasonStableChecks)
		if why == "" || !isNews && again < reasonRepeat {
			continue
		}
		said = why
		again = 0
		v := l.currentVoters()
		attrs := []any{
			"node", l.cfg.Self.Name, "reason", why, "sees", l.addresses.Others(l.cfg.Self.Name),
			"voters", v.Names, "missing", v.Missing, "needed", v.Majority,
		}
		if l.isWitness() {
			l.cfg.Logger.Warn("this witness is not a member of a working cluster", attrs...)
		} else {
			l.cfg.Logger.Warn("this node does not serve clients", attrs...)
		}
	}
}

// whyNotServing returns the reason why this node does not serve clients, and what to do about it.
// It returns "" if another message has said it already.
func (l *Log) whyNotServing(ctx context.Context) string {
	_, leader := l.raft.LeaderWithID()
	if l.transport.HasNameConflict() || l.fsm.stopped.Load() || l.isOutdated() ||
		l.stores.Health.Fault() != nil {
		return ""
	}
	if why := cmp.Or(l.whyTooOld(), l.whyLevelIsLow(string(leader))); why != "" {
		return why
	}
	if why := l.transport.InstallError(); why != nil && leader != "" {
		return fmt.Sprintf("this node cannot take over the data that the leader, node %s, sends: %v", leader, why)
	}
	states := l.statesOfOthers(ctx)
	if (len(states) == 0 || leader == "") && l.cfg.WrongSecret != nil {
		if why := l.cfg.WrongSecret(); why != "" {
			return why
		}
	}
	if closed := l.closedPort(slices.Sorted(maps.Keys(states))); closed != "" {
		return closed
	}
	if l.cfg.Disposable != nil && leader == "" {
		return l.cfg.Disposable.WhyNoLeader(l.unreached())
	}
	if silent := l.silentPeer(states, string(leader)); silent != "" {
		return silent
	}
	if l.isWitness() && leader != "" {
		if err := l.fsm.admits(l.cfg.Self); err != nil {
			return err.Error()
		}
	}
	switch {
	case l.hasNoLog() && l.stores.Rebuilding:
		return "the data of this node was damaged, and it waits for other nodes to send it again: start the other nodes; see also the file " + wal.RebuildFile
	case l.hasNoLog():
		return l.whyNoCluster(ctx, states)
	case string(leader) == l.cfg.Self.Name:
		return "this node is the leader, and still applies the replicated log"
	case leader != "":
		why := fmt.Sprintf("the leader, node %s, has not admitted this node yet, because this node has not caught up or cannot reach the leader", leader)
		if answer := l.joinError.Load(); answer != nil {
			why += "; the last attempt ended with: " + *answer
		}
		return why
	}
	if foreign := l.findForeignCluster(states); foreign != "" {
		return foreign
	}
	v := l.currentVoters()
	silent := slices.DeleteFunc(slices.Clone(v.Names), func(name string) bool {
		_, answers := states[name]
		return answers || name == l.cfg.Self.Name
	})
	switch {
	case len(v.Missing) == 0 && len(silent) > 0:
		return fmt.Sprintf("there is no leader, and these voters do not answer: %v; start them again, with their data, or check the network between the nodes", silent)
	case len(v.Missing) == 0 && len(v.Names) > 0:
		return "all voters answer, but have not elected a leader yet"
	case l.stores.Rebuilding:
		return fmt.Sprintf("there is no majority: %s; the data of this node was damaged, so it cannot vote until other nodes have sent it again; see the file %s", v, wal.RebuildFile)
	case len(v.Missing) > 0 && len(v.Names)-len(v.Missing) >= v.Majority:
		return fmt.Sprintf("there is no leader; if a voter has lost its log, it waits up to "+
			"a minute for these missing ones: %v; start them again, with their data", v.Missing)
	}
	return fmt.Sprintf("there is no majority: %s; start them again, with their data, or, if that is lost permanently, with the same names and empty directories", v)
}

// diskReason returns why the disk keeps this node from serving, or "". Clients get the text too, so
// it has no path.
func (l *Log) diskReason() string {
	switch fault := l.stores.Health.Fault(); {
	case fault == nil:
		return ""
	case l.stores.Backlog.Damage() != nil:
		return "the backlog of this node is damaged" + errs.RestartNode +
			", which then copies it from the others"
	case l.stores.Health.NeedsRestart():
		return "this node's disk works again, but has lost a write" + errs.RestartNode
	case l.stores.Health.IsBroken():
		return "this node's disk fails; when it works again, the node needs a restart"
	case errors.Is(fault, syscall.ENOSPC):
		return "this node's disk is full; the node returns by itself when there is space"
	}
	return "this node's disk fails or is too slow; the node returns by itself when it works"
}

// whyNoCluster is whyNotServing for a node that does not belong to a cluster yet.
func (l *Log) whyNoCluster(ctx context.Context, states map[string]nodeState) string {
	names := slices.Sorted(maps.Keys(states))
	of := func(kind byte) string {
		for _, name := range names {
			if states[name].kind == kind {
				return name
			}
		}
		return ""
	}
	if len(names) == 0 && l.cfg.WrongPort != nil {
		if wrong := l.cfg.WrongPort(ctx); wrong != "" {
			return wrong
		}
	}
	missing := l.cfg.ExpectNodes - 1 - len(names)
	unreached := strings.Join(l.unreached(), ", ")
	refusal := l.refusal.Load()
	switch {
	case of(stateMember) != "":
		return fmt.Sprintf("node %s is part of a cluster whose leader has not admitted this node yet; the log of that leader says why", of(stateMember))
	case l.identity.Get() != 0: // it has its votes, and creates no other cluster
		return setting.Sprintf(l.cfg.Logger, "the log of this node is lost, and it waits for other nodes of its cluster to send it again: start them, or, if none of them has data either, stop this node and empty its {Dir}")
	case refusal != nil && *refusal != nil:
		return (*refusal).Error()
	case missing > 0 && unreached != "":
		return setting.Sprintf(l.cfg.Logger, "{ExpectNodes} is %d, and %d of these nodes cannot be seen: start them, or check that all nodes can reach each other; this node is still looking for %s", l.cfg.ExpectNodes, missing, unreached)
	case missing > 0:
		return setting.Sprintf(l.cfg.Logger, "{ExpectNodes} is %d, and %d of these nodes cannot be seen: start them, or check that all nodes can reach each other", l.cfg.ExpectNodes, missing)
	case l.cfg.ExpectNodes > 0:
		return setting.Sprintf(l.cfg.Logger, "{ExpectNodes} is %d, and that many nodes see each other, but they have not created a cluster: check that all have the same {ExpectNodes} and an empty {Dir}", l.cfg.ExpectNodes)
	case l.cfg.Bootstrap && unreached != "":
		return "it will create a cluster if there is none, and is still looking for " + unreached
	case l.cfg.Bootstrap:
		return "it will create a cluster when all nodes that it sees have answered that there is none"
	case of(stateBootstrap) != "":
		return fmt.Sprintf("node %s is about to create a cluster", of(stateBootstrap))
	case of(stateExpects) != "":
		return setting.Sprintf(l.cfg.Logger, "node %s waits for more nodes with {ExpectNodes}, and this one has none: set the same {ExpectNodes} on this node, or start the others", of(stateExpects))
	case len(names) == 0 && unreached != "":
		return setting.Sprintf(l.cfg.Logger, "it sees no other node, and is still looking for %s: start that node, or correct its address; or, if there is no cluster yet, set {Bootstrap} on exactly one node", unreached)
	case len(names) == 0:
		return setting.Sprintf(l.cfg.Logger, "it sees no other node: add the address of a running node to {Join}, or, if there is no cluster yet, set {Bootstrap} on exactly one node")
	}
	return setting.Sprintf(l.cfg.Logger, "there is no cluster yet, and no node may create one: set {Bootstrap} on exactly one node, or the same {ExpectNodes} on all")
}

// unreached returns the configured addresses at which no node was found.
func (l *Log) unreached() []string {
	if l.cfg.Unreached == nil {
		return nil
	}
	return l.cfg.Unreached()
}

// statesOfOthers returns the states of all live nodes that answer.
func (l *Log) statesOfOthers(ctx context.Context) map[string]nodeState {
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	states := make(map[string]nodeState)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, name := range l.addresses.Others(l.cfg.Self.Name) {
		wg.Go(func() {
			s, err := l.stateOf(ctx, name)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			states[name] = s
		})
	}
	wg.Wait()
	return states
}

// Gossip, raft and gRPC have ports of their own. If a firewall blocks only one of the last two, the
// nodes see each other, but form no cluster.

// closedPortChecks is how many checks in a row must fail before a closed port is logged.
const closedPortChecks = 3

// closedPort describes one of the nodes whose RaftPort this one cannot reach, or returns "".
func (l *Log) closedPort(names []string) string {
	found := make([]string, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			err := l.transport.Probe(name)
			if err == nil {
				return
			}
			addr, _ := l.address(name) // Probe has found it, or err says that there is none
			found[i] = fmt.Sprintf("cannot reach the RaftPort of node %s at %s: %v; open it in the firewalls between the nodes, or set RaftOverGRPC", name, addr, err)
		})
	}
	wg.Wait()
	return cmp.Or(found...)
}

// silentPeer describes a node that the discovery reports, but that does not answer, or returns "".
// For a node with a log, only the leader matters. states are those of the nodes that have answered.
func (l *Log) silentPeer(states map[string]nodeState, leader string) string {
	for _, name := range l.addresses.Others(l.cfg.Self.Name) {
		if _, answers := states[name]; !answers && (name == leader || l.hasNoLog()) {
			return fmt.Sprintf("node %s does not answer at its PeerPort, %s: check that it runs, and that the port is open in the firewalls between the nodes", name, l.addresses.Attributes(name)[AttributePeer])
		}
	}
	return ""
}

// checkPort logs once if this node cannot reach the raft of one that is not up. That node cannot
// know the reason why it gets no log.
func (r *leaderTerm) checkPort(name string) {
	closed := r.log.closedPort([]string{name})
	if closed == "" {
		delete(r.unreached, name)
		return
	}
	r.unreached[name]++
	if r.unreached[name] == closedPortChecks {
		r.log.cfg.Logger.Warn("another node cannot join its cluster", "node", name,
			"reason", closed)
	}
}

// keptOutChecks is how many attempts in a row to add a node must fail before that is logged.
const keptOutChecks = 5

// reportKeptOut logs once why a node that the discovery sees cannot be added. err is the result of
// the last attempt. Nodes of another cluster have their own message.
func (r *leaderTerm) reportKeptOut(name string, err error) {
	if err == nil || errors.Is(err, errForeignCluster) {
		delete(r.keptOut, name)
		return
	}
	r.keptOut[name]++
	if r.keptOut[name] == keptOutChecks {
		r.log.cfg.Logger.Warn("another node cannot join its cluster", "node", name, "reason", err)
	}
}

// Two clusters that were created by mistake never mix, because each raft connection starts with the
// identity of its cluster. When their nodes see each other, the operator must abandon one. The
// nodes of both sides log which one: the cluster with fewer voters, or, if these are equal, with
// fewer log entries.

// clusterSize is the size of a cluster.
type clusterSize struct{ voters, entries uint64 }

// compare returns 1 if s is the cluster to be kept, -1 if it is other, and 0 if they are equal.
func (s clusterSize) compare(other clusterSize) int {
	return cmp.Or(cmp.Compare(s.voters, other.voters), cmp.Compare(s.entries, other.entries))
}

// clusterSize returns the size of this node's cluster, as far as the node knows it.
func (l *Log) clusterSize() clusterSize {
	return clusterSize{uint64(len(l.currentVoters().Names)), l.raft.LastIndex()}
}

// foreignClusterRemedy returns what to do about a node that belongs to another cluster, "" if it
// does not.
func (l *Log) foreignClusterRemedy(name string, s nodeState) string {
	own := l.identity.Get()
	if s.cluster == 0 || own == 0 || s.cluster == own {
		return ""
	}
	// Two clusters may also meet that have nothing to do with each other, for example if one gets
	// an address that a node of the other one had.
	start := setting.Sprintf(l.cfg.Logger, "without {Bootstrap} and with an empty {Dir}. If both are wanted, delete nothing, and give each its own {Secrets}")
	mine := l.clusterSize()
	sizes := fmt.Sprintf("%d voters and %d entries against %d and %d", mine.voters, mine.entries,
		s.size.voters, s.size.entries)
	switch mine.compare(s.size) {
	case 1:
		return fmt.Sprintf("keep this cluster, which has more (%s): stop node %s and the nodes of its cluster, and start them again %s", sizes, name, start)
	case -1:
		return fmt.Sprintf("keep the cluster of node %s, since this one has less (%s): stop the nodes of this cluster, %v, and start them again %s", name, sizes, l.currentVoters().Names, start)
	}
	return fmt.Sprintf("neither has more (%s), so choose one: stop the nodes of the other one, and start them again %s", sizes, start)
}

// findForeignCluster returns what to do about a node of another cluster, "" if there is none.
func (l *Log) findForeignCluster(states map[string]nodeState) string {
	for _, name := range slices.Sorted(maps.Keys(states)) {
		if what := l.foreignClusterRemedy(name, states[name]); what != "" {
			return "node " + name + " belongs to another cluster; " + what
		}
	}
	return ""
}

var errForeignCluster = errors.New("the node belongs to another cluster")

// checkCluster asks a node that is not a member for its cluster, and logs once if that is another
// one.
func (r *leaderTerm) checkCluster(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	s, err := r.log.stateOf(ctx, name)
	if err != nil {
		return err
	}
	what := r.log.foreignClusterRemedy(name, s)
	if what == "" {
		delete(r.foreign, name)
		r.checkPort(name)
		return nil
	}
	if !r.foreign[name] {
		r.log.cfg.Logger.Error("two clusters see each other", "node", name, "remedy", what)
	}
	r.foreign[name] = true
	return errForeignCluster
}
