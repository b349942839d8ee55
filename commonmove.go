package shoal

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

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
// From a lost node, a session is read from the store. The heir first raises the Fence of its
// Space, and then reads it.
//
// A node whose write was refused because of a smaller Fence may not know yet that it has lost the
// session. If the session has moved to a live node, that node has the messages, or waits for them
// as well, so this node acknowledges them. If a node was lost, it does not.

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

// storeAtHome lets the old home store the messages that this node has collected and accepted. They
// may still be on their way to the old home, which would drop them after the move. If this node
// were then lost before its commit, nobody would have them.
func (n *clusterNode) storeAtHome(ctx context.Context, s *session, home string) error {
	s.mu.Lock()
	s.move = new(move)
	hasMore := s.core.Last() > s.brought
	s.mu.Unlock()
	if !hasMore {
		return nil
	}
	_, err := n.callHome(ctx, s.clientID, home, request(callStore))
	return err // if the home was lost, the replicated log refuses the move
}

// serveStore answers callStore.
func (n *clusterNode) serveStore(ctx context.Context) ([]byte, error) {
	if !n.up.Load() {
		return nil, errNotUp
	}
	if err := n.gather(ctx); err != nil {
		return nil, err
	}
	// If the store fails, the messages are refused, and the session may move nevertheless.
	_ = n.b.journal.flush(ctx, DurabilityQuorum)
	return record.New(), ctx.Err()
}

// settleCommon is settleHere for nodes that share a store.
func (n *clusterNode) settleCommon(ctx context.Context, s *session, m fsm.Move) error {
	if s != nil {
		s.mu.Lock()
		if !s.phase.lives() {
			s.mu.Unlock()
			s.moveEnds(packets.ServerUnavailable)
			return errOutclaimed
		}
		s.mu.Unlock()
		m.From = s.brought // no Tail, because the entries are in the store
	}
	done := make(chan error, 1)
	n.c.ProposeAsync(m.Command(), func(result any, err error) {
		done <- n.settled(s, m.ClientID, m.Epoch, result, err)
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", errUndecided, ctx.Err())
	}
}

// settled handles the result of a move. s is nil if the session is new.
func (n *clusterNode) settled(s *session, id string, epoch uint64, result any, err error) error {
	o := n.state.Owner(id)
	moved := n.hasMoved(id, epoch, result, err)
	if errors.Is(err, ErrResultUnknown) {
		err = nil
	}
	switch {
	case moved && s == nil:
		return nil
	case moved:
		n.moveIn(s, o, epoch)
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

// moveIn stores a session whose home is now this node. o is its present owner.
func (n *clusterNode) moveIn(s *session, o *fsm.Owner, epoch uint64) {
	s.mu.Lock()
	m := s.move
	s.move = nil
	if m == nil || o == nil || o.Settled != epoch || !s.enter(phaseHome) {
		s.mu.Unlock()
		if m != nil {
			for _, a := range m.end() {
				a.finish(packets.ServerUnavailable)
			}
		}
		return
	}
	s.epoch, s.held, s.fence = epoch, epoch, fenceOf(o)
	s.durable = true
	n.b.journal.common.writeWhole(s)
	if s.conn == nil && s.timer == nil {
		s.awaitConnect() // it may have timed out
	}
	s.mu.Unlock()
	for _, a := range m.end() {
		n.b.journal.common.enqueue(a)
	}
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

// goesOn reports whether this node is still the home of a session and has its latest state, so
// that the session need not be read.
func (n *clusterNode) goesOn(s *session) bool {
	o := n.state.Owner(s.clientID)
	s.mu.Lock()
	defer s.mu.Unlock()
	return o != nil && o.Home == n.self.Name && fenceOf(o) == s.fence && s.phase.lives()
}

// loaded replaces the replicated state of a session, which has no messages, by what was read from
// the store. The client may have connected to a lost home after the last change that the store has.
func loaded(in *inherited, kept *fsm.Session) {
	if in.Served > kept.Epoch {
		kept.Away = 0
	}
	if kept.Away == 0 {
		kept.Doubt = kept.Top
	}
	if in.Kept != nil {
		kept.Noted = in.Kept.Noted
	}
	in.Kept = kept
}

// loaders is the number of sessions that are read at the same time.
const loaders = 32

// loadInherited reads the sessions of an adoption from the store. While the store fails, it
// waits. It removes from the list those that are not in the store, because their first CONNECT
// was never answered, and those that this node already has.
func (n *clusterNode) loadInherited(a *adoption) {
	began := time.Now()
	// kept for canNotRead, since loadOne replaces it
	agreed := make([]*fsm.Session, len(a.sessions))
	for i := range a.sessions {
		agreed[i] = a.sessions[i].Kept
	}
	failed := func() {
		if n.hasWaited(began) {
			n.adoptions.canNotRead(agreed)
		}
	}
	defer n.adoptions.canRead()
	made := make([]bool, len(a.sessions))
	next := make(chan int)
	var wg sync.WaitGroup
	for range min(loaders, len(a.sessions)) {
		wg.Go(func() {
			for i := range next {
				made[i] = n.loadOne(&a.sessions[i], failed)
			}
		})
	}
	for i := range a.sessions {
		next <- i
	}
	close(next)
	wg.Wait()
	var list []inherited
	for i := range a.sessions {
		if made[i] {
			list = append(list, a.sessions[i])
		}
	}
	a.sessions = list
}

// loadPatiently reads one session. It gives up when the store has not sent anything for
// storePatience. A session with many messages may take longer over a slow link. Nobody should wait
// for that, so it calls late after each record.
func (n *clusterNode) loadPatiently(in *inherited, late func()) (*fsm.Session, error) {
	ctx, cancel := context.WithCancel(n.life)
	defer cancel()
	silent := time.AfterFunc(storePatience, cancel)
	defer silent.Stop()
	return n.b.journal.common.load(ctx, in.ClientID, fenceOf(&in.Owner), func() {
		silent.Reset(storePatience)
		late()
	})
}

// loadOne reads one session. It repeats this until the store answers, or the session no longer
// belongs to this node. It calls failed after each attempt that fails.
func (n *clusterNode) loadOne(in *inherited, failed func()) bool {
	if s := n.b.sessions.get(in.ClientID); s != nil && n.goesOn(s) {
		return false
	}
	for began, said := time.Now(), false; ; said = true {
		if n.life.Err() != nil || fenceOf(n.state.Owner(in.ClientID)) != fenceOf(&in.Owner) {
			return false
		}
		kept, err := n.loadPatiently(in, failed)
		switch {
		case errors.Is(err, errTakenOver) && time.Since(began) > staleLimit:
			// Usually the replicated log says much earlier that this node was given up. Until then,
			// the messages that are held for the session must not be acknowledged.
			return false
		case err == nil && kept == nil:
			n.sessionEnded(in.ClientID, 0)
			return false
		case err == nil:
			loaded(in, kept)
			return true
		}
		failed()
		if !said {
			n.b.log.Error("cannot read a session from the store; retrying",
				"client_id", in.ClientID, "error", err)
		}
		select {
		case <-time.After(storeRetry):
		case <-n.life.Done():
		}
	}
}

// atHomeInStore creates a session whose home is this node but which is only in the store, because
// the CONNECT that was to move it here has timed out.
func (n *clusterNode) atHomeInStore(ctx context.Context, in *inherited) (*session, error) {
	// the session may have ended here
	if err := n.b.journal.flush(ctx, DurabilityQuorum); err != nil {
		return nil, n.storeAway(err)
	}
	kept, err := n.b.journal.common.load(ctx, in.ClientID, fenceOf(&in.Owner), func() {})
	switch {
	case errors.Is(err, errTakenOver) || (err == nil && kept == nil):
		return nil, nil
	case err != nil:
		return nil, n.storeAway(err)
	}
	loaded(in, kept)
	s := n.makeInherited(in)
	s.adoptionEnds()
	return s, nil
}

// storeAway returns the error for a CONNECT whose session the journal could not read or write.
func (n *clusterNode) storeAway(err error) error {
	if n.b.journal.common == nil {
		return err
	}
	return fmt.Errorf("%w: %w", errStoreAway, err)
}

// errStoreAway refuses the CONNECT of a persistent session while the store fails.
var errStoreAway = &Error{
	ReasonCode: packets.ServerUnavailable,
	Reason:     "the store that keeps sessions fails; connect again later",
}

// keepFirst stores a new persistent session before its CONNECT is answered. If this node is lost,
// the heir then finds the new session in the store, and nothing of an earlier one. The caller has
// the claim on the ClientID.
func (b *Broker) keepFirst(ctx context.Context, s *session, epoch uint64, e *ConnectEvent,
	present bool,
) error {
	if b.journal == nil || b.journal.common == nil || e.SessionExpiryInterval == 0 {
		return nil
	}
	s.mu.Lock()
	isNew := !s.durable && s.phase.lives()
	if isNew {
		s.epoch, s.fence, s.expiry = epoch, fenceOf(b.cluster.state.Owner(s.clientID)),
			e.SessionExpiryInterval
		s.setDurable(true)
		s.b.journal.whole(s)
	}
	s.mu.Unlock()
	if !isNew && !b.journal.common.health.fails() {
		return nil
	}
	if err := b.journal.flush(ctx, DurabilityQuorum); err != nil {
		if !present {
			s.end()
		}
		return fmt.Errorf("%w: %w", errStoreAway, err)
	}
	return nil
}
