package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/packets"
)

// placement records and changes the owner node of sessions, which depends on where they are stored.
// takeover.go and failover.go have the procedures, which are the same for both implementations:
// logPlacement and sharedPlacement (sharedstore_placement.go).
type placement interface {
	// transfer returns the answer to CallFetch for a departing session, when the store has all of
	// it. For index, see Session.encodeTransfer. stores reports whether the next owner can write to
	// the shared store.
	transfer(ctx context.Context, s *engine.Session, index uint64, stores bool) ([]byte, error)
	// canWrite reports whether this node can write a session to a shared store at present.
	canWrite(id string) bool

	// arrive prepares the move of a session that this node has just fetched from its owner.
	arrive(ctx context.Context, s *engine.Session, owner string) error
	// commitMove proposes this node as the owner of a session. s is nil for a new session. If ctx
	// ends before the proposal is decided, the session stays here until then, because the log may
	// still accept it.
	commitMove(ctx context.Context, s *engine.Session, m fsm.Move) error

	// load completes in with what the replicated state does not have of a session whose owner is
	// this node. found is false if the session has ended, or with an error.
	load(ctx context.Context, in *engine.FailoverSession) (found bool, err error)
	// loadFailover is load for the sessions of a failover. While the store fails, it waits. It
	// removes from the list those that need not be created.
	loadFailover(a *failover)
	// loadAdopted is load for a session that this node has adopted at a time.
	loadAdopted(in *engine.FailoverSession, at int64) (found bool, err error)

	// willRestored is called for a restored will whose delay has started now, because the
	// replicated state does not know when its client has disconnected.
	willRestored(w *engine.Will)

	// begin returns when the replicated state has the sessions of an earlier cluster, which the
	// store may have. isColdStart reports whether it does not have all of them yet.
	begin(ctx context.Context, j joinAttempt) error
	isColdStart() bool
	// viewStore returns the view for a batch that a node sent at a membership index.
	viewStore(node string, index uint64) (storeView, error)
	// wrapStoreError returns the error for a CONNECT whose session could not be read or written.
	wrapStoreError(err error) error
}

// logPlacement is the placement of sessions in the replicated log.
type logPlacement struct{ n *clusterNode }

// All nodes have the whole session, so there is nothing to store before a move.

func (logPlacement) arrive(context.Context, *engine.Session, string) error { return nil }

func (p logPlacement) load(_ context.Context, in *engine.FailoverSession) (bool, error) {
	err := p.n.readBacklog(in)
	return err == nil, err
}

func (p logPlacement) loadAdopted(in *engine.FailoverSession, _ int64) (bool, error) {
	return p.load(p.n.Context(), in)
}

// loadFailover leaves out a session that cannot be read. This node has been evicted then, or its
// disk is faulty so that it will be, and another node restores the session.
func (p logPlacement) loadFailover(f *failover) {
	read := f.sessions[:0]
	for _, in := range f.sessions {
		if p.n.readBacklog(&in) == nil {
			read = append(read, in)
		}
	}
	f.sessions = read
}

func (logPlacement) canWrite(string) bool { return false }

func (logPlacement) willRestored(*engine.Will) {}

func (logPlacement) begin(context.Context, joinAttempt) error { return nil }

func (logPlacement) isColdStart() bool { return false }

func (logPlacement) wrapStoreError(err error) error { return err }

func (logPlacement) viewStore(string, uint64) (storeView, error) { return storeView{}, nil }

func (p logPlacement) transfer(ctx context.Context, s *engine.Session, index uint64,
	_ bool,
) ([]byte, error) {
	if err := p.n.propagateDeliveries(ctx); err != nil {
		return nil, err
	}
	// Changes that reach the log after the move have no effect. So the new owner proposes all
	// messages after this one itself.
	stored := s.LastNumber()
	if err := p.n.b.FlushStore(ctx); err != nil {
		return nil, err
	}
	return s.Place().Transfer(ctx, index, stored)
}

// commitMove also proposes the messages that arrived for the session since it left its previous
// owner.
func (p logPlacement) commitMove(ctx context.Context, s *engine.Session, m fsm.Move) error {
	done := make(chan error, 1)
	propose := func(cmd []byte) {
		p.n.Replicator().ProposeAsync(cmd, func(result any, err error) {
			done <- p.onMoveResult(s, m, result, err)
		})
	}
	if s == nil {
		propose(m.Command())
	} else if !s.Place().ProposeMove(m, propose) { // the cluster has evicted this node meanwhile
		p.n.DiscardUnlessNewer(s)
		return engine.ErrSuperseded
	}
	return awaitMove(ctx, done)
}

// awaitMove returns the result of a move that was proposed, or errMoveTimeout when ctx ends.
func awaitMove(ctx context.Context, done <-chan error) error {
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", errMoveTimeout, ctx.Err())
	}
}

// onMoveResult handles the result of the proposal that commitMove made.
func (p logPlacement) onMoveResult(s *engine.Session, m fsm.Move, result any, err error) error {
	n := p.n
	moved := n.hasMoved(m.ClientID, m.Epoch, result, err)
	if errors.Is(err, errs.ErrResultUnknown) {
		err = nil
	}
	switch {
	case moved && s != nil:
		s.Place().MoveCommitted()
	case s != nil:
		n.DiscardUnlessNewer(s)
	}
	if moved || err != nil {
		return err
	}
	return engine.ErrSuperseded
}

// hasMoved reports whether the proposal has made this node the owner of the session.
func (n *clusterNode) hasMoved(id string, epoch uint64, result any, err error) bool {
	if errors.Is(err, errs.ErrResultUnknown) {
		o := n.State().Placement(id)
		return o != nil && o.Owner == n.Name() && o.MovedEpoch == epoch
	}
	return err == nil && result == true
}

// errMoveTimeout refuses a CONNECT that has timed out before the replicated log had the session's
// owner.
var errMoveTimeout = &errs.Error{
	ReasonCode: packets.ServerUnavailable,
	Reason:     "the cluster has not agreed in time; connect again",
}
