package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// This file moves sessions to this node when the nodes share a store.
//
// From a live node, a session is fetched as described in takeover.go. The previous owner stores
// everything before it sends the session. When the replicated log names the new owner, that node
// writes the whole session again, with a greater Fence, so that late writes of the previous owner
// have no effect. Messages that the new owner has collected are stored by the previous owner before
// the move is proposed. Later ones are acknowledged after the last commit of the new owner.
//
// From a failed node, a session is read from the store; see sharedstore_failover.go.
//
// A node whose write was refused because of a smaller Fence may not know yet that it no longer owns
// the session. If the session has moved to a live node, that node has the messages, or waits for
// them as well, so this node acknowledges them. If a node failed, it does not.

// sharedPlacement is the placement of sessions in a shared store.
type sharedPlacement struct {
	n   *clusterNode
	log *kv.SharedWriter
}

func (p sharedPlacement) transfer(ctx context.Context, s *engine.Session, index uint64,
	stores bool,
) ([]byte, error) {
	b, err := s.Transfer(ctx, index, 0)
	if err != nil {
		return nil, err
	}
	// If the new owner fails before it has written the session, its successor finds the messages in
	// the store. If only this node cannot write there, the new owner writes all of the session at
	// once.
	if err := p.n.b.FlushSession(ctx, s.ClientID()); err != nil {
		if !stores || !p.n.storeRefuses(s.ClientID()) || s.HasUnrecorded() {
			p.n.Log().Warn("a session cannot move to another node, because the store "+
				"does not answer", "client_id", s.ClientID(), "error", err)
			return membership.NewAnswer(engine.AnswerStoreUnavailable), nil
		}
		b = codec.AppendBool(b, true) // the store may lack something
	}
	if err := p.n.propagateDeliveries(ctx); err != nil {
		return nil, err
	}
	return b, nil
}

// arrive lets the previous owner store the messages that this node has collected and accepted. They
// may still be in flight to the previous owner, which would drop them after the move. If this node
// then failed before its commit, nobody would have them.
func (p sharedPlacement) arrive(ctx context.Context, s *engine.Session, owner string) error {
	if !s.BeginMove() {
		return nil
	}
	req := membership.NewRequest(membership.CallStoreRouted)
	if p.log.IsSharded() && p.n.HasLevel(kv.ShardLevel) {
		req = codec.AppendString(req, s.ClientID())
	}
	_, err := p.n.callOwner(ctx, s.ClientID(), owner, req)
	return err // if the owner failed, the replicated log refuses the move
}

// serveStoreRouted answers CallStoreRouted. From level 4 on, the request may name the session.
func (n *clusterNode) serveStoreRouted(ctx context.Context, r *codec.Reader) ([]byte, error) {
	if !n.IsUp() {
		return nil, membership.ErrNotJoined
	}
	if err := n.Forwarder.FlushPeers(ctx); err != nil {
		return nil, err
	}
	// If the store fails, the messages are refused, and the session may move nevertheless.
	if r.More() {
		_ = n.b.FlushSession(ctx, r.String())
	} else {
		_ = n.b.FlushStore(ctx)
	}
	return record.New(), ctx.Err()
}

func (p sharedPlacement) commitMove(ctx context.Context, s *engine.Session, m fsm.Move) error {
	if s != nil {
		if !s.Lives() {
			s.EndMove(packets.ServerUnavailable)
			return engine.ErrSuperseded
		}
		m.From = s.LastTransferred() // no Tail, because the entries are in the store
	}
	done := make(chan error, 1)
	p.n.Replicator().ProposeAsync(m.Command(), func(result any, err error) {
		done <- p.onMoveResult(s, m.ClientID, m.Epoch, result, err)
	})
	return awaitMove(ctx, done)
}

// onMoveResult handles the result of a move. s is nil if the session is new.
func (p sharedPlacement) onMoveResult(s *engine.Session, id string, epoch uint64, result any,
	err error,
) error {
	n := p.n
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
		code := packets.Success // the owner has all messages that arrived here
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

func (p sharedPlacement) canWrite(id string) bool {
	return p.n.Mirror().CanWrite(engine.SessionSpace(id))
}

const (
	stalePollInterval = 20 * time.Millisecond
	// staleTimeout is how long a node waits to learn from the replicated log who has its session.
	// If it takes longer, something else is wrong.
	staleTimeout = 30 * time.Second
)

// checkStale finds out why the store has refused writes to some Spaces, and calls done with the
// result for those who wait for the writes.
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
			return packets.Success // the next mirror writer has written it
		}
		return packets.ServerUnavailable
	}
	for {
		applied := n.State().Applied()
		if code, gone := n.hasLeft(id, sp.Fence); gone {
			return code
		}
		// Each command ends the pause. A node that has joined again would otherwise serve before
		// the next look, and new messages would get the error for a write from before its eviction.
		pause, cancel := context.WithTimeout(ctx, stalePollInterval)
		_ = n.AppliedCommands().Await(pause, applied+1)
		cancel()
		if ctx.Err() != nil {
			if n.Context().Err() == nil {
				n.Log().Error("another cluster may be using the same store: it has a session "+
					"that belongs to this node", "client_id", id)
			}
			return packets.ServerUnavailable
		}
	}
}

// hasLeft reports whether the replicated log says that a session which this node writes to the
// shared store with a Fence is no longer here. code is an error if messages that the session has
// got here since may be missing.
func (n *clusterNode) hasLeft(id string, fence kv.Fence) (code packets.ReasonCode, gone bool) {
	o := n.State().Placement(id)
	switch {
	case !n.IsUp() || fence.Epoch < n.FirstIndex():
		return packets.ServerUnavailable, true // this node was evicted
	case o == nil:
		return packets.Success, true // the session has ended
	case o.Owner == "":
		return packets.ServerUnavailable, true // its owner failed, and there is no successor
	case o.FailoverIndex > fence.Step:
		return packets.ServerUnavailable, true // its owner failed
	case engine.FenceOf(o) != fence:
		return packets.Success, true // the session has moved, or a new one has begun elsewhere
	}
	return packets.Success, false
}
