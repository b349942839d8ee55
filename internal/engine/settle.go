package engine

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
)

// replicatedHomes is homes for sessions in the replicated log.
type replicatedHomes struct{ n *clusterNode }

// All nodes have the whole session, so there is nothing to read, or to store before a move.

func (replicatedHomes) arrive(context.Context, *session, string) error { return nil }

func (replicatedHomes) load(context.Context, *inherited) (bool, error) { return true, nil }

func (replicatedHomes) loadInherited(*adoption) {}

func (replicatedHomes) canWrite() bool { return false }

func (replicatedHomes) willAdopted(*will) {}

func (replicatedHomes) begin(context.Context, joining) error { return nil }

func (replicatedHomes) isColdStart() bool { return false }

func (replicatedHomes) storeAway(err error) error { return err }

func (replicatedHomes) lookAtStore(string, uint64) (storeView, error) { return storeView{}, nil }

func (h replicatedHomes) handOver(ctx context.Context, s *session, step uint64,
	_ bool,
) ([]byte, error) {
	if err := h.n.spreadDeliveries(ctx); err != nil {
		return nil, err
	}
	// Changes that reach the log after the move have no effect. So the new home proposes all
	// messages after this one itself.
	kept := s.last()
	if err := h.n.b.flushStore(ctx); err != nil {
		return nil, err
	}
	return s.handOverUnsplit(ctx, step, kept)
}

// settle also proposes the messages that arrived for the session since it left its previous home.
func (h replicatedHomes) settle(ctx context.Context, s *session, m fsm.Move) error {
	done := make(chan error, 1)
	propose := func(cmd []byte) {
		h.n.c.ProposeAsync(cmd, func(result any, err error) {
			done <- h.settled(s, m, result, err)
		})
	}
	if s == nil {
		propose(m.Command())
	} else if !s.proposeMove(m, propose) { // the cluster has removed this node meanwhile
		h.n.discardUnlessNewer(s)
		return errOutclaimed
	}
	return awaitMove(ctx, done)
}

// awaitMove returns the result of a move that was proposed, or errUndecided when ctx ends.
func awaitMove(ctx context.Context, done <-chan error) error {
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", errUndecided, ctx.Err())
	}
}

// settled handles the result of the proposal that settle made.
func (h replicatedHomes) settled(s *session, m fsm.Move, result any, err error) error {
	n := h.n
	moved := n.hasMoved(m.ClientID, m.Epoch, result, err)
	if errors.Is(err, ErrResultUnknown) {
		err = nil
	}
	switch {
	case moved && s != nil:
		s.moveCommitted()
	case s != nil:
		n.discardUnlessNewer(s)
	}
	if moved || err != nil {
		return err
	}
	return errOutclaimed
}

// endMissing tells the other nodes which messages the session no longer has, although the
// replicated log had them when the session moved here: its queue was full, and later messages have
// replaced them on the way. An heir would otherwise send them after the later ones. The caller
// holds s.mu.
func (s *session) endMissing() {
	numbers := s.b.cluster.state.Numbers(s.clientID, s.brought)
	endBefore := func(seq uint64) {
		for ; len(numbers) > 0 && numbers[0] < seq; numbers = numbers[1:] {
			s.b.journal.entryEnded(s, &core.Entry{Seq: numbers[0]})
		}
	}
	s.core.Kept(func(e *core.Entry) {
		endBefore(e.Seq)
		if len(numbers) > 0 && numbers[0] == e.Seq {
			numbers = numbers[1:]
		}
	})
	endBefore(math.MaxUint64)
}

// discardUnlessNewer discards s, unless this node has a newer version of the client's session, or
// is about to get one: a later CONNECT has brought it here, or this node has inherited it from
// its home.
func (n *clusterState) discardUnlessNewer(s *session) {
	if n.b.sessions.get(s.clientID) == s && !n.state.IsHome(n.name(), s.clientID) {
		n.discard(s)
	}
}

// hasMoved reports whether the proposal has made this node the home of the session.
func (n *clusterNode) hasMoved(id string, epoch uint64, result any, err error) bool {
	if errors.Is(err, ErrResultUnknown) {
		o := n.state.Owner(id)
		return o != nil && o.Home == n.name() && o.Settled == epoch
	}
	return err == nil && result == true
}
