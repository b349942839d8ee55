package engine

import "context"

// A session that comes from another node, by a move or by an inheritance, replaces what this node
// has of the client. Both may happen at the same time: if the home of a moving session is lost,
// this node may be the heir. These rules hold in every order of the two:
//
//   - The inherited session stays. It may have messages that nobody else has.
//   - The local deliveries to a ClientID (package dedup) belong to the session that lives. A
//     session that comes here forgets all earlier ones, and a session that no longer lives neither
//     adds nor removes any.

// putArriving makes a session that is moving here the session of its client. It returns
// errMoveAgain if this node has become the heir. The session must not have subscriptions yet.
func (n *clusterState) putArriving(s *session) error {
	old := n.b.sessions.get(s.clientID) // before the check, so that it is not the inherited one
	if n.state.IsHome(n.name(), s.clientID) {
		return errMoveAgain
	}
	if old != nil { // from an earlier move
		old.abandon()
	}
	s.enrol()
	// If the inheritance has begun meanwhile, it has not seen s. Then s must collect nothing.
	if !n.b.sessions.putAfter(old, s) || n.state.IsHome(n.name(), s.clientID) {
		return errMoveAgain
	}
	s.forgetEarlierDeliveries()
	return nil
}

// putInherited makes an inherited session the session of its client, in place of old, which was
// abandoned or is nil.
func (n *clusterState) putInherited(old, s *session) {
	for !n.b.sessions.putAfter(old, s) {
		if old = n.b.sessions.get(s.clientID); old == nil {
			continue
		}
		if old.isAtHome() {
			s.abandon() // the client has a new session
			return
		}
		old.abandon()
	}
}

// awaitInherited returns when no adoption will replace the session of a client any more. It returns
// errStoreAway if the adoption of the session has to wait for the shared store.
func (n *clusterNode) awaitInherited(ctx context.Context, id string) error {
	var step uint64
	if o := n.state.Owner(id); o != nil && o.Home == n.name() {
		step = o.Since
	}
	// The replicated state names the heir before the adoption is queued.
	if err := n.adoptions.awaitTaken(ctx, step); err != nil {
		return err
	}
	if err := n.adoptions.awaitReadable(ctx); err != nil {
		return err
	}
	if step > n.adoptions.done.Load() {
		return errStoreAway
	}
	return nil
}

// isAtHome reports whether the session is complete on this node, and stays here.
func (s *session) isAtHome() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase == phaseHome
}

// forgetEarlierDeliveries forgets the local deliveries to earlier sessions of the client on this
// node. Their messages are not in s, so s must take them if they come again.
func (s *session) forgetEarlierDeliveries() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.phase.lives() {
		s.b.cluster.state.Delivered.ForgetLocalOf(s.clientID)
	}
}

// belongToTerm sets the term of this node in which it has inherited the session.
func (s *session) belongToTerm(term uint64) { s.membership.Store(term) }
