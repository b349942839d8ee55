package node

import (
	"context"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// This file keeps the order of publish sequences (session/sequence.go) for nodes that share a
// store. A session that moves must not get a message at its next owner that follows one which its
// previous owner has refused. So the previous owner tells all nodes its failed sequences when it
// offers the session, and fails no further sequence for that session.

// learnFailedSequences returns when this node knows the sequences that had failed at the previous
// owner of a restored session before its eviction. The messages that were in flight to that owner
// tell of them.
func (n *clusterNode) learnFailedSequences(ctx context.Context, s *engine.Session) error {
	if s.Place().FailoverIndex() == 0 || n.SharedWriter() == nil {
		return nil
	}
	return n.Forwarder.FlushPeers(ctx) // the failover has waited for this node's own messages
}

// announceFailedSequences returns when all nodes know the sequences that have failed here.
func (n *clusterNode) announceFailedSequences(ctx context.Context) error {
	return n.FailedSequences().Tell(ctx, func(ids []core.SequenceID) error {
		req := membership.NewRequest(membership.CallFailedSequences)
		for _, id := range ids {
			req = codec.AppendUint(codec.AppendUint(req, id.Origin), id.Number)
		}
		return onEach(n.OtherMembers(), func(node string) error {
			_, err := n.CallWhile(ctx, node, req, func() bool { return n.IsMember(node) })
			return err
		})
	})
}

// serveFailedSequences answers CallFailedSequences.
func (n *clusterNode) serveFailedSequences(r *codec.Reader) ([]byte, error) {
	for r.More() {
		n.FailedSequences().Add(core.SequenceID{Origin: r.Uint(), Number: r.Uint()})
	}
	return record.New(), r.Err()
}

// storeView is what a node can do with the shared store when a batch arrives from
// another node. Messages of the batch that could not be stored then are refused, even if the store
// recovers meanwhile: a message must not be accepted after one that was refused, because the
// publisher sends the refused one again.
type storeView struct {
	refusing   []*kv.Writer     // see kv.SharedWriter.Refusing
	full       bool             // see kv.Writer.OnlyAtLimit
	unreadable *unreadableIndex // sessions that cannot be read; nil if there are none
	// othersRefused is set when a message of the batch is refused for another cause than refusing.
	othersRefused bool
}

// causes returns the lanes whose state alone has made sessions refuse messages of the batch, or nil
// if there was another cause.
func (v *storeView) causes() []*kv.Writer {
	if v.othersRefused {
		return nil
	}
	return v.refusing
}

// viewStore returns the view for a batch that a node sent at a membership index. If the store works
// again, viewStore waits until the node has heard of all refusals. It returns ErrClosed if this
// node leaves the cluster before that.
func (p sharedPlacement) viewStore(node string, index uint64) (v storeView, err error) {
	n := p.n
	v.refusing = p.log.Refusing()
	v.full = len(v.refusing) > 0 && !slices.ContainsFunc(v.refusing, (*kv.Writer).Refuses)
	if len(v.refusing) == 0 || p.log.IsSharded() { // otherwise no session takes the messages
		err = n.Forwarder.AwaitRejectionsKnown(node, v.refusing)
	}
	// Sessions that have been read meanwhile may not exist yet.
	for err == nil && index > n.failovers.done.Load() {
		v.unreadable = n.failovers.unreadable.Load()
		if v.unreadable != nil {
			break
		}
		err = n.failovers.awaitReadableIndex(n.Context(), index)
	}
	return v, err
}
