package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
)

// Before a session moves, the nodes that it leaves and reaches wait for the messages that are on
// their way to them. They do not wait until they have accepted these messages: one of them may be
// for a shared group whose only member is in the session that moves. It is accepted only after the
// move.

// arrivals has, for each other node, the last batches that have reached the sessions here.
type arrivals struct {
	mu   sync.Mutex
	from map[string]arrived
	more broadcast // a batch has arrived
}

// arrived says that the batches with the numbers from first to that of last have arrived. The batch
// before first has not: its sender got it back.
type arrived struct {
	first uint64
	last  batchID
}

func (a *arrivals) add(node string, id batchID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.from == nil {
		a.from = make(map[string]arrived)
	}
	now := arrived{first: id.number, last: id}
	if before := a.from[node]; before.last.number+1 == id.number {
		now.first = before.first
	}
	a.from[node] = now
	a.more.wakeAll()
}

// of returns what has arrived from a node, and a channel that is closed when more has.
func (a *arrivals) of(node string) (arrived, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.from[node], a.more.next()
}

// flushPeers waits until the sessions of this node have all messages that other nodes have routed to
// it. While a member of the cluster does not answer, the session cannot move, because messages from
// that node would arrive too late.
func (n *forwarder) flushPeers(ctx context.Context) error {
	nodes := n.otherMembers()
	done := make(chan error, len(nodes))
	for _, node := range nodes {
		go func() { done <- n.flushFrom(ctx, node) }()
	}
	err := n.routing.wait(ctx)
	for range nodes {
		err = errors.Join(err, <-done)
	}
	if err != nil {
		return err
	}
	return n.routing.wait(ctx) // messages of a node that was lost meanwhile may just be arriving
}

func (n *forwarder) flushFrom(ctx context.Context, node string) error {
	for {
		last, err := n.askFlush(ctx, node)
		arrived := false
		if err == nil {
			arrived, err = n.awaitArrival(ctx, node, last)
		}
		if arrived || !n.isMember(node) {
			return nil
		}
		select {
		case <-time.After(callRetryInterval):
		case <-n.stoppedReceiving():
			return ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("wait for what node %s has sent: %w", node,
				errors.Join(ctx.Err(), err))
		}
	}
}

// askFlush asks another node to send everything that it has routed to this one. The result is that
// of flushTo.
func (n *forwarder) askFlush(ctx context.Context, node string) (last batchID, err error) {
	b, err := n.callWhile(ctx, node, codec.AppendUint(newRequest(callFlush), n.state.Step()),
		func() bool { return n.isMember(node) })
	if err != nil {
		return last, err
	}
	r, err := record.Open(b)
	if err != nil {
		return last, err
	}
	last = batchID{r.Uint(), r.Uint()}
	return last, r.Err()
}

// awaitArrival returns true when a batch from another node has arrived, and all earlier ones. It
// returns false if they may have gone back to their sender, which then sends them again.
func (n *forwarder) awaitArrival(ctx context.Context, node string, id batchID) (bool, error) {
	// A node that has restarted counts its batches anew, and those of its last run may be lost.
	if err := n.failover.awaitIndex(ctx, id.index); err != nil || id.number == 0 {
		return err == nil, err
	}
	isCurrent := func(id batchID) bool {
		return n.state.IsCurrent(node, id.index) && n.state.IsCurrent(n.name(), id.index)
	}
	for isCurrent(id) {
		a, more := n.arrivals.of(node)
		if a.last.number >= id.number && isCurrent(a.last) {
			return a.first <= id.number, nil
		}
		select {
		case <-more:
		case <-time.After(callRetryInterval): // a node may have been lost
		case <-n.stoppedReceiving():
			return false, ErrClosed
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	return false, nil
}

// serveFlush answers callFlush.
func (n *forwarder) serveFlush(ctx context.Context, node string,
	r *codec.Reader,
) ([]byte, error) {
	step := r.Uint()
	if r.Err() != nil {
		return nil, r.Err()
	}
	last, err := n.flushTo(ctx, node, step)
	return codec.AppendUint(codec.AppendUint(record.New(), last.index), last.number), err
}

// flushTo sends everything that this node has routed to another one. It returns the last batch, or
// the number 0 if the other node has answered all of them. step is the last one that the other node
// has applied. If that node has restarted, this node must have applied it too: only then does it
// know that messages which were on their way to the other node must be sent again.
func (n *forwarder) flushTo(ctx context.Context, node string, step uint64) (batchID, error) {
	if err := n.failover.awaitIndex(ctx, step); err != nil {
		return batchID{}, err
	}
	if err := n.routing.wait(ctx); err != nil {
		return batchID{}, err
	}
	taken := n.appliedIndex()
	if !n.hasJoined(taken) {
		return batchID{}, errNotJoined // the answer must name a step of this run
	}
	last, err := n.peer(node).sendAll(ctx)
	return batchID{taken, last}, err
}
