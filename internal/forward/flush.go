package forward

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/syncx"
)

// Before a session moves, the nodes that it leaves and reaches wait for the messages that are on
// their way to them. They do not wait until they have accepted these messages: one of them may be
// for a shared group whose only member is in the session that moves. It is accepted only after the
// move.

// Arrivals has, for each other node, the last batches that have reached the sessions here.
type Arrivals struct {
	mu   sync.Mutex
	from map[string]arrived
	more syncx.Broadcast // a batch has arrived
}

// arrived says that the batches with the numbers from first to that of last have arrived. The batch
// before first has not: its sender got it back.
type arrived struct {
	first uint64
	last  BatchID
}

func (a *Arrivals) Add(node string, id BatchID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.from == nil {
		a.from = make(map[string]arrived)
	}
	now := arrived{first: id.Number, last: id}
	if before := a.from[node]; before.last.Number+1 == id.Number {
		now.first = before.first
	}
	a.from[node] = now
	a.more.WakeAll()
}

// of returns what has arrived from a node, and a channel that is closed when more has.
func (a *Arrivals) of(node string) (arrived, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.from[node], a.more.Next()
}

// FlushPeers waits until the sessions of this node have all messages that other nodes have routed to
// it. While a member of the cluster does not answer, the session cannot move, because messages from
// that node would arrive too late.
func (n *Forwarder) FlushPeers(ctx context.Context) error {
	nodes := n.OtherMembers()
	done := make(chan error, len(nodes))
	for _, node := range nodes {
		go func() { done <- n.flushFrom(ctx, node) }()
	}
	err := n.Routing().Wait(ctx)
	for range nodes {
		err = errors.Join(err, <-done)
	}
	if err != nil {
		return err
	}
	return n.Routing().Wait(ctx) // messages of a node that was lost meanwhile may just be arriving
}

func (n *Forwarder) flushFrom(ctx context.Context, node string) error {
	for {
		last, err := n.askFlush(ctx, node)
		arrived := false
		if err == nil {
			arrived, err = n.awaitArrival(ctx, node, last)
		}
		if arrived || !n.IsMember(node) {
			return nil
		}
		select {
		case <-time.After(membership.CallRetryInterval):
		case <-n.StoppedReceiving():
			return errs.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("wait for what node %s has sent: %w", node,
				errors.Join(ctx.Err(), err))
		}
	}
}

// askFlush asks another node to send everything that it has routed to this one. The result is that
// of flushTo.
func (n *Forwarder) askFlush(ctx context.Context, node string) (last BatchID, err error) {
	b, err := n.CallWhile(ctx, node, codec.AppendUint(membership.NewRequest(membership.CallFlush), n.State().MembershipIndex()),
		func() bool { return n.IsMember(node) })
	if err != nil {
		return last, err
	}
	r, err := record.Open(b)
	if err != nil {
		return last, err
	}
	last = BatchID{r.Uint(), r.Uint()}
	return last, r.Err()
}

// awaitArrival returns true when a batch from another node has arrived, and all earlier ones. It
// returns false if they may have gone back to their sender, which then sends them again.
func (n *Forwarder) awaitArrival(ctx context.Context, node string, id BatchID) (bool, error) {
	// A node that has restarted counts its batches anew, and those of its last run may be lost.
	if err := n.failover.AwaitIndex(ctx, id.Index); err != nil || id.Number == 0 {
		return err == nil, err
	}
	isCurrent := func(id BatchID) bool {
		return n.State().IsCurrent(node, id.Index) && n.State().IsCurrent(n.Name(), id.Index)
	}
	for isCurrent(id) {
		a, more := n.arrivals.of(node)
		if a.last.Number >= id.Number && isCurrent(a.last) {
			return a.first <= id.Number, nil
		}
		select {
		case <-more:
		case <-time.After(membership.CallRetryInterval): // a node may have been lost
		case <-n.StoppedReceiving():
			return false, errs.ErrClosed
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	return false, nil
}

// ServeFlush answers CallFlush.
func (n *Forwarder) ServeFlush(ctx context.Context, node string,
	r *codec.Reader,
) ([]byte, error) {
	step := r.Uint()
	if r.Err() != nil {
		return nil, r.Err()
	}
	last, err := n.flushTo(ctx, node, step)
	return codec.AppendUint(codec.AppendUint(record.New(), last.Index), last.Number), err
}

// flushTo sends everything that this node has routed to another one. It returns the last batch, or
// the number 0 if the other node has answered all of them. step is the last one that the other node
// has applied. If that node has restarted, this node must have applied it too: only then does it
// know that messages which were on their way to the other node must be sent again.
func (n *Forwarder) flushTo(ctx context.Context, node string, step uint64) (BatchID, error) {
	if err := n.failover.AwaitIndex(ctx, step); err != nil {
		return BatchID{}, err
	}
	if err := n.Routing().Wait(ctx); err != nil {
		return BatchID{}, err
	}
	taken := n.AppliedIndex()
	if !n.HasJoined(taken) {
		return BatchID{}, membership.ErrNotJoined // the answer must name a step of this run
	}
	last, err := n.Peer(node).sendAll(ctx)
	return BatchID{taken, last}, err
}
