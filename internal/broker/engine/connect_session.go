package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// attachment is a CONNECT on its way from the authentication to the CONNACK. The steps of attach
// fill in its fields.
type attachment struct {
	b        *Broker
	c        *Conn
	packet   *packets.Connect
	settings *ConnectSettings
	creator  fsm.Creator
	connAck  []byte
	will     *Will // nil if the client has none

	old      *Session // the client's earlier session on this node; nil if there is none
	replaces bool     // the client has a session on some node
	epoch    uint64   // of the claim; 0 without a cluster

	s       *Session // the session that the connection gets
	present bool     // s is the earlier session
}

// attach attaches the connection to the client's session, which it finds, fetches or creates, and
// answers with CONNACK.
func (b *Broker) attach(ctx context.Context, c *Conn, p *packets.Connect, settings *ConnectSettings,
	assigned bool, creator fsm.Creator,
) error {
	release, err := b.sessions.Claim(ctx, p.ClientID)
	if err != nil {
		return &errs.Error{
			ReasonCode: packets.ServerBusy,
			Reason:     "another connection of this client is being set up",
		}
	}
	defer release()
	a := attachment{b: b, c: c, packet: p, settings: settings, creator: creator}
	a.connAck, err = c.encodeConnAck(p, settings, assigned)
	if err != nil {
		return err // a CONNACK that the client cannot receive must not change its session
	}
	a.will = newWill(c, p, settings.Will)
	a.old = b.sessions.Wake(p.ClientID)
	if err := a.checkCreator(); err != nil {
		return err
	}
	a.replaces = b.hasSession(p.ClientID)
	if err := a.checkRoom(); err != nil {
		return err
	}
	if b.cluster == nil {
		return a.connect(ctx)
	}
	evicted := b.watchEviction()
	err = a.claimAndConnect(ctx)
	if err != nil && a.will != nil && a.will.epoch != 0 &&
		!b.cluster.node.CancelRefusedWill(a.will, evicted) {
		return WithWillInDoubt(err)
	}
	return err
}

// checkCreator refuses a client whose ClientID belongs to another principal.
func (a *attachment) checkCreator() error {
	if a.old != nil && !a.old.createdBy().Admits(a.creator) {
		return ErrOtherPrincipal
	}
	return nil
}

// checkRoom refuses a client that needs a new session while a limit is reached. It comes before the
// claim, so that such a client costs the cluster nothing.
func (a *attachment) checkRoom() error {
	id := a.packet.ClientID
	switch {
	case a.replaces:
		return nil
	case !a.b.mayCreateSession(id):
		return errTooManySessions
	case a.c.local != nil || !a.isPersistent(): // the rest is for persistent clients
	case a.b.limits.RefusesLasting():
		return errOnlyReserve
	case a.b.isStoreFarOverLimit(id):
		return errStoreFull
	}
	return nil
}

func (a *attachment) isPersistent() bool { return a.settings.SessionExpiryInterval > 0 }

// claimAndConnect is connect in a cluster. It first claims the ClientID, which also fetches the
// session from another node. If the CONNECT is refused after that, it withdraws the claim.
func (a *attachment) claimAndConnect(ctx context.Context) (err error) {
	p := a.packet
	claim := fsm.Claim{ClientID: p.ClientID, CleanStart: p.CleanStart, By: a.creator}
	if a.c.local != nil {
		claim.Follows = new(a.c.local.LastClaim())
	}
	expiry := a.settings.SessionExpiryInterval
	a.epoch, a.old, err = a.b.cluster.node.Claim(ctx, claim, expiry, a.will)
	if err != nil {
		return errs.WithCode(err, packets.ServerUnavailable)
	}
	// If the session was only in the shared store, the cluster did not know its creator.
	err = a.checkCreator()
	if err == nil {
		err = a.connect(ctx)
	}
	if err != nil {
		a.b.withdrawClaim(p.ClientID, a.epoch, a.old == nil)
	}
	return err
}

// connect takes the session, stores what the CONNACK promises, and sends the CONNACK.
func (a *attachment) connect(ctx context.Context) error {
	if err := a.take(ctx); err != nil {
		return err
	}
	if err := a.storeSession(ctx); err != nil {
		return err
	}
	if err := a.cancelDelayedWill(ctx); err != nil {
		return a.refuse(err)
	}
	if a.will != nil {
		a.b.journal.steps().StoreWill(ctx, a.s, a.will, a.c.durability)
	}
	err := a.accept()
	if err != nil && a.will != nil {
		a.will.unstore()
	}
	return err
}

// refuse ends the session if this CONNECT has created it, and returns err.
func (a *attachment) refuse(err error) error {
	if !a.present {
		a.s.End()
	}
	return err
}

// take ends the client's old connection, and finds or creates the session.
func (a *attachment) take(ctx context.Context) (err error) {
	b, id := a.b, a.packet.ClientID
	a.s, a.present, err = b.takeSession(ctx, id, a.creator, a.old, a.packet.CleanStart, a.replaces)
	if err != nil {
		return err
	}
	a.c.readExtras().admission.SessionCounted(a.present)
	if ctx.Err() != nil { // without ctx, nobody has waited for the end of the old connection
		return a.refuse(&errs.Error{
			ReasonCode: packets.ServerUnavailable,
			Reason:     "the connection was told to end while it was being set up",
		})
	}
	if a.isPersistent() && !a.present && b.isStoreFailing(id) && b.journalOf(id).KVWriter().Full() {
		// The journal has no space for new sessions while the store fails.
		return a.refuse(ErrStoreUnavailable)
	}
	return nil
}

// storeSession returns when the store and the cluster know that the client has connected, and the
// first messages of the session are in memory.
func (a *attachment) storeSession(ctx context.Context) error {
	store := a.b.journal.steps()
	expiry := a.settings.SessionExpiryInterval
	if err := store.StoreNew(ctx, a.s, a.epoch, expiry, a.present); err != nil {
		return err
	}
	if a.present {
		if err := a.c.authorizeResumed(ctx, a.s); err != nil {
			return err
		}
	} else if a.b.cluster != nil {
		if err := a.b.cluster.node.AwaitReplaced(ctx, a.s, a.epoch, expiry); err != nil {
			return a.refuse(errs.WithCode(err, packets.ServerUnavailable))
		}
	}
	store.StoreConnected(ctx, a.s, expiry, a.creator)
	// Without the entries, a successor would send the broadcasts again as new ones [MQTT-3.3.1-1].
	var hasTaken bool
	a.s.Visit(func() { hasTaken, a.s.hasTaken = a.s.hasTaken, false })
	if a.b.cluster != nil && (a.s.prolong(expiry) || hasTaken) {
		_ = a.s.flushJournal(ctx, a.c.durability) // a store that fails gets the change later
	}
	a.s.Visit(func() { a.s.queue.awaitFirstPage(ctx) })
	return nil
}

// accept attaches the connection to the session, and sends the CONNACK and the queued messages.
func (a *attachment) accept() error {
	b, c, s := a.b, a.c, a.s
	s.lock()
	if !s.place.holdsClaim(a.epoch) {
		// Another node has claimed the ClientID, or the cluster has evicted this node. If that
		// happens from now on, the connection is already attached to the session, and is fenced.
		s.unlock()
		return a.refuse(ErrSuperseded)
	}
	if ban := c.banned(); ban != nil {
		// The client was banned while it was connecting. A later ban finds the connection.
		s.unlock()
		return a.refuse(ban.Refusal())
	}
	if !s.enter(PhaseOwned) {
		// The session has expired, because its previous connection took too long to end.
		s.unlock()
		return &errs.Error{
			ReasonCode: packets.ServerBusy,
			Reason:     "the session ended while it was being taken; connect again",
		}
	}
	a.link()
	a.tellLoss()
	if a.present && c.version != packets.V31 {
		setSessionPresent(a.connAck)
	}
	a.beginSending()
	s.resumeRetained()
	released := s.queue.Released()
	durable := s.durable
	s.sendNow(b.Nano())
	s.unlock()

	c.established = true
	c.resendPubRels(released, durable)
	c.beginGivenSubscriptions() // so that a message that is published after the CONNACK arrives
	c.Flush()
	c.logConnected(a.packet, a.present)
	c.observeConnected(a.present, a.packet.CleanStart)
	return nil
}

// link makes the session and the connection know each other. The caller holds the session's lock.
func (a *attachment) link() {
	c, s := a.c, a.s
	s.stopExpiry()
	s.conn = c
	s.resumed = a.present
	s.expiry = a.settings.SessionExpiryInterval
	s.will = a.will
	s.place.serve(a.epoch)
	s.creator.set(s.creatorAfter(a.creator))
	s.limits = c.limits
	s.renewLimits()
	s.queue.SetLimits(&s.limits.Core)
	s.countInQuota()
	c.since = a.b.nextSince()
	c.s = s
	c.will = a.will != nil
	unchecked := s.rightsStamp == 0 && s.subs.Len() > 0 && a.b.access.HasAuthorizer()
	c.setAuthorized(c.check.epoch, c.who.Load())
	if unchecked { // an operator has added a subscription since authorizeResumed
		c.outdateRights()
	}
	s.storeOnConnect()
	a.b.journal.steps().Attached(s)
}

// creatorAfter returns the creator of the session once a CONNECT is accepted. A session that
// belongs to nobody gets the principal of that CONNECT. The caller holds s.mu.
func (s *Session) creatorAfter(connecting fsm.Creator) fsm.Creator {
	return s.creator.get().ResumedBy(connecting)
}

// beginSending adds the CONNACK to the outbox, and lets the queue send behind it [MQTT-3.2.0-1].
// The caller holds the session's lock.
func (a *attachment) beginSending() {
	c, p := a.c, a.packet
	c.mu.Lock()
	c.out.Append(a.connAck)
	c.mu.Unlock()
	var bridgeSince int64
	if c.isUplink() {
		bridgeSince = a.b.Nano()
	}
	a.s.queue.Attach(core.Conn{
		BridgeSince:       bridgeSince,
		Taker:             c.local,
		Intercept:         a.b.hooks.InterceptDeliver != nil,
		UseLocks:          a.b.cluster != nil,
		Version:           p.ProtocolVersion,
		ReceiveMaximum:    min(p.Properties.ReceiveMaximum.Or(65535), c.limits.InFlight),
		MinimumWindow:     c.minimumWindow(p),
		Mount:             c.mount,
		Topics:            a.settings.Topics,
		MaximumPacketSize: int(p.Properties.MaximumPacketSize.Or(0)),
		TopicAliasMaximum: min(p.Properties.TopicAliasMaximum.Or(0), c.limits.OutboundTopicAliases),
	})
	a.s.queue.StartCatchUp(a.b.Nano())
	a.s.resumeReaders()
	a.s.setGate()
	a.s.setOnline(true)
}

// withdrawClaim withdraws the claim of a refused CONNECT. begun says that it has found no session.
func (b *Broker) withdrawClaim(id string, epoch uint64, begun bool) {
	w := fsm.Withdrawal{ClientID: id, After: epoch - 1}
	if begun {
		w.Begun = epoch
	}
	b.cluster.node.Withdraw(w)
}

// cancelDelayedWill cancels the will of the client's last connection if it is still delayed, and
// waits for wills that are due. After this, the CONNECT is refused only if the client connects
// again at the same time.
func (a *attachment) cancelDelayedWill(ctx context.Context) error {
	b, s := a.b, a.s
	if b.cluster == nil {
		b.wills.publishPending(s.clientID)
		b.wills.replaceOutlasting(s.clientID)
	} else if err := b.cluster.node.Accept(ctx, s.clientID, a.epoch); err != nil {
		return err
	}
	s.lock()
	w := s.will
	s.unlock()
	if w == nil {
		return nil
	}
	w.replaced()
	// A crash after the CONNACK must not publish it [MQTT-3.1.3-9]. For a new will, StoreWill
	// waits.
	if a.will == nil && b.localWriter != nil && !b.localWriter.Fails() {
		_ = b.journal.flush(ctx, a.c.durability) // a store that fails gets the change later
	}
	return nil
}

// takeSession returns the client's session, after it has ended the connection that uses it. If old
// is nil or has ended, it creates a new session for creator; replaces says that the client had one.
// The caller holds the ClientID; see Sessions.Claim.
func (b *Broker) takeSession(ctx context.Context, id string, creator fsm.Creator, old *Session,
	cleanStart, replaces bool,
) (s *Session, present bool, err error) {
	if old != nil {
		switch over, err := b.CloseOldConn(ctx, old, cleanStart); {
		case err != nil:
			return nil, false, err
		case !over:
			if err := old.CatchUp(ctx); err != nil {
				return nil, false, err
			}
			old.Activate()
			return old, true, nil
		case old.IsElsewhere():
			return nil, false, ErrSuperseded
		}
	}
	if left := b.sessions.Wake(id); left != nil && left != old { // from an earlier move
		left.Abandon()
		if _, err := b.CloseOldConn(ctx, left, true); err != nil {
			return nil, false, err
		}
	}
	s = b.newSession(id)
	s.began = monitor.BeganFirst
	if cleanStart {
		s.began = monitor.BeganCleanStart
	}
	b.journal.steps().Created(s)
	if !s.countNewInQuota(replaces) {
		return nil, false, errTooManySessions
	}
	s.creator.set(creator) // the first record in a store must have it
	b.sessions.put(s)
	return s, false, nil
}

// CloseOldConn ends the session's connection, if there is one, after its reader has handled the
// packets that have arrived (see Conn.drainInput). It also ends the session if discard is set or
// the session was to end with the connection, and reports whether the session has ended. When
// CloseOldConn returns, the old connection no longer uses the session. Its error is that of
// AwaitCleared.
func (b *Broker) CloseOldConn(ctx context.Context, s *Session, discard bool,
) (over bool, err error) {
	if !b.closeConn(ctx, s, s.currentConn(), discard) {
		return false, nil
	}
	return true, s.AwaitCleared(ctx) // otherwise a message could match it, and count as delivered
}

// closeConn is CloseOldConn for the connection c, which may be nil, except that it does not wait
// for the end of the session. If the session has another connection by now, that one stays.
func (b *Broker) closeConn(ctx context.Context, s *Session, c *Conn, discard bool) (over bool) {
	if c != nil {
		c.drainInput(ctx)
	}
	s.lock()
	if s.conn != nil && s.conn != c {
		s.unlock()
		return false
	}
	s.takeConn()
	// The session keeps the will, since the new CONNECT may be refused.
	old, w := s.readExtras().oldConn, s.will
	if s.cleared != nil {
		s.unlock()
		return true
	}
	over = discard || s.expiry == 0
	if !over {
		s.awaitConnect()
	}
	s.unlock()
	if old != nil {
		old.kick(closeReason{code: packets.SessionTakenOver, reason: reasonTakenOver})
		if old.awaitStopped(ctx, CloseTimeout) {
			s.Visit(func() {
				s.ensureExtras().oldConn = nil
				s.releaseExtras()
			})
			if w != nil && (!old.will || old.suppressesWill() ||
				b.cfg.Compatibility.NoWillOnTakeover) {
				w.cancelByClient() // the client has sent DISCONNECT, or has reconnected
				w = nil
			}
		}
	}
	if w != nil {
		w.ConnectionEnded(over)
	}
	if over {
		s.End()
	}
	return over
}

// A session belongs to the principal that created it (MQTT 5.0, section 5.4.2). A client with the
// same ClientID and another principal is refused; the session and its connection stay as they
// are. A re-authentication as another principal ends the connection. The principal's name is
// stored with the session. In a cluster, it is replicated when a node claims a client.

// setPrincipal sets the authenticated principal of the connection, which is also the creator of a
// new session.
func (c *Conn) setPrincipal(p *access.Principal) {
	c.principal = p
	if p.Tenant != "" {
		c.ensureExtras().tenant = p.Tenant
	}
}

// creator returns what a session records if the connection creates it.
func (c *Conn) creator() fsm.Creator {
	creator := fsm.Creator{Queue: c.principal.Limits.Queue(), Tenant: c.principal.Tenant}
	switch p := c.principal; {
	case c.b.cfg.AnyPrincipal:
	case !p.RealmOrNone().AnySession:
		creator.Known, creator.Name = true, p.StoredName()
		creator.Guest = p.Standing.IsGuest
	default:
		creator.Name = p.Standing.Owner
	}
	return creator
}

// ErrOtherPrincipal refuses a client with the ClientID of another principal.
var ErrOtherPrincipal = &errs.Error{
	ReasonCode: packets.NotAuthorized,
	Reason:     "the Client Identifier belongs to another user",
}

// setCreator sets the creator of a session that was restored or moved here. The queue has the
// limits of that principal until the client connects. No other goroutine knows the session yet.
func (s *Session) setCreator(c fsm.Creator) {
	s.creator.set(c)
	if c.Queue == (fsm.QueueLimits{}) {
		return
	}
	s.renewLimits()
	s.queue.SetLimits(&s.limits.Core)
}

func (s *Session) createdBy() fsm.Creator {
	s.lock()
	defer s.unlock()
	return s.creator.get()
}

// ErrSuperseded refuses a CONNECT while the client has connected to another node at the same
// time. CONNACK cannot have the reason code Session taken over. A successful CONNACK with Session
// Present 0 would make the client delete its own session state.
var ErrSuperseded = &errs.Error{
	ReasonCode: packets.ServerBusy,
	Reason:     "the client has connected to another node meanwhile",
}

// errStillEnding refuses a CONNECT while the end of the client's last session is not complete.
var errStillEnding = &errs.Error{
	ReasonCode: packets.ServerUnavailable,
	Reason:     "the last session of the client is still ending; connect again later",
}

// ErrStoreUnavailable refuses the CONNECT of a persistent session while the store fails.
var ErrStoreUnavailable = &errs.Error{
	ReasonCode: packets.ServerUnavailable,
	Reason:     "the store that keeps sessions fails; connect again later",
}

// minimumWindow returns core.Conn.MinimumWindow. The application, and a client that has asked for a
// Receive Maximum, get a fixed window: they may wait for that many messages before they acknowledge
// any.
func (c *Conn) minimumWindow(p *packets.Connect) uint16 {
	if c.local != nil || p.Properties.ReceiveMaximum.Or(65535) < 65535 {
		return 0
	}
	return c.limits.InFlightMinimum
}
