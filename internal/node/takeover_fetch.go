package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
)

// This file has the new node's part of steps 2 to 4 in takeover.go.

// fetch fetches the session for a move from its owner, or from the successor if that node fails. It
// sets m.Owner and m.FailoverIndex to what it has found. The session is nil if it has ended, or if
// this node is its owner.
func (n *clusterNode) fetch(ctx context.Context, m *fsm.Move, cleanStart bool,
) (*engine.Session, error) {
	for m.Owner != "" && m.Owner != n.Name() {
		m.FailoverIndex = n.FailoverIndex(m.ClientID)
		s, err := n.fetchOnce(ctx, m.ClientID, m.Claimed, cleanStart)
		o := n.State().Placement(m.ClientID)
		restarted := o != nil && o.Owner == m.Owner && o.FailoverIndex != m.FailoverIndex
		if err == nil && !restarted {
			return s, nil
		}
		n.DiscardFetched(s)
		switch {
		case err != nil && !errors.Is(err, errSessionGone) && !errors.Is(err, engine.ErrRetryMove):
			return nil, err
		case o == nil || o.Epoch != m.Epoch:
			return nil, engine.ErrSuperseded
		case errors.Is(err, errSessionGone) && o.Owner == m.Owner && !restarted:
			return nil, nil
		}
		m.Owner = o.Owner
	}
	return nil, nil
}

var errSessionGone = errors.New("shoal: the session has ended, or its home was lost")

// fetchOnce is one attempt of fetch. After an error, the caller discards the session.
func (n *clusterNode) fetchOnce(ctx context.Context, id string, c fsm.Claimed,
	cleanStart bool,
) (*engine.Session, error) {
	if err := n.Replicator().Barrier(ctx); err != nil { // so that the owner has applied the claim
		return nil, err
	}
	began := n.AppliedIndex()
	offer, err := n.askOwner(ctx, membership.CallOffer, id, c, cleanStart)
	if err != nil {
		return nil, err
	}
	// Messages for the same filters may be in flight to this node already, because it has other
	// subscribers, or had this client's session until recently. The old connection may have
	// delivered them before it was fenced. So they must arrive before this session starts to
	// collect.
	if err := n.Forwarder.FlushPeers(ctx); err != nil {
		return nil, err
	}
	s, subs, err := n.BeginFetch(id, offer)
	if err == nil {
		err = n.AwaitRoutes(ctx, subs)
	}
	var whole *codec.Reader
	if err == nil {
		whole, err = n.askOwner(ctx, membership.CallFetch, id, c, cleanStart)
	}
	if err == nil {
		err = n.complete(ctx, s, c.Owner, whole, began)
	}
	return s, err
}

// askOwner sends CallOffer or CallFetch, and returns what follows AnswerSession.
func (n *clusterNode) askOwner(ctx context.Context, kind byte, id string, c fsm.Claimed,
	cleanStart bool,
) (*codec.Reader, error) {
	req := codec.AppendUint(codec.AppendString(membership.NewRequest(kind), id), c.Epoch)
	// If the owner got the session in a failover, it must have applied that first.
	req = codec.AppendUint(codec.AppendBool(req, cleanStart), n.FailoverIndex(id))
	req = codec.AppendBool(req, n.placement.canWrite(id))
	b, err := n.callOwner(ctx, id, c.Owner, req)
	if err != nil || b == nil {
		return nil, cmp.Or(err, errSessionGone)
	}
	r, err := record.Open(b)
	if err != nil {
		return nil, err
	}
	switch r.Byte() {
	case engine.AnswerSession:
		return r, nil
	case engine.AnswerRetry:
		return nil, engine.ErrRetryMove
	case engine.AnswerSuperseded:
		return nil, engine.ErrSuperseded
	case engine.AnswerStoreUnavailable:
		return nil, engine.ErrStoreUnavailable
	}
	return nil, errSessionGone
}

// complete does step 4, up to the proposal of the move. began is the membership index that this
// node had applied before step 2.
func (n *clusterNode) complete(ctx context.Context, s *engine.Session, owner string,
	whole *codec.Reader, began uint64,
) error {
	index := whole.Uint()
	if err := n.failovers.awaitDone(ctx, index); err != nil {
		return err
	}
	// Messages that came with the session may also be in flight here.
	if err := n.Forwarder.FlushPeers(ctx); err != nil {
		return err
	}
	if index > began && s.Place().MayHaveCollected() {
		return engine.ErrRetryMove // the owner has everything that was collected here
	}
	if err := n.FinishFetch(s, whole); err != nil {
		return err
	}
	return n.placement.arrive(ctx, s, owner)
}

// callOwner sends a request to the owner of a session, and repeats it while that fails. It returns
// nil without an error if the node is no longer the session's owner.
func (n *clusterNode) callOwner(ctx context.Context, id, owner string, req []byte) ([]byte, error) {
	for {
		b, err := n.CallWhile(ctx, owner, req, func() bool { return n.State().IsOwner(owner, id) })
		if err == nil {
			return b, nil
		}
		if !n.State().IsOwner(owner, id) {
			return nil, nil
		}
		if !syncx.Sleep(ctx, membership.CallRetryInterval) {
			return nil, fmt.Errorf("bring session from node %s: %w", owner,
				errors.Join(ctx.Err(), err))
		}
	}
}
