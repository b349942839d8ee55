package forward

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Rejections has the refused messages of which their senders may not have heard yet. A node that
// has refused messages of another node, because the shared store failed, accepts nothing more from
// it until it has heard of that, and ends the connections of the publishers. If the node accepted a
// later message of such a publisher, subscribers would get it before the refused one. Or, if the
// node failed, the sender would send the refused message to the successor, who would take it for
// one that the session has received, because it has a later one; see
// reroute.Seen.IsBelowWatermark.
//
// Sessions on a shard that still refuses accept nothing anyway. If only they have refused, the node
// does not wait, so that a failed shard does not slow down the messages for the others.
type Rejections struct {
	mu   sync.Mutex
	last map[string]rejection // by node
}

// rejection is the last batch of a node with a refused message.
type rejection struct {
	id BatchID
	// causes are the lanes whose sessions have refused messages of this batch and earlier ones. It
	// is nil if other sessions have refused too.
	causes []*kv.Writer
}

// Add records that a message in a batch from a node was refused. For causes, see rejection.
func (r *Rejections) Add(node string, id BatchID, causes []*kv.Writer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil {
		r.last = make(map[string]rejection)
	}
	if before, some := r.last[node]; some {
		if before.id.Index == id.Index { // batches are answered in any order
			id.Number = max(id.Number, before.id.Number)
		}
		if !isAmong(before.causes, causes) {
			causes = nil
		}
	}
	r.last[node] = rejection{id, causes}
}

// isAmong reports whether there are causes, and lanes has all of them.
func isAmong(causes, lanes []*kv.Writer) bool {
	return len(causes) > 0 &&
		!slices.ContainsFunc(causes, func(c *kv.Writer) bool { return !slices.Contains(lanes, c) })
}

// pending returns the last batch of a node with a refused message, unless the causes are among the
// lanes that still refuse. After AwaitRejectionsKnown, there is none.
func (r *Rejections) pending(node string, refusing []*kv.Writer) (id BatchID, some bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, some := r.last[node]
	return last.id, some && !isAmong(last.causes, refusing)
}

// confirm removes a batch, unless messages of a later one were refused meanwhile.
func (r *Rejections) confirm(node string, id BatchID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last[node].id == id {
		delete(r.last, node)
	}
}

const (
	rejectedTimeout       = time.Second // for one request
	rejectedRetryInterval = 20 * time.Millisecond
)

// AwaitRejectionsKnown returns when a node has heard of all refusals, or one of the two nodes was
// evicted. It returns ErrClosed if this node leaves the cluster before that. refusing are the lanes
// that will refuse the next batch.
func (f *Forwarder) AwaitRejectionsKnown(node string, refusing []*kv.Writer) error {
	r := &f.rejections
	for {
		id, some := r.pending(node, refusing)
		if !some || !f.IsUp() {
			return nil
		}
		if !f.State().IsCurrent(node, id.Index) || f.askRejected(node, id) == nil {
			r.confirm(node, id)
			continue
		}
		select {
		case <-time.After(rejectedRetryInterval):
		case <-f.StoppedReceiving():
			return errs.ErrClosed
		}
	}
}

func (f *Forwarder) askRejected(node string, id BatchID) error {
	ctx, cancel := context.WithTimeout(f.Context(), rejectedTimeout)
	defer cancel()
	_, err := f.Replicator().Call(ctx, node,
		codec.AppendUint(membership.NewRequest(membership.CallAwaitRejected), id.Number))
	return err
}

// ServeAwaitRejected answers CallAwaitRejected, when this node has handled the results of its
// batches to another node up to a number. It does not wait for earlier redeliveries, which no
// session refuses: they may wait for a failed shard for any time.
func (f *Forwarder) ServeAwaitRejected(ctx context.Context, node string,
	r *codec.Reader,
) ([]byte, error) {
	number := r.Uint()
	if r.Err() != nil {
		return nil, r.Err()
	}
	q := f.Peer(node)
	isAwaited := func(open uint64) bool {
		_, isRedelivery := q.redeliveries[open]
		return open == number || open < number && !isRedelivery
	}
	return record.New(), q.await(ctx, func() bool {
		return q.sent.Last() >= number && !slices.ContainsFunc(q.sent.Open(), isAwaited)
	})
}

// failSequences fails the publish sequences of all messages in a batch that another node has
// refused.
func (f *Forwarder) failSequences(batch []byte) {
	_, rd, err := OpenBatch(batch)
	for err == nil && rd.More() {
		var fwd engine.Forwarded
		fwd.Read(rd, 0)
		f.FailedSequences().Add(fwd.Sequence)
	}
}
