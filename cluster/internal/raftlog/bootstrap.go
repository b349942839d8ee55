package raftlog

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/setting"
)

const (
	// bootstrapWait is how long the first node of a cluster looks for members of an existing one.
	// The nodes of an existing cluster contact nodes that they have lost every half second.
	bootstrapWait = 1500 * time.Millisecond
	// bootstrapJoinWait is how long it looks for the nodes that it was told to join. These may be a
	// cluster that this node cannot reach at the moment.
	bootstrapJoinWait = 10 * time.Second
	// bootstrapLeastWait is how long it looks in any case. Unlike the wait of Config.IsUnknown, it
	// does not count the time for which the process is suspended.
	bootstrapLeastWait = 200 * time.Millisecond
	bootstrapPoll      = 50 * time.Millisecond
)

// nodeState is a node's answer to opState.
type nodeState struct {
	kind    byte
	cluster uint64      // identity of its cluster, or 0
	expects uint64      // with stateExpects: how many nodes must create the cluster together
	leaving bool        // the node is about to stop
	size    clusterSize // size of its cluster
}

// serveState answers opState.
func (l *Log) serveState() []byte {
	kind := byte(stateFresh)
	id := l.identity.Get()
	switch {
	case id != 0, l.identity.Invited():
		kind = stateMember
	case l.stores.Rebuilding:
	case l.cfg.Bootstrap:
		kind = stateBootstrap
	case l.cfg.ExpectNodes > 0:
		kind = stateExpects
	}
	answer := binary.BigEndian.AppendUint64([]byte{kind}, id)
	answer = binary.AppendUvarint(answer, uint64(l.cfg.ExpectNodes))
	answer = codec.AppendBool(answer, l.leaving.Load())
	own := l.clusterSize()
	return binary.AppendUvarint(binary.AppendUvarint(answer, own.voters), own.entries)
}

// stateOf asks another node for its state.
func (l *Log) stateOf(ctx context.Context, name string) (nodeState, error) {
	answer, err := l.cfg.Peers.Control(ctx, name, []byte{controlVersion, opState})
	if err != nil {
		return nodeState{}, err
	}
	r := codec.NewReader(answer)
	s := nodeState{kind: r.Byte(), cluster: r.Fixed64(), expects: r.Uint(), leaving: r.Byte() == 1}
	s.size.voters = r.Uint()
	s.size.entries = r.Uint()
	if r.Err() != nil {
		return nodeState{}, errRequest
	}
	return s, nil
}

// bootstrap creates a cluster, unless there is one already. If several nodes are configured to
// create it, the first of them by name does.
func (l *Log) bootstrap(ctx context.Context) {
	var watch clock.Stopwatch
	var looked time.Duration
	t := time.NewTicker(bootstrapPoll)
	defer t.Stop()
	for l.identity.Get() == 0 {
		looked += watch.Tick(2 * bootstrapPoll)
		enough := looked >= bootstrapJoinWait ||
			looked >= bootstrapWait && len(l.unreached()) == 0 ||
			looked >= bootstrapLeastWait && l.isUnknown()
		allAsked, yield := l.queryOthers(ctx)
		if allAsked && !yield && !l.transport.HasNameConflict() && enough && l.mayCreate() {
			l.createCluster(ctx, newIdentity(), []string{l.cfg.Self.Name})
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
	}
}

// mayCreate asks the program whether this node may take part in creating a cluster.
func (l *Log) mayCreate() bool {
	if l.cfg.MayCreate == nil {
		return true
	}
	err := l.cfg.MayCreate()
	l.refusal.Store(&err)
	return err == nil
}

// isUnknown reports whether no other node is configured, and none knows this one.
func (l *Log) isUnknown() bool {
	return l.cfg.IsUnknown != nil && l.cfg.IsUnknown() && len(l.unreached()) == 0
}

// seesNoOther reports whether no other node is live. Only then does a first node hurry: the others
// should be in raft's configuration before it raises the level.
func (l *Log) seesNoOther() bool { return len(l.addresses.Others(l.cfg.Self.Name)) == 0 }

// campaignIfAlone starts an election at once if this node is the only one in raft's configuration.
// raft would first wait for a heartbeat, which nobody can send.
func (l *Log) campaignIfAlone() {
	servers, err := l.servers()
	if err != nil || len(servers) != 1 || string(servers[0].ID) != l.cfg.Self.Name ||
		!l.seesNoOther() {
		return
	}
	l.restartTimers()
}

func newIdentity() uint64 { return rand.Uint64() | 1 }

// createCluster creates a cluster of the given nodes, which include this one.
func (l *Log) createCluster(ctx context.Context, id uint64, names []string) {
	servers, err := l.founders(names, l.transport.LocalAddr())
	if err != nil {
		l.cfg.Logger.Debug("the cluster was not created yet", "error", err)
		return
	}
	if err := l.identity.Enter(id); err != nil {
		return // a cluster has just called this node
	}
	err = l.inFlight.do(func() error {
		defer l.identity.Exit()
		if err := l.identity.ResetVotes(); err != nil {
			return err
		}
		return l.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error()
	})
	if err != nil && ctx.Err() == nil {
		l.cfg.Logger.Error("the cluster was not created", "error", err)
		return
	}
	l.resumeVote()
	l.campaignIfAlone()
	l.cfg.Logger.Info("cluster created", "node", l.cfg.Self.Name, "nodes", names)
}

// founders returns the configuration of a new cluster. A node may have disappeared for a moment
// since it promised its support, so its last known address counts.
func (l *Log) founders(names []string, own raft.ServerAddress) ([]raft.Server, error) {
	servers := make([]raft.Server, len(names))
	for i, name := range names {
		addr := own
		if name != l.cfg.Self.Name {
			last, err := l.address(name)
			if err != nil {
				return nil, err
			}
			addr = raft.ServerAddress(last)
		}
		servers[i] = raft.Server{ID: raft.ServerID(name), Address: addr}
		if i >= l.cfg.Voters {
			servers[i].Suffrage = raft.Nonvoter
		}
	}
	return servers, nil
}

// queryOthers asks the live nodes for their states. yield reports that one of them has a cluster,
// or must create one before this node, or that a cluster has called this node.
func (l *Log) queryOthers(ctx context.Context) (allAsked, yield bool) {
	ctx, cancel := context.WithTimeout(ctx, bootstrapWait)
	defer cancel()
	allAsked = true
	yield = l.identity.Invited()
	for name := range l.addresses.Live() {
		if name == l.cfg.Self.Name {
			continue
		}
		s, err := l.stateOf(ctx, name)
		switch {
		case err != nil:
			allAsked = false
		case s.kind == stateMember, s.kind == stateBootstrap && name < l.cfg.Self.Name:
			yield = true
		}
	}
	return allAsked, yield
}

// With ExpectNodes, several nodes create a cluster together. They do so when that many nodes see
// each other, and none of them has data or knows of a cluster. The first node by name asks the
// others for a promise to create the cluster with it, and with no other node for some time. If all
// of them promise, it creates the cluster with all of them as voters. Otherwise it creates none. So
// a node never helps to create two clusters, and each cluster has its majority among nodes that
// have promised.

const (
	// promiseLifetime is how long a node that has promised refuses other promises. promiseUsable is
	// how long a promise may be used.
	promiseLifetime = 1500 * time.Millisecond
	promiseUsable   = time.Second
)

var errNoPromise = errors.New("it does not promise to start a cluster with this node")

// promiseState is the last promise of this node to create a cluster with another one.
type promiseState struct {
	startedAt time.Time

	mu    sync.Mutex
	with  string
	until time.Time
}

// promise reports whether this node can promise to create a cluster with another one, and records
// the promise.
func (p *promiseState) promise(with string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	// A node may have made another promise just before it restarted.
	if now.Sub(p.startedAt) < promiseLifetime || with != p.with && now.Before(p.until) {
		return false
	}
	p.with = with
	p.until = now.Add(promiseLifetime)
	return true
}

// bootstrapExpected takes part in creating a cluster until there is one.
func (l *Log) bootstrapExpected(ctx context.Context) {
	t := time.NewTicker(bootstrapPoll)
	defer t.Stop()
	differing := make(map[string]bool)
	for l.identity.Get() == 0 {
		names := l.readyFounders(ctx, differing)
		if len(names) > 0 && names[0] == l.cfg.Self.Name && !l.transport.HasNameConflict() {
			if err := l.createClusterWith(ctx, names); err != nil && ctx.Err() == nil {
				l.cfg.Logger.Debug("the cluster was not created yet", "error", err)
			}
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
	}
}

// readyFounders returns the nodes that can create a cluster together, in the order of their names.
// It returns none if there are too few, or if there is a cluster already.
func (l *Log) readyFounders(ctx context.Context, differing map[string]bool) []string {
	var names []string
	live := l.addresses.Live()
	if len(live) < l.cfg.ExpectNodes || l.identity.Invited() {
		return nil
	}
	states := l.statesOfOthers(ctx)
	for _, name := range slices.Sorted(maps.Keys(live)) {
		if name == l.cfg.Self.Name {
			names = append(names, name)
			continue
		}
		s, answers := states[name]
		switch {
		case !answers, s.kind == stateMember, s.kind == stateBootstrap:
			return nil
		case s.kind == stateExpects && s.expects != uint64(l.cfg.ExpectNodes):
			if !differing[name] {
				differing[name] = true
				l.cfg.Logger.Error(setting.Sprintf(l.cfg.Logger, "the nodes have different values of {ExpectNodes}, so no cluster is created: set the same value on all nodes"), //nolint:sloglint // only the name of the setting varies
					"node", name, "its", s.expects, "own", l.cfg.ExpectNodes)
			}
			return nil
		case s.kind == stateExpects:
			names = append(names, name)
		}
	}
	if len(names) < l.cfg.ExpectNodes {
		return nil
	}
	return names[:l.cfg.ExpectNodes]
}

// createClusterWith creates a cluster if all nodes promise.
func (l *Log) createClusterWith(ctx context.Context, names []string) error {
	asked := time.Now()
	alone := len(names) == 1 && l.isUnknown() // then no node can have a promise of an earlier run
	if !l.mayCreate() || !alone && !l.promised.promise(l.cfg.Self.Name) {
		return errNoPromise
	}
	id := newIdentity()
	body := binary.BigEndian.AppendUint64(nil, id)
	body = binary.AppendUvarint(body, uint64(len(names)))
	for _, name := range names {
		body = codec.AppendString(body, name)
	}
	for _, name := range names[1:] {
		ctx, cancel := context.WithTimeout(ctx, stateTimeout)
		_, err := l.cfg.Peers.Control(ctx, name, append([]byte{controlVersion, opPromise}, body...))
		cancel()
		if err != nil {
			return err
		}
	}
	if time.Since(asked) > promiseUsable {
		return errNoPromise
	}
	l.createCluster(ctx, id, names)
	return nil
}

// servePromise answers a node that wants to create a cluster.
func (l *Log) servePromise(from string, body []byte) error {
	r := codec.NewReader(body)
	id, count := r.Fixed64(), r.Uint()
	if r.Err() != nil {
		return errRequest
	}
	live := l.addresses.Live()
	own := false
	for i := range count {
		name := r.String()
		if r.Err() != nil {
			return errRequest
		}
		own = own || name == l.cfg.Self.Name
		if _, seen := live[name]; !seen || i == 0 && name != from {
			return errNoPromise
		}
	}
	if l.stores.Rebuilding || !own || count != uint64(l.cfg.ExpectNodes) || l.identity.Get() != 0 ||
		l.identity.Invited() || l.transport.HasNameConflict() || !l.mayCreate() ||
		!l.promised.promise(from) {
		return errNoPromise
	}
	l.identity.Promise(id)
	return nil
}
