package engine

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
)

// rejections has the refused messages of which their senders may not have heard yet. A node that has
// refused messages of another node, because the shared store failed, accepts nothing more from it
// until it has heard of that, and ends the connections of the publishers. If the node accepted a
// later message of such a publisher, subscribers would get it before the refused one. Or, if the
// node was lost, the sender would send the refused message to the heir, who would take it for one
// that the session has had, because it has a later one; see session.isBelowWatermark.
type rejections struct {
	mu   sync.Mutex
	last map[string]batchID // the last batch of each node with a refused message
}

func (r *rejections) add(node string, id batchID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil {
		r.last = make(map[string]batchID)
	}
	r.last[node] = id
}

// pending returns the last batch of a node with a refused message. After awaitRejectionsKnown, there is none.
func (r *rejections) pending(node string) (id batchID, some bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id, some = r.last[node]
	return id, some
}

// confirm removes a batch, unless messages of a later one were refused meanwhile.
func (r *rejections) confirm(node string, id batchID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last[node] == id {
		delete(r.last, node)
	}
}

const (
	rejectedTimeout       = time.Second // for one request
	rejectedRetryInterval = 20 * time.Millisecond
)

// awaitRejectionsKnown returns when a node has heard of all refusals, or one of the two nodes was removed
// from the cluster. It returns ErrClosed if this node leaves the cluster before that.
func (n *forwarder) awaitRejectionsKnown(node string) error {
	r := &n.rejections
	for {
		id, some := r.pending(node)
		if !some || !n.isUp() {
			return nil
		}
		if !n.state.IsCurrent(node, id.index) || n.askRejected(node, id) == nil {
			r.confirm(node, id)
			continue
		}
		select {
		case <-time.After(rejectedRetryInterval):
		case <-n.stoppedReceiving():
			return ErrClosed
		}
	}
}

func (n *forwarder) askRejected(node string, id batchID) error {
	ctx, cancel := context.WithTimeout(n.context, rejectedTimeout)
	defer cancel()
	_, err := n.replicator.Call(ctx, node, codec.AppendUint(newRequest(callAwaitRejected), id.number))
	return err
}

// serveAwaitRejected answers callAwaitRejected, when this node has handled the results of its batches to another
// node up to a number.
func (n *forwarder) serveAwaitRejected(ctx context.Context, node string,
	r *codec.Reader,
) ([]byte, error) {
	number := r.Uint()
	if r.Err() != nil {
		return nil, r.Err()
	}
	p := n.peer(node)
	return record.New(), p.await(ctx, func() bool { return p.sent.Through() >= number })
}

// failSequences breaks the series of all messages in a batch that another node has refused.
func (n *forwarder) failSequences(batch []byte) {
	_, rd, err := openBatch(batch)
	for err == nil && rd.More() {
		var f forwarded
		f.read(rd, 0)
		n.failedSequences.Add(f.sequence)
	}
}
