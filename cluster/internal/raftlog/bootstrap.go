package raftlog

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/cluster/internal/nodecodec"
)

const (
	// bootstrapWait is how long the first node of a cluster looks for members of an existing one.
	// The nodes of an existing cluster contact nodes that they have lost every half second.
	bootstrapWait = 1500 * time.Millisecond
	// bootstrapPatience is how long it looks for the nodes that it was told to join. These may be a
	// cluster that this node cannot reach at the moment.
	bootstrapPatience = 10 * time.Second
	bootstrapPoll     = 50 * time.Millisecond
)

// state is a node's answer to opState.
type state struct {
	kind    byte
	cluster uint64 // identity of its cluster, or 0
	expects uint64 // with stateExpects: how many nodes must begin the cluster together
	leaving bool   // the node is about to stop
	size    size   // size of its cluster; zero if an earlier version answers
}

// serveState answers opState.
func (l *Log) serveState() []byte {
	kind := byte(stateFresh)
	id := l.identity.get()
	switch {
	case id != 0, l.identity.invited():
		kind = stateMember
	case l.stores.rebuilding:
	case l.cfg.Bootstrap:
		kind = stateBootstrap
	case l.cfg.ExpectNodes > 0:
		kind = stateExpects
	}
	answer := binary.BigEndian.AppendUint64([]byte{kind}, id)
	answer = binary.AppendUvarint(answer, uint64(l.cfg.ExpectNodes))
	leaving := byte(0)
	if l.leaving.Load() {
		leaving = 1
	}
	own := l.size()
	return binary.AppendUvarint(binary.AppendUvarint(append(answer, leaving), own.voters),
		own.entries)
}

// stateOf asks another node for its state.
func (l *Log) stateOf(ctx context.Context, name string) (state, error) {
	answer, err := l.cfg.Peers.Control(ctx, name, []byte{controlVersion, opState})
	if err != nil {
		return state{}, err
	}
	if len(answer) < 9 {
		return state{}, errRequest
	}
	expects, rest, err := nodecodec.Uvarint(answer[9:])
	if err != nil {
		return state{}, errRequest
	}
	s := state{kind: answer[0], cluster: binary.BigEndian.Uint64(answer[1:]), expects: expects}
	if len(rest) == 0 {
		return s, nil
	}
	s.leaving = rest[0] == 1
	if s.size.voters, rest, err = nodecodec.Uvarint(rest[1:]); err != nil {
		return state{}, errRequest
	}
	if s.size.entries, _, err = nodecodec.Uvarint(rest); err != nil {
		return state{}, errRequest
	}
	return s, nil
}

// bootstrap begins a cluster, unless there is one already. If several nodes are configured to begin
// it, the first of them by name does.
func (l *Log) bootstrap(ctx context.Context) {
	var watch stopwatch
	var looked time.Duration
	t := time.NewTicker(bootstrapPoll)
	defer t.Stop()
	for l.identity.get() == 0 {
		looked += watch.tick(2 * bootstrapPoll)
		enough := looked >= bootstrapPatience || looked >= bootstrapWait && len(l.unfound()) == 0
		allAsked, yield := l.lookAround(ctx)
		if allAsked && !yield && !l.layer.rivalled.Load() && enough {
			l.begin(ctx, newIdentity(), []string{l.cfg.Self.Name})
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
	}
}

func newIdentity() uint64 { return rand.Uint64() | 1 }

// begin begins a cluster of the given nodes, which include this one.
func (l *Log) begin(ctx context.Context, id uint64, names []string) {
	servers, err := l.founders(names, l.transport.LocalAddr())
	if err != nil {
		l.cfg.Logger.Debug("the cluster was not created yet", "error", err)
		return
	}
	if err := l.identity.enter(id); err != nil {
		return // a cluster has just called this node
	}
	err = l.gate.do(func() error {
		defer l.identity.exit()
		if err := l.identity.forgetVotes(); err != nil {
			return err
		}
		return l.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error()
	})
	if err != nil && ctx.Err() == nil {
		l.cfg.Logger.Error("the cluster was not created", "error", err)
		return
	}
	l.resumeVote()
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

// lookAround asks the live nodes for their states. yield reports that one of them has a cluster, or
// must begin one before this node, or that a cluster has called this node.
func (l *Log) lookAround(ctx context.Context) (allAsked, yield bool) {
	ctx, cancel := context.WithTimeout(ctx, bootstrapWait)
	defer cancel()
	allAsked, yield = true, l.identity.invited()
	for name := range l.book.live() {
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
