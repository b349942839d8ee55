package raftlog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// outlookAfter is how long a node does not serve clients before it logs the reason.
	// outlookAgain is the time until it logs the reason again.
	outlookAfter = 5 * time.Second
	outlookAgain = 5 * time.Minute
	// outlookLasts is how many checks in a row must find a new reason before it is logged, because
	// the reason changes quickly while nodes connect to each other.
	outlookLasts = 3
)

// watchOutlook logs why this node does not serve clients.
func (l *Log) watchOutlook(ctx context.Context) {
	var watch stopwatch
	var idle, again time.Duration
	said, latest, looks := "", "", 0
	t := time.NewTicker(time.Second)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
		elapsed := watch.tick(2 * time.Second)
		if l.Serving() || l.leaving.Load() {
			idle, said = 0, ""
			l.reason.Store(nil)
			continue
		}
		idle, again = idle+elapsed, again+elapsed
		if idle < outlookAfter {
			continue
		}
		why := l.outlook(ctx)
		l.reason.Store(&why)
		if why != latest {
			latest, looks = why, 0
		}
		looks++
		isNews := why != said && (said == "" || looks >= outlookLasts)
		if why == "" || !isNews && again < outlookAgain {
			continue
		}
		said, again = why, 0
		v := l.votersNow()
		l.cfg.Logger.Warn("this node does not serve clients", "node", l.cfg.Self.Name, "reason", why,
			"sees", l.book.others(l.cfg.Self.Name), "voters", v.Names, "missing", v.Missing,
			"needed", v.Majority)
	}
}

// outlook returns the reason why this node does not serve clients, and what to do about it. It
// returns "" if another message has said it already.
func (l *Log) outlook(ctx context.Context) string {
	_, leader := l.raft.LeaderWithID()
	if l.layer.rivalled.Load() || l.fsm.stopped.Load() || l.misfit.Load() != 0 ||
		l.stores.fitness.trouble() != nil {
		return ""
	}
	if why := l.transport.notInstalled.Load(); why != nil && leader != "" {
		return fmt.Sprintf("this node cannot take over the data that the leader, node %s, sends: %v", leader, *why)
	}
	states := l.statesOfOthers(ctx)
	if closed := l.closedPort(slices.Sorted(maps.Keys(states))); closed != "" {
		return closed
	}
	if silent := l.silent(states, string(leader)); silent != "" {
		return silent
	}
	switch {
	case l.logless() && l.stores.rebuilding:
		return "the data of this node was damaged, and it waits for other nodes to send it again: start the other nodes; see also the file " + rebuildFile
	case l.logless():
		return l.outlookOfNone(ctx, states)
	case string(leader) == l.cfg.Self.Name:
		return "this node is the leader, and still applies the replicated log"
	case leader != "":
		return fmt.Sprintf("the leader, node %s, has not admitted this node yet, because this node has not caught up or cannot reach the leader", leader)
	}
	if strange := l.strangersIn(states); strange != "" {
		return strange
	}
	v := l.votersNow()
	silent := slices.DeleteFunc(slices.Clone(v.Names), func(name string) bool {
		_, answers := states[name]
		return answers || name == l.cfg.Self.Name
	})
	switch {
	case len(v.Missing) == 0 && len(silent) > 0:
		return fmt.Sprintf("there is no leader, and these voters do not answer: %v; start them again, with their data, or check the network between the nodes", silent)
	case len(v.Missing) == 0 && len(v.Names) > 0:
		return "all voters answer, but have not elected a leader yet"
	case l.stores.rebuilding:
		return fmt.Sprintf("there is no majority: %s; the data of this node was damaged, so it cannot vote until other nodes have sent it again; see the file %s", v, rebuildFile)
	case len(v.Missing) > 0 && len(v.Names)-len(v.Missing) >= v.Majority:
		return fmt.Sprintf("there is no leader; if a voter has lost its log, it waits up to "+
			"a minute for these missing ones: %v; start them again, with their data", v.Missing)
	}
	return fmt.Sprintf("there is no majority: %s; start them again, with their data", v)
}

// outlookOfNone is outlook for a node that does not belong to a cluster yet.
func (l *Log) outlookOfNone(ctx context.Context, states map[string]state) string {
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
	unfound := strings.Join(l.unfound(), ", ")
	switch {
	case of(stateMember) != "":
		return fmt.Sprintf("node %s is part of a cluster whose leader has not admitted this node yet", of(stateMember))
	case l.identity.get() != 0: // it has its votes, and creates no other cluster
		return "the log of this node is lost, and it waits for other nodes of its cluster to send it again: start them, or, if none of them has data either, stop this node and empty its Dir"
	case missing > 0 && unfound != "":
		return fmt.Sprintf("ExpectNodes is %d, and %d of these nodes cannot be seen: start them, or check that all nodes can reach each other; this node is still looking for %s", l.cfg.ExpectNodes, missing, unfound)
	case missing > 0:
		return fmt.Sprintf("ExpectNodes is %d, and %d of these nodes cannot be seen: start them, or check that all nodes can reach each other", l.cfg.ExpectNodes, missing)
	case l.cfg.ExpectNodes > 0:
		return fmt.Sprintf("ExpectNodes is %d, and that many nodes see each other, but they have not created a cluster: check that all have the same ExpectNodes and an empty Dir", l.cfg.ExpectNodes)
	case l.cfg.Bootstrap && unfound != "":
		return "it will create a cluster if there is none, and is still looking for " + unfound
	case l.cfg.Bootstrap:
		return "it will create a cluster when all nodes that it sees have answered that there is none"
	case of(stateBootstrap) != "":
		return fmt.Sprintf("node %s is about to create a cluster", of(stateBootstrap))
	case of(stateExpects) != "":
		return fmt.Sprintf("node %s waits for more nodes with ExpectNodes, and this one has none: set the same ExpectNodes on this node, or start the others", of(stateExpects))
	case len(names) == 0 && unfound != "":
		return fmt.Sprintf("it sees no other node, and is still looking for %s: start that node, or correct its address; or, if there is no cluster yet, set Bootstrap on exactly one node", unfound)
	case len(names) == 0:
		return "it sees no other node: add the address of a running node to Join, or, if there is no cluster yet, set Bootstrap on exactly one node"
	}
	return "there is no cluster yet, and no node may create one: set Bootstrap on exactly one node, or the same ExpectNodes on all"
}

// unfound returns the configured addresses at which no node was found.
func (l *Log) unfound() []string {
	if l.cfg.Unfound == nil {
		return nil
	}
	return l.cfg.Unfound()
}

// statesOfOthers returns the states of all live nodes that answer.
func (l *Log) statesOfOthers(ctx context.Context) map[string]state {
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	states := make(map[string]state)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, name := range l.book.others(l.cfg.Self.Name) {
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
