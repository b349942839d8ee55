package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/packets"
)

// How sessions move to this node when the nodes share a store.
//
// From a live node, a session is fetched as described in takeover.go. The old home stores
// everything before it sends the session. When the replicated log names the new home, that node
// writes the whole session again, in one commit and with a greater Fence, so that late writes of
// the old home have no effect. Messages that the new home has collected are stored by the old home
// before the move is proposed. Later ones are acknowledged after the commit of the new home.
//
// From a lost node, a session is read from the store; see commonload.go.
//
// A node whose write was refused because of a smaller Fence may not know yet that it has lost the
// session. If the session has moved to a live node, that node has the messages, or waits for them
// as well, so this node acknowledges them. If a node was lost, it does not.

// sharedPlacement is homes for sessions in a shared store.
type sharedPlacement struct {
	n   *clusterNode
	log *kv.FencedWriter
}

func (h sharedPlacement) transfer(ctx context.Context, s *engine.Session, step uint64,
	stores bool,
) ([]byte, error) {
	b, err := s.Transfer(ctx, step, 0)
	if err != nil {
		return nil, err
	}
	// If the new home is lost before it has written the session, its heir finds the messages in
	// the store. If only this node cannot write there, the new home writes all of the session at
	// once.
	if err := h.n.b.FlushStore(ctx); err != nil {
		if !stores || !h.log.Refuses() || s.HasUnrecorded() {
			h.n.Log().Warn("a session cannot move to another node, because the store "+
				"does not answer", "client_id", s.ClientID(), "error", err)
			return membership.NewAnswer(engine.AnswerStoreUnavailable), nil
		}
		b = codec.AppendBool(b, true) // the store may lack something
	}
	if err := h.n.propagateDeliveries(ctx); err != nil {
		return nil, err
	}
	return b, nil
}

// arrive lets the old home store the messages that this node has collected and accepted. They
// may still be on their way to the old home, which would drop them after the move. If this node
// were then lost before its commit, nobody would have them.
func (h sharedPlacement) arrive(ctx context.Context, s *engine.Session, home string) error {
	if !s.BeginMove() {
		return nil
	}
	_, err := h.n.callOwner(ctx, s.ClientID(), home, membership.NewRequest(membership.CallStoreRouted))
	return err // if the home was lost, the replicated log refuses the move
}

// serveStoreRouted answers CallStoreRouted.
func (n *clusterNode) serveStoreRouted(ctx context.Context) ([]byte, error) {
	if !n.IsUp() {
		return nil, membership.ErrNotJoined
	}
	if err := n.Forwarder.FlushPeers(ctx); err != nil {
		return nil, err
	}
	// If the store fails, the messages are refused, and the session may move nevertheless.
	_ = n.b.FlushStore(ctx)
	return record.New(), ctx.Err()
}

func (h sharedPlacement) commitMove(ctx context.Context, s *engine.Session, m fsm.Move) error {
	if s != nil {
		if !s.Lives() {
			s.EndMove(packets.ServerUnavailable)
			return engine.ErrSuperseded
		}
		m.From = s.LastTransferred() // no Tail, because the entries are in the store
	}
	done := make(chan error, 1)
	h.n.Replicator().ProposeAsync(m.Command(), func(result any, err error) {
		done <- h.onMoveResult(s, m.ClientID, m.Epoch, result, err)
	})
	return awaitMove(ctx, done)
}

// onMoveResult handles the result of a move. s is nil if the session is new.
func (h sharedPlacement) onMoveResult(s *engine.Session, id string, epoch uint64, result any, err error) error {
	n := h.n
	o := n.State().Placement(id)
	moved := n.hasMoved(id, epoch, result, err)
	if errors.Is(err, errs.ErrResultUnknown) {
		err = nil
	}
	switch {
	case moved && s == nil:
		return nil
	case moved:
		s.MoveIn(o, epoch)
		return nil
	}
	if s != nil {
		code := packets.Success // the home has all messages that arrived here
		if err != nil {
			code = packets.ServerUnavailable // the session may have moved here, or still do so
		}
		s.EndMove(code)
		s.Abandon()
	}
	if err == nil {
		return engine.ErrSuperseded
	}
	return err
}

func (sharedPlacement) wrapStoreError(err error) error {
	return fmt.Errorf("%w: %w", engine.ErrStoreUnavailable, err)
}

func (h sharedPlacement) canWrite() bool { return h.n.Mirror().CanWrite() }

const (
	stalePollInterval = 20 * time.Millisecond
	// staleTimeout is how long a node waits to learn from the replicated log who has its session.
	// If it takes longer, something else is wrong.
	staleTimeout = 30 * time.Second
)

// checkStale finds out why the store has refused writes to some Spaces, and calls done with the result
// for those who wait for the writes.
func (n *clusterNode) checkStale(spaces []kv.StaleSpace, done func(packets.ReasonCode)) {
	if n.Context().Err() != nil {
		done(packets.ServerShuttingDown)
		return
	}
	n.Spawn(func() {
		ctx, cancel := context.WithTimeout(n.Context(), staleTimeout)
		defer cancel()
		code := packets.Success
		for _, sp := range spaces {
			if c := n.checkStaleSpace(ctx, sp); c.IsError() {
				code = c
			}
		}
		done(code)
	})
}

func (n *clusterNode) checkStaleSpace(ctx context.Context, sp kv.StaleSpace) packets.ReasonCode {
	id, isSession := strings.CutPrefix(sp.Space, kv.SessionPrefix)
	if !isSession {
		if n.IsUp() && n.State().Store().MirrorWriter != n.Name() {
			return packets.Success // the next keeper has written what belongs to all
		}
		return packets.ServerUnavailable
	}
	for {
		if code, gone := n.hasLeft(id, sp.Fence); gone {
			return code
		}
		select {
		case <-time.After(stalePollInterval):
		case <-ctx.Done():
			if n.Context().Err() == nil {
				n.Log().Error("another cluster may be using the same store: it has a session that belongs to this node", "client_id", id)
			}
			return packets.ServerUnavailable
		}
	}
}

// hasLeft reports whether the replicated log says that a session which this node writes to the
// shared store with a Fence is no longer here. code is an error if messages that the session has
// got here since may be lost.
func (n *clusterNode) hasLeft(id string, fence kv.Fence) (code packets.ReasonCode, gone bool) {
	o := n.State().Placement(id)
	switch {
	case !n.IsUp():
		return packets.ServerUnavailable, true // this node was removed from the cluster
	case o == nil:
		return packets.Success, true // the session has ended
	case o.Owner == "":
		return packets.ServerUnavailable, true // its home was lost, and there is no heir
	case o.FailoverIndex > fence.Step:
		return packets.ServerUnavailable, true // its home was lost
	case engine.FenceOf(o) != fence:
		return packets.Success, true // the session has moved, or a new one has begun elsewhere
	}
	return packets.Success, false
}
