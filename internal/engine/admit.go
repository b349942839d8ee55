package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// admit attaches the connection to the client's session, which it finds, fetches or creates, and
// answers with CONNACK.
func (b *Broker) admit(ctx context.Context, c *conn, p *packets.Connect, e *Terms,
	assigned bool,
) (err error) {
	release, err := b.sessions.claim(p.ClientID, ctx.Done())
	if err != nil {
		return &Error{
			ReasonCode: packets.ServerBusy,
			Reason:     "another connection of this client is being set up",
		}
	}
	defer release()
	if _, err := c.encodeAnswer(c.connAck(p, e, assigned, false)); err != nil {
		return err // a CONNACK that the client cannot receive must not change its session
	}
	w := newWill(b, c, p, e.Will)
	var epoch uint64
	old := b.sessions.get(p.ClientID)
	if old != nil && !old.createdBy().Admits(c.creator) {
		return errNotYours
	}
	if old == nil && !b.mayMakeSession(p.ClientID, c.creator) {
		return errTooManySessions // before the claim
	}
	if b.cluster != nil {
		removed := b.nodeRemoved()
		defer func() {
			if err != nil && w != nil && w.epoch != 0 && !b.cluster.node.voidRefused(w, removed) {
				err = withWillInDoubt(err)
			}
		}()
		claim := fsm.Claim{ClientID: p.ClientID, CleanStart: p.CleanStart, By: c.creator}
		if c.own != nil {
			claim.Follows = new(c.own.lastClaim())
		}
		if epoch, old, err = b.cluster.node.claim(ctx, claim, e.SessionExpiryInterval, w); err != nil {
			return refusal(err, packets.ServerUnavailable)
		}
		if old != nil && !old.createdBy().Admits(c.creator) {
			// The session was only in the shared store, so the cluster did not know its owner.
			return errNotYours
		}
	}
	s, present, err := b.takeSession(ctx, p.ClientID, c.creator, old, p.CleanStart)
	if err != nil {
		return err
	}
	if ctx.Err() != nil { // without ctx, nobody has waited for the end of the old connection
		if !present {
			s.end()
		}
		return &Error{
			ReasonCode: packets.ServerUnavailable,
			Reason:     "the connection was told to end while it was being set up",
		}
	}
	if log := b.journal.storeLog(); log != nil && e.SessionExpiryInterval > 0 && !present &&
		log.full() {
		s.end()
		return errStoreAway // the journal has no room for new sessions while the store fails
	}
	store := b.journal.steps()
	if err := store.keepFirst(ctx, s, epoch, e.SessionExpiryInterval, present); err != nil {
		return err
	}
	if present {
		c.resumeRights(ctx, s)
	}
	store.keepConnected(ctx, s)
	if err := b.endDelay(ctx, s, epoch); err != nil {
		if !present {
			s.end()
		}
		return err
	}
	if w != nil {
		store.keepWill(ctx, s, e.SessionExpiryInterval, w, c.durability)
	}
	defer func() {
		if err != nil && w != nil {
			w.withdraw()
		}
	}()
	ack := c.connAck(p, e, assigned, present)

	s.mu.Lock()
	if b.cluster != nil && !b.cluster.state.Holds(b.cluster.name(), s.clientID, epoch) {
		// Another node has claimed the ClientID, or the cluster has removed this node. If that
		// happens from now on, the connection is already attached to the session, and is fenced.
		s.mu.Unlock()
		return errOutclaimed
	}
	if !s.enter(phaseHome) {
		// The session has expired, because its previous connection took too long to end.
		s.mu.Unlock()
		return &Error{
			ReasonCode: packets.ServerBusy,
			Reason:     "the session ended while it was being taken; connect again",
		}
	}
	s.stopExpiry()
	s.conn, s.expiry, s.will, s.epoch, s.held = c, e.SessionExpiryInterval, w, epoch, epoch
	if !s.creator.Known && s.creator.Tenant == "" {
		s.creator = c.creator
	}
	s.creator.Queue = c.creator.Queue
	s.limits = c.limits
	s.core.SetLimits(&c.limits.core)
	s.enrol() // a session from another node may belong to a tenant that was not known here
	if b.cluster != nil {
		c.since = b.cluster.moments.Next()
	}
	c.s, c.will = s, w != nil
	c.setRights(c.clearance.epoch, c.who.Load())
	s.keepOn()
	store.attached(s)
	c.appendPacket(ack)
	s.core.Attach(core.Conn{
		Taker:             c.own,
		Ask:               b.hooks.InterceptDeliver != nil,
		Contest:           b.cluster != nil,
		Version:           p.ProtocolVersion,
		ReceiveMaximum:    min(int(p.Properties.ReceiveMaximum.Or(65535)), int(c.limits.InFlight)),
		Mount:             c.mount,
		MaximumPacketSize: int(p.Properties.MaximumPacketSize.Or(0)),
		TopicAliasMaximum: min(p.Properties.TopicAliasMaximum.Or(0), c.limits.OutboundTopicAliases),
	})
	s.setOnline(true)
	released, kept := s.core.Released(), s.durable
	s.pump(b.nano())
	s.mu.Unlock()

	c.established = true
	c.resumeRels(released, kept)
	c.flush()
	b.log.Debug("client connected", "client_id", c.clientID, "version", p.ProtocolVersion,
		"session_present", present)
	c.observeConnected(present, p.CleanStart)
	s.refreshGroups()
	c.kickBanned() // if the client was banned meanwhile
	return nil
}

// endDelay makes the will of the client's last connection void if it is still delayed, and waits
// for wills that are due. After this, the CONNECT is refused only if the client connects again at
// the same time.
func (b *Broker) endDelay(ctx context.Context, s *session, epoch uint64) error {
	if b.cluster == nil {
		b.wills.publishOrphans(s.clientID)
		b.wills.replaceRefused(s.clientID)
	} else if err := b.cluster.node.accept(ctx, s.clientID, epoch); err != nil {
		return err
	}
	s.mu.Lock()
	w := s.will
	s.mu.Unlock()
	if w != nil {
		w.replaced()
	}
	return nil
}

// takeSession returns the client's session, after it has ended the connection that uses it. If
// old is nil or has ended, it creates a new session for the creator m. The caller has the claim
// on the ClientID.
func (b *Broker) takeSession(ctx context.Context, id string, m fsm.Creator, old *session,
	cleanStart bool,
) (s *session, present bool, err error) {
	if old != nil {
		switch over, err := b.evict(ctx, old, cleanStart); {
		case err != nil:
			return nil, false, err
		case !over:
			return old, true, nil
		case old.isElsewhere():
			return nil, false, errOutclaimed
		}
	}
	if left := b.sessions.get(id); left != nil && left != old { // from an earlier move
		left.abandon()
		if _, err := b.evict(ctx, left, true); err != nil {
			return nil, false, err
		}
	}
	s = b.newSession(id)
	b.journal.steps().created(s)
	if !s.enrolNew(m) {
		return nil, false, errTooManySessions
	}
	b.sessions.put(s)
	return s, false, nil
}

// evict ends the session's connection, if there is one, after its reader has handled the packets
// that have arrived (see hearout.go). It also ends the session if discard is set or the session
// was to end with the connection, and reports whether the session has ended. When evict returns,
// the old connection no longer uses the session. Its error is that of awaitCleared.
func (b *Broker) evict(ctx context.Context, s *session, discard bool) (over bool, err error) {
	s.mu.Lock()
	c := s.conn
	s.mu.Unlock()
	if !b.evictConn(ctx, s, c, discard) {
		return false, nil
	}
	return true, s.awaitCleared(ctx) // otherwise a message could match it, and count as delivered
}

// evictConn is evict for the connection c, which may be nil, except that it does not wait for the
// end of the session. If the session has another connection by now, that one stays.
func (b *Broker) evictConn(ctx context.Context, s *session, c *conn, discard bool) (over bool) {
	if c != nil {
		c.hearOut(ctx)
	}
	s.mu.Lock()
	if s.conn != nil && s.conn != c {
		s.mu.Unlock()
		return false
	}
	s.takeConn()
	cut, w := s.leaving, s.will // the session keeps the will, since the new CONNECT may be refused
	if s.cleared != nil {
		s.mu.Unlock()
		return true
	}
	over = discard || s.expiry == 0
	if !over {
		s.awaitConnect()
	}
	s.mu.Unlock()
	if cut != nil {
		cut.kick(kicked{code: packets.SessionTakenOver, reason: reasonTakenOver})
		if cut.awaitStopped(ctx, cutOffTime) {
			s.mu.Lock()
			s.leaving = nil
			s.mu.Unlock()
			if w != nil && (!cut.will || b.cfg.Compatibility.NoWillOnTakeover) {
				w.void() // the client has sent DISCONNECT, or has reconnected
				w = nil
			}
		}
	}
	if w != nil {
		w.connectionEnded(over)
	}
	if over {
		s.end()
	}
	return over
}
