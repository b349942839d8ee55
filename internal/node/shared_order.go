package node

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/series"
)

// How nodes that share a store use package series. A session that moves must not get a message at
// its next home that follows one which its last home has refused. So the last home tells all nodes
// its broken series when it offers the session, and breaks no further series for that session.

// learnFailedSequences returns when this node knows the series that the last home of an inherited session
// had broken before it was lost. The messages that were on their way to that home tell of them.
func (n *clusterNode) learnFailedSequences(ctx context.Context, s *engine.Session) error {
	if s.FailoverIndex() == 0 || n.SharedWriter() == nil {
		return nil
	}
	return n.Forwarder.FlushPeers(ctx) // the adoption has waited for this node's own messages
}

// announceFailedSequences returns when all nodes know the series that are broken here.
func (n *clusterNode) announceFailedSequences(ctx context.Context) error {
	return n.FailedSequences().Tell(ctx, func(ids []series.ID) (err error) {
		req := membership.NewRequest(membership.CallFailedSequences)
		for _, id := range ids {
			req = codec.AppendUint(codec.AppendUint(req, id.Origin), id.Number)
		}
		nodes := n.OtherMembers()
		done := make(chan error, len(nodes))
		for _, node := range nodes {
			go func() {
				_, err := n.CallWhile(ctx, node, req, func() bool { return n.IsMember(node) })
				done <- err
			}()
		}
		for range nodes {
			err = errors.Join(err, <-done)
		}
		return err
	})
}

// serveFailedSequences answers CallFailedSequences.
func (n *clusterNode) serveFailedSequences(r *codec.Reader) ([]byte, error) {
	for r.More() {
		n.FailedSequences().Add(series.ID{Origin: r.Uint(), Number: r.Uint()})
	}
	return record.New(), r.Err()
}

// storeView is what a node can do with the shared store at the moment at which a batch arrives from
// another node. Messages of the batch that could not be stored then are refused, even if the store
// recovers meanwhile: a message must not be accepted behind one that was refused, because the
// publisher sends the refused one again.
type storeView struct {
	refuses    bool             // see health.refuses
	unreadable *unreadableIndex // sessions that cannot be read; nil if there are none
}

// viewStore returns the view for a batch that a node sent in a step of the replicated log. If the
// store works again, viewStore waits until the node has heard of all refusals. It returns
// ErrClosed if this node leaves the cluster before that.
func (h sharedPlacement) viewStore(node string, step uint64) (v storeView, err error) {
	n := h.n
	if v.refuses = h.log.Refuses(); !v.refuses {
		err = n.Forwarder.AwaitRejectionsKnown(node)
	}
	// Sessions that have been read meanwhile may not exist yet.
	for err == nil && step > n.failovers.done.Load() {
		if v.unreadable = n.failovers.unreadable.Load(); v.unreadable != nil {
			break
		}
		err = n.failovers.awaitReadableIndex(n.Context(), step)
	}
	return v, err
}
