package node

import (
	"context"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
)

// offer ends the client's connection on this node, and returns the subscriptions of its session.
// On a clean start it ends the session. For stores, see transfer.
func (n *clusterNode) offer(ctx context.Context, id string, epoch uint64,
	cleanStart, stores bool,
) ([]byte, error) {
	release, err := n.b.Sessions().Claim(ctx, id)
	if err != nil {
		return nil, err
	}
	defer release()
	if n.IsSuperseded(id, epoch) {
		return membership.NewAnswer(engine.AnswerSuperseded), nil
	}
	s, err := n.currentSession(ctx, id, cleanStart)
	if err != nil {
		return nil, err
	}
	over := true
	if s != nil {
		over, err = n.b.CloseOldConn(ctx, s, cleanStart)
		if err != nil {
			return nil, err
		}
	}
	// The client's last retained messages, including those of QoS 0, must be in the replicated
	// log before it is connected to the other node.
	limited, cancel := context.WithTimeout(ctx, engine.DrainInputTimeout)
	_ = n.Rounds().AwaitProposed(limited)
	cancel()
	if s == nil {
		return membership.NewAnswer(engine.AnswerNoSession), nil
	}
	if over {
		// When the client gets its CONNACK, no node should still route messages to the ended
		// session. This is not worth an error.
		_ = n.Routes().AwaitAllPropagated(ctx)
		switch {
		case cleanStart:
		case s.IsElsewhere():
			err = engine.ErrSessionBusy
		default:
			err = n.b.FlushSession(ctx, id)
		}
		return membership.NewAnswer(engine.AnswerNoSession), err
	}
	if !stores && n.storeRefuses(id) {
		return membership.NewAnswer(engine.AnswerStoreUnavailable), nil
	}
	if err := s.CatchUp(ctx); err != nil {
		return nil, err
	}
	s.Activate()
	return n.offerInOrder(ctx, s)
}

// offerInOrder returns the answer to CallOffer when the next owner can start to collect messages
// without changing their order [MQTT-4.6.0-5].
func (n *clusterNode) offerInOrder(ctx context.Context, s *engine.Session) ([]byte, error) {
	if err := n.learnFailedSequences(ctx, s); err != nil {
		return nil, err
	}
	b, err := s.Place().EncodeOffer()
	if err != nil {
		return nil, err
	}
	// A SUBSCRIBE may have got no SUBACK. Without its route, the next owner would collect messages
	// that this node never gets, and put them behind later ones.
	if err := n.AwaitRoutes(ctx, s.UnsharedSubscriptions()); err != nil {
		return nil, err
	}
	return b, n.announceFailedSequences(ctx)
}

// currentSession is ownedSession, but first waits until a session that has just ended here is
// deleted from the replicated state. On a clean start it does not look there.
func (n *clusterNode) currentSession(ctx context.Context, id string, cleanStart bool,
) (*engine.Session, error) {
	// A restored session must not be created beside that of the new connection, which this node
	// would then no longer find.
	if err := n.awaitRestored(ctx, id); err != nil {
		return nil, err
	}
	if s := n.b.Sessions().Wake(id); s == nil || s.HasEnded() {
		if s != nil {
			if err := s.AwaitCleared(ctx); err != nil {
				return nil, err
			}
		}
		if cleanStart {
			return nil, nil
		}
		// The session may have just ended, and still be in the replicated state.
		if err := n.b.FlushSession(ctx, id); err != nil {
			return nil, n.placement.wrapStoreError(err)
		}
	}
	return n.ownedSession(ctx, id)
}

// transfer returns the whole session. The session stays here and collects messages until the
// replicated log names the other node as its owner. stores reports whether that node can write to
// the shared store.
func (n *clusterNode) transfer(ctx context.Context, id string, epoch uint64,
	stores bool,
) ([]byte, error) {
	release, err := n.b.Sessions().Claim(ctx, id)
	if err != nil {
		return nil, err
	}
	defer release()
	if n.IsSuperseded(id, epoch) {
		return membership.NewAnswer(engine.AnswerSuperseded), nil
	}
	s, err := n.currentSession(ctx, id, false)
	if err != nil {
		return nil, err
	}
	if s == nil {
		return membership.NewAnswer(engine.AnswerNoSession), nil
	}
	s.Activate() // it may have slept since the offer
	if err := s.AwaitQuiescent(ctx); err != nil {
		return nil, err
	}
	if err := s.Place().BeginTransfer(); err != nil {
		return nil, err
	}
	if err := n.Forwarder.FlushPeers(ctx); err != nil {
		return nil, err
	}
	// FlushPeers may have returned because of an eviction that is still being applied.
	// MembershipIndex is that of the eviction then.
	return n.placement.transfer(ctx, s, n.State().MembershipIndex(), stores)
}

// propagateDeliveries returns when the next owner of a session knows which messages the session has
// received that their publishers may repeat.
func (n *clusterNode) propagateDeliveries(ctx context.Context) error {
	if n.State().Delivered.IsEmpty() {
		return nil
	}
	return n.Replicator().Barrier(ctx)
}
