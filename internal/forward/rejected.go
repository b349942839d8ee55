package forward

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/record"
)

// Rejections has the refused messages of which their senders may not have heard yet. A node that has
// refused messages of another node, because the shared store failed, accepts nothing more from it
// until it has heard of that, and ends the connections of the publishers. If the node accepted a
// later message of such a publisher, subscribers would get it before the refused one. Or, if the
// node was lost, the sender would send the refused message to the heir, who would take it for one
// that the session has had, because it has a later one; see Session.isBelowWatermark.
type Rejections struct {
	mu   sync.Mutex
	last map[string]BatchID // the last batch of each node with a refused message
}

func (r *Rejections) Add(node string, id BatchID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil {
		r.last = make(map[string]BatchID)
	}
	r.last[node] = id
}

// pending returns the last batch of a node with a refused message. After AwaitRejectionsKnown, there is none.
func (r *Rejections) pending(node string) (id BatchID, some bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id, some = r.last[node]
	return id, some
}

// confirm removes a batch, unless messages of a later one were refused meanwhile.
func (r *Rejections) confirm(node string, id BatchID) {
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

// AwaitRejectionsKnown returns when a node has heard of all refusals, or one of the two nodes was removed
// from the cluster. It returns ErrClosed if this node leaves the cluster before that.
func (n *Forwarder) AwaitRejectionsKnown(node string) error {
	r := &n.rejections
	for {
		id, some := r.pending(node)
		if !some || !n.IsUp() {
			return nil
		}
		if !n.State().IsCurrent(node, id.Index) || n.askRejected(node, id) == nil {
			r.confirm(node, id)
			continue
		}
		select {
		case <-time.After(rejectedRetryInterval):
		case <-n.StoppedReceiving():
			return errs.ErrClosed
		}
	}
}

func (n *Forwarder) askRejected(node string, id BatchID) error {
	ctx, cancel := context.WithTimeout(n.Context(), rejectedTimeout)
	defer cancel()
	_, err := n.Replicator().Call(ctx, node, codec.AppendUint(membership.NewRequest(membership.CallAwaitRejected), id.Number))
	return err
}

// ServeAwaitRejected answers CallAwaitRejected, when this node has handled the results of its batches to another
// node up to a number.
func (n *Forwarder) ServeAwaitRejected(ctx context.Context, node string,
	r *codec.Reader,
) ([]byte, error) {
	number := r.Uint()
	if r.Err() != nil {
		return nil, r.Err()
	}
	p := n.Peer(node)
	return record.New(), p.await(ctx, func() bool { return p.sent.Through() >= number })
}

// failSequences breaks the series of all messages in a batch that another node has refused.
func (n *Forwarder) failSequences(batch []byte) {
	_, rd, err := OpenBatch(batch)
	for err == nil && rd.More() {
		var f engine.Forwarded
		f.Read(rd, 0)
		n.FailedSequences().Add(f.Sequence)
	}
}
