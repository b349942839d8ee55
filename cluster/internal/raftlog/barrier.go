package raftlog

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"github.com/shoalmq/shoal/cluster/internal/transport"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	// reachedTimeout is the time limit for one request to a node. After it, the leader is asked
	// too.
	reachedTimeout = 300 * time.Millisecond
	reachedPause   = 20 * time.Millisecond
)

// barriers combines concurrent calls of Barrier. While a round is in progress, all new callers wait
// for the next one.
type barriers struct {
	wake chan struct{} // capacity 1

	mu   sync.Mutex
	next chan struct{} // closed when the next round is over
}

// Barrier implements Replicator.Barrier.
func (l *Log) Barrier(ctx context.Context) error {
	l.barriers.mu.Lock()
	if l.barriers.next == nil {
		l.barriers.next = make(chan struct{})
		syncx.Notify(l.barriers.wake)
	}
	over := l.barriers.next
	l.barriers.mu.Unlock()
	select {
	case <-over:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-l.ctx.Done():
		return errClosed
	}
}

// runBarriers runs the rounds.
func (l *Log) runBarriers(ctx context.Context) {
	for syncx.Await(ctx, l.barriers.wake) == nil {
		l.barriers.mu.Lock()
		over := l.barriers.next
		l.barriers.next = nil
		l.barriers.mu.Unlock()
		if over == nil {
			continue
		}
		l.round(ctx)
		if ctx.Err() != nil {
			return // without closing over, which would mean success
		}
		close(over)
	}
}

// round waits until every other node that is up has applied everything that this node has applied
// at the start. Witnesses serve no clients, and do not count.
func (l *Log) round(ctx context.Context) {
	index := l.fsm.watch.applied.Load()
	members := l.fsm.members()
	var wg sync.WaitGroup
	for _, m := range members {
		if m.node.Name != l.cfg.Self.Name && !transport.IsWitness(m.node) {
			wg.Go(func() { l.awaitNode(ctx, m, index) })
		}
	}
	wg.Wait()
}

// awaitNode waits until a node has applied index, or is not up any more.
func (l *Log) awaitNode(ctx context.Context, m member, index uint64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		defer cancel()
		l.awaitDown(ctx, m)
	})
	ask := append([]byte{controlVersion, opReached}, binary.AppendUvarint(nil, index)...)
	for ctx.Err() == nil {
		if l.confirmsIndex(ctx, m, ask) || l.leaderKnows(ctx, m, index) {
			return
		}
		syncx.Sleep(ctx, reachedPause)
	}
}

func (l *Log) confirmsIndex(ctx context.Context, m member, ask []byte) bool {
	ctx, cancel := context.WithTimeout(ctx, reachedTimeout)
	defer cancel()
	_, err := l.cfg.Peers.Control(ctx, m.node.Name, ask)
	return err == nil
}

// leaderKnows asks the leader which index a node has applied. The node tells it to the leader with
// every renewal of its lease. This helps if only the link between that node and this one is
// interrupted.
func (l *Log) leaderKnows(ctx context.Context, m member, index uint64) bool {
	answer, err := l.toLeader(ctx, reachedTimeout, opApplied,
		appendIncarnation(nil, m.node.Name, m.node.Incarnation))
	if err != nil {
		return false
	}
	r := codec.NewReader(answer)
	applied := r.Uint()
	return r.Err() == nil && applied >= index
}

func (l *Log) awaitDown(ctx context.Context, m member) {
	for {
		now, isUp, _, changed := l.fsm.member(m.node.Name)
		if !isUp || now.node.Incarnation != m.node.Incarnation {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
