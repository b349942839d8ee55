package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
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
	b, err := s.Place().Transfer(ctx, index, 0)
	if err != nil {
		return nil, err
	}
	// If the new owner fails before it has written the session, its successor finds the messages in
	// the store. If only this node cannot write there, the new owner writes all of the session at
	// once.
	if err := p.n.b.FlushSession(ctx, s.ClientID()); err != nil {
		if !stores || !p.n.storeRefuses(s.ClientID()) || s.Place().HasUnrecorded() {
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
	if !s.Place().BeginMove() {
		return nil
	}
	req := membership.NewRequest(membership.CallStoreRouted)
	if p.log.IsSharded() {
		req = codec.AppendString(req, s.ClientID())
	}
	_, err := p.n.callOwner(ctx, s.ClientID(), owner, req)
	return err // if the owner failed, the replicated log refuses the move
}

// serveStoreRouted answers CallStoreRouted. The request may name the session.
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
			s.Place().EndMove(packets.ServerUnavailable)
			return engine.ErrSuperseded
		}
		m.From = s.Place().LastTransferred() // no Tail, because the entries are in the store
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
		s.Place().MoveIn(o, epoch)
		return nil
	}
	if s != nil {
		code := packets.Success // the owner has all messages that arrived here
		if err != nil {
			code = packets.ServerUnavailable // the session may have moved here, or still do so
		}
		s.Place().EndMove(code)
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
	return p.n.Mirror().CanWrite(sessionkv.Space(id))
}

const (
	stalePollInterval = 20 * time.Millisecond
	// staleBarrierAfter is how long a node waits to learn from the replicated log who has its
	// session. It then makes sure that it has applied the whole log.
	staleBarrierAfter = time.Second
	// staleTimeout is how long it waits in all.
	staleTimeout = 30 * time.Second
)

// checkStale finds out why the store has refused writes to some Spaces, and calls done with the
// result for those who wait for the writes.
//
// It is also called without Spaces, if the store has confirmed writes while this node had no lease
// from its leader. The node may then be cut off together with a primary whose data will be
// discarded. So these writes count only if it gets a lease again before it is evicted.
func (n *clusterNode) checkStale(spaces []kv.StaleSpace, done func(packets.ReasonCode)) {
	if n.Context().Err() != nil {
		done(packets.ServerShuttingDown)
		return
	}
	generation := n.Generation()
	index := n.AppliedIndex()
	term := n.Term()
	n.Spawn(func() {
		if n.AwaitLease(n.Context(), index) != nil || n.Term() != term {
			done(packets.ServerUnavailable)
			return
		}
		ctx, cancel := context.WithTimeout(n.Context(), staleTimeout)
		defer cancel()
		check := staleCheck{n: n, generation: generation, began: time.Now()}
		code := packets.Success
		for _, sp := range spaces {
			if c := check.space(ctx, sp); c.IsError() {
				code = c
			}
		}
		done(code)
	})
}

// flushAfterEviction commits the writes that are left from before an eviction. The store refuses
// them, which fails all who wait for the same commit, so no new client may be among those. A store
// that is unavailable delays the node by a second.
func (n *clusterNode) flushAfterEviction() {
	if n.SharedWriter() == nil || n.Term() == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(n.Context(), time.Second)
	defer cancel()
	_ = n.SharedWriter().Flush(ctx) // the refusal is expected
}

// staleCheck is one call of checkStale.
type staleCheck struct {
	n          *clusterNode
	generation uint64
	began      time.Time
	caughtUp   bool // this node has applied all that the log had when the store refused the writes
}

// space returns the result for one Space. A node of this cluster raises a Fence only after an entry
// in the log. So if the whole log does not explain the refusal, another cluster has raised it.
func (c *staleCheck) space(ctx context.Context, sp kv.StaleSpace) packets.ReasonCode {
	n := c.n
	for {
		applied := n.State().Applied()
		if code, explained := n.explainStale(sp); explained {
			return code
		}
		if n.Generation() != c.generation || ctx.Err() != nil {
			return n.keepRefused(sp)
		}
		if c.caughtUp {
			n.Log().Error("another cluster has used the same store: it has taken what belongs to "+
				"this node", "node", n.Name(), "space", sp.Space)
			n.storeLease.noteFencedOut(c.generation)
			return n.keepRefused(sp)
		}
		// Check again after each applied command, and not only when the timer fires. With the timer
		// alone, this node could be evicted and join again between two checks. New messages would
		// then wait for this check, and be refused because of a write from before the eviction.
		pause, cancel := context.WithTimeout(ctx, stalePollInterval)
		_ = n.AppliedCommands().Await(pause, applied+1)
		cancel()
		if time.Since(c.began) > staleBarrierAfter && n.Replicator().Serving() {
			barrier, cancel := context.WithTimeout(ctx, staleBarrierAfter)
			_, err := n.Replicator().Propose(barrier, fsm.StoreCommand(fsm.StoreAsk, 0))
			cancel()
			c.caughtUp = err == nil
		}
	}
}

// keepRefused handles the refused changes of a session that stays on this node. The node writes the
// whole session again, and with it the records of its messages. But the session no longer knows
// which packet identifiers its client has released. Without these records, the client's next
// message with such an identifier would count as a duplicate.
func (n *clusterNode) keepRefused(sp kv.StaleSpace) packets.ReasonCode {
	var released [][]byte
	for _, r := range sp.DedupRecords {
		if fsm.IsReleasedRecord(r) {
			released = append(released, r)
		}
	}
	if len(released) > 0 {
		// It fails only if this node is evicted. The client then repeats its PUBREL elsewhere.
		_ = ack.Await(n.Context(), func(a *ack.Pending) { n.proposeDedupRecords(released, a) })
	}
	return packets.ServerUnavailable
}

// explainStale reports whether the replicated log says why the store has refused a Space.
func (n *clusterNode) explainStale(sp kv.StaleSpace) (code packets.ReasonCode, explained bool) {
	if id, isSession := strings.CutPrefix(sp.Space, kv.SessionPrefix); isSession {
		return n.hasLeft(id, sp.Fence)
	}
	now := n.State().Store()
	switch {
	case !n.IsUp() || n.storeLease.gate.IsDiscarding():
		return packets.ServerUnavailable, true
	case now.MirrorWriter != n.Name():
		return packets.Success, true // the next mirror writer has written it
	}
	return packets.ServerUnavailable, now.Since != sp.Fence.Step
}

// hasLeft reports whether the replicated log says that a session which this node writes to the
// shared store with a Fence is no longer here. code is an error if messages that the session has
// got here since may be missing.
func (n *clusterNode) hasLeft(id string, fence kv.Fence) (code packets.ReasonCode, gone bool) {
	o := n.State().Placement(id)
	switch {
	case !n.IsUp() || n.storeLease.gate.IsDiscarding():
		return packets.ServerUnavailable, true // this node was evicted
	case o == nil:
		return packets.Success, true // the session has ended
	case o.Owner == "":
		return packets.ServerUnavailable, true // its owner failed, and there is no successor
	case o.FailoverIndex > fence.Step:
		return packets.ServerUnavailable, true // its owner failed
	case sessionkv.FenceOf(o) != fence:
		return packets.Success, true // the session has moved, or a new one has begun elsewhere
	}
	return packets.Success, false
}
