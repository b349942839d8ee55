package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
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

// commonHomes is homes for sessions in a shared store.
type commonHomes struct {
	n   *clusterNode
	log *commonLog
}

func (h commonHomes) handOver(ctx context.Context, s *session, step uint64,
	stores bool,
) ([]byte, error) {
	b, err := s.handOverUnsplit(ctx, step, 0)
	if err != nil {
		return nil, err
	}
	// If the new home is lost before it has written the session, its heir finds the messages in
	// the store. If only this node cannot write there, the new home writes all of the session at
	// once.
	if err := h.n.b.flushStore(ctx); err != nil {
		if !stores || !h.log.refuses() || s.hasUnnoted() {
			h.n.log.Warn("a session cannot move to another node, because the store "+
				"does not answer", "client_id", s.clientID, "error", err)
			return answer(answerAway), nil
		}
		b = codec.AppendBool(b, true) // the store may lack something
	}
	if err := h.n.spreadDeliveries(ctx); err != nil {
		return nil, err
	}
	return b, nil
}

// move is the move of a session to this node, from its arrival until the session is in the
// store.
type move struct {
	mu    sync.Mutex
	waits []*acceptance
	over  bool
}

// await makes a message wait until the session is stored. The caller holds the session's lock.
func (m *move) await(r *routing) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.over {
		a := r.acceptance()
		a.add()
		m.waits = append(m.waits, a)
	}
}

// end ends the move and returns those who have waited.
func (m *move) end() []*acceptance {
	m.mu.Lock()
	defer m.mu.Unlock()
	waits := m.waits
	m.waits, m.over = nil, true
	return waits
}

// moveEnds ends the move of a session that will not be stored by this node, with a result for
// those who wait.
func (s *session) moveEnds(code packets.ReasonCode) {
	s.mu.Lock()
	m := s.move
	s.move = nil
	s.mu.Unlock()
	if m == nil {
		return
	}
	for _, a := range m.end() {
		a.finish(code)
	}
}

// errUndecided refuses a CONNECT that has timed out before the replicated log had the session's
// home.
var errUndecided = &Error{
	ReasonCode: packets.ServerUnavailable,
	Reason:     "the cluster has not agreed in time; connect again",
}

// arrive lets the old home store the messages that this node has collected and accepted. They
// may still be on their way to the old home, which would drop them after the move. If this node
// were then lost before its commit, nobody would have them.
func (h commonHomes) arrive(ctx context.Context, s *session, home string) error {
	if !s.beginMove() {
		return nil
	}
	_, err := h.n.callHome(ctx, s.clientID, home, request(callStore))
	return err // if the home was lost, the replicated log refuses the move
}

// serveStore answers callStore.
func (n *clusterNode) serveStore(ctx context.Context) ([]byte, error) {
	if !n.isUp() {
		return nil, errNotUp
	}
	if err := n.gather(ctx); err != nil {
		return nil, err
	}
	// If the store fails, the messages are refused, and the session may move nevertheless.
	_ = n.b.flushStore(ctx)
	return record.New(), ctx.Err()
}

func (h commonHomes) settle(ctx context.Context, s *session, m fsm.Move) error {
	if s != nil {
		if !s.lives() {
			s.moveEnds(packets.ServerUnavailable)
			return errOutclaimed
		}
		m.From = s.brought // no Tail, because the entries are in the store
	}
	done := make(chan error, 1)
	h.n.c.ProposeAsync(m.Command(), func(result any, err error) {
		done <- h.settled(s, m.ClientID, m.Epoch, result, err)
	})
	return awaitMove(ctx, done)
}

// settled handles the result of a move. s is nil if the session is new.
func (h commonHomes) settled(s *session, id string, epoch uint64, result any, err error) error {
	n := h.n
	o := n.state.Owner(id)
	moved := n.hasMoved(id, epoch, result, err)
	if errors.Is(err, ErrResultUnknown) {
		err = nil
	}
	switch {
	case moved && s == nil:
		return nil
	case moved:
		s.moveIn(o, epoch)
		return nil
	}
	if s != nil {
		code := packets.Success // the home has all messages that arrived here
		if err != nil {
			code = packets.ServerUnavailable // the session may have moved here, or still do so
		}
		s.moveEnds(code)
		s.abandon()
	}
	if err == nil {
		return errOutclaimed
	}
	return err
}

// fenceOf returns the Fence with which the home of a session writes to the shared store. The
// Fence grows with every move, because each has a new epoch, and with every loss of a home. o may
// be nil.
func fenceOf(o *fsm.Owner) Fence {
	if o == nil {
		return Fence{}
	}
	return Fence{Epoch: o.Settled, Step: o.Since}
}

func (commonHomes) storeAway(err error) error { return fmt.Errorf("%w: %w", errStoreAway, err) }

// errStoreAway refuses the CONNECT of a persistent session while the store fails.
var errStoreAway = &Error{
	ReasonCode: packets.ServerUnavailable,
	Reason:     "the store that keeps sessions fails; connect again later",
}

// keepFirst stores a new persistent session before its CONNECT is answered. If this node is lost,
// the heir then finds the new session in the store, and nothing of an earlier one. The caller has
// the claim on the ClientID.
func (c *commonStore) keepFirst(ctx context.Context, s *session, epoch uint64, expiry uint32,
	present bool,
) error {
	if expiry == 0 || (!s.writeIfNew(epoch, expiry) && !c.log.fails()) {
		return nil
	}
	if err := c.n.b.flushStore(ctx); err != nil {
		if !present {
			s.end()
		}
		return fmt.Errorf("%w: %w", errStoreAway, err)
	}
	return nil
}

func (h commonHomes) canWrite() bool { return h.n.keeper.canWrite() }
