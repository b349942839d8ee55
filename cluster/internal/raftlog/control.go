package raftlog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/internal/base/codec"
)

// controlVersion is the first byte of every request between the nodes' raftlogs.
const controlVersion = 1

// These are the requests. They are the second byte.
const (
	// An entry, to the leader. The answer is empty and means that the entry is committed.
	opPropose = iota + 1
	opNodeUp  // applied index and node, to the leader
	opLeave   // name, incarnation and, if the node leaves permanently, a 1, to the leader
	// Name, incarnation, applied index, and a reading of the node's clock, to the leader. The
	// answer is the duration of the lease in nanoseconds, and a reading of the leader's clock.
	opRenew
	opReached // an index; the answer is empty, and comes when the node has applied that index
	// Name and incarnation, to the leader. The answer is the last applied index of that node that
	// the leader knows.
	opApplied
	// Empty. The answer is the state of the node; see nodeState.
	opState
	// Identity and nodes of a cluster that the caller is about to create. The answer is empty.
	opPromise
	opUnsupportedLevel // a level: the cluster has this level, which the receiver does not support
	// A name, to the leader: the node must be removed. The answer is empty, or a byte if the node
	// is running.
	opRemove
	opTime // empty; the answer is a reading of the node's clock
	// Empty. The answer is the node's description of itself, and the address with which others join
	// it by gossip.
	opDescribe
)

// These are the kinds of state in answers to opState.
const (
	stateFresh = iota
	stateMember
	stateBootstrap
	stateExpects
)

var (
	errRequest   = errors.New("malformed request")
	errNotLeader = errors.New("not the leader")
	errNoLeader  = errors.New("there is no leader")
	errNotReady  = errors.New("the leader is not ready yet")
)

// enqueueTimeout limits how long the leader waits until raft accepts an entry.
const enqueueTimeout = time.Second

// Control answers a request from the Log of another node.
func (l *Log) Control(ctx context.Context, from string, req []byte) ([]byte, error) {
	if len(req) < 2 || req[0] != controlVersion {
		return nil, errRequest
	}
	body := req[2:]
	switch req[1] {
	case opPropose:
		return nil, l.applyHere(body)
	case opNodeUp:
		return nil, l.serveNodeUp(ctx, body)
	case opLeave:
		return nil, l.serveLeave(ctx, body)
	case opRenew:
		return l.serveRenew(ctx, body)
	case opReached:
		read := codec.NewReader(body)
		index := read.Uint()
		if read.Err() != nil {
			return nil, errRequest
		}
		return nil, l.fsm.watch.wait(ctx, index)
	case opApplied:
		return l.serveApplied(body)
	case opState:
		return l.serveState(), nil
	case opPromise:
		return nil, l.servePromise(from, body)
	case opUnsupportedLevel:
		return nil, l.serveUnsupportedLevel(body)
	case opRemove:
		return l.serveRemove(body)
	case opTime:
		return l.serveTime()
	case opDescribe:
		return codec.AppendString(format.AppendNode(nil, l.Self()), l.cfg.Join), nil
	}
	return nil, fmt.Errorf("%w: kind %d from node %s", errRequest, req[1], from)
}

// toLeader sends a request to the leader, which may be this node.
func (l *Log) toLeader(ctx context.Context, timeout time.Duration, op byte,
	body []byte,
) ([]byte, error) {
	_, id := l.raft.LeaderWithID()
	req := make([]byte, 0, len(body)+2)
	req = append(append(req, controlVersion, op), body...)
	switch {
	case id == "":
		return nil, errNoLeader
	case string(id) == l.cfg.Self.Name:
		return l.Control(ctx, l.cfg.Self.Name, req)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return l.cfg.Peers.Control(ctx, string(id), req)
}

// submit sends an entry to the leader, and returns when it is committed. The time limit grows with
// the entry: over a slow network, a large one would otherwise never arrive.
func (l *Log) submit(ctx context.Context, entry []byte) error {
	timeout := proposeTimeout * time.Duration(1+len(entry)/batchBytes)
	_, err := l.toLeader(ctx, timeout, opPropose, entry)
	return err
}

// applyHere gives an entry to raft on this node, which must be the leader, and waits until it is
// applied.
func (l *Log) applyHere(entry []byte) error {
	if l.raft.State() != raft.Leader {
		return errNotLeader
	}
	if r := l.term.Load(); r != nil && r.handingOver.Load() {
		return errHandingOver
	}
	return l.inFlight.do(func() error { return l.raft.Apply(entry, enqueueTimeout).Error() })
}

func appendIncarnation(b []byte, name string, incarnation uint64) []byte {
	return binary.AppendUvarint(codec.AppendString(b, name), incarnation)
}

func readIncarnation(b []byte) (name string, incarnation uint64, rest []byte, err error) {
	r := codec.NewReader(b)
	name, incarnation = r.String(), r.Uint()
	if r.Err() != nil {
		return "", 0, nil, errRequest
	}
	return name, incarnation, r.Rest(), nil
}

// Self returns the current description of this node.
func (l *Log) Self() shoal.Node {
	self := l.cfg.Self
	self.Incarnation = l.ownIncarnation.Load()
	return self
}

// Describe asks another node for its description, and for its Config.Join. ask sends a request to
// the Control of that node's Log.
func Describe(ctx context.Context, ask func(ctx context.Context, request []byte) ([]byte, error),
) (n shoal.Node, join string, err error) {
	answer, err := ask(ctx, []byte{controlVersion, opDescribe})
	if err != nil {
		return shoal.Node{}, "", err
	}
	r := codec.NewReader(answer)
	n, join = format.ReadNode(r), r.String()
	if err := r.Err(); err != nil {
		return shoal.Node{}, "", fmt.Errorf("the node's description: %w", err)
	}
	return n, join, nil
}
