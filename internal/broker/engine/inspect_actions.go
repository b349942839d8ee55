package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// This file has the changes that an operator makes. A change of a session is made on its owner
// node, and only while no other node has fetched a part of it. Otherwise the result is
// ErrSessionBusy, and package inspect tries again, at whichever node owns the session then.

// SessionFinder is the part of Node that finds the sessions which this node owns.
type SessionFinder interface {
	// FindSession returns the session of a client whose owner node this is, or nil if it has ended.
	// The caller holds the ClientID; see Sessions.Claim.
	FindSession(ctx context.Context, clientID string) (*Session, error)
	// AwaitFailovers returns when this node has restored the sessions that it has got so far, and
	// those that it gets up to a membership index.
	AwaitFailovers(ctx context.Context, index uint64) error
}

// AwaitSessions returns when Sessions has the sessions that this node has got from failed nodes.
// index is the membership index of a node that may know of a later failure.
func (b *Broker) AwaitSessions(ctx context.Context, index uint64) error {
	if b.cluster == nil {
		return nil
	}
	return b.cluster.node.AwaitFailovers(ctx, index)
}

// OwnedSession returns the session of a client. The error is ErrNoSession if there is none, and
// ErrSessionBusy if this node is not its owner.
//
// It does not wait for the ClientID if the session is here, because a ConnectObserver runs while
// the CONNECT holds it.
func (b *Broker) OwnedSession(ctx context.Context, id string) (*Session, error) {
	if !b.owns(id) {
		return nil, ErrSessionBusy
	}
	s := b.sessions.Wake(id)
	if s != nil && b.cluster != nil { // its queue may not have been read since a failover
		s.Visit(func() { b.cluster.node.Hurry(s.place.Unread()) })
		if err := s.place.AwaitRead(ctx); err != nil {
			return nil, err
		}
		s = b.sessions.Wake(id)
	}
	if s != nil && s.isComplete() {
		return s, nil
	}
	release, err := b.sessions.Claim(ctx, id)
	if err != nil {
		return nil, ctx.Err()
	}
	defer release()
	return b.findSession(ctx, id)
}

func (b *Broker) owns(id string) bool {
	cl := b.cluster
	return cl == nil || cl.IsUp() && cl.State().IsOwner(cl.Name(), id)
}

// isComplete reports whether this node has all of the session.
func (s *Session) isComplete() bool {
	s.lock()
	defer s.unlock()
	return s.isValid() && (s.phase == PhaseOwned || s.phase == PhaseTransferring)
}

// findSession is OwnedSession for a caller that holds the ClientID.
func (b *Broker) findSession(ctx context.Context, id string) (s *Session, err error) {
	switch {
	case !b.owns(id):
		return nil, ErrSessionBusy
	case b.cluster == nil:
		s = b.sessions.Wake(id)
	default:
		s, err = b.cluster.node.FindSession(ctx, id)
		if err != nil {
			return nil, err
		}
	}
	if s == nil || s.HasEnded() {
		if !b.owns(id) {
			return nil, ErrSessionBusy
		}
		return nil, errs.ErrNoSession
	}
	return s, nil
}

// mayChange returns nil if the session is complete here, and no move has started that may still be
// committed. The caller holds s.mu.
func (s *Session) mayChange() error {
	cl := s.b.cluster
	switch {
	case !s.b.Serving():
		return errs.ErrNotServing
	case !s.isValid() || s.phase.Collects() || s.isMoving():
		return ErrSessionBusy
	case !s.place.isOffered():
		return nil
	}
	if p := cl.State().Placement(s.clientID); p != nil && p.Node == cl.Name() {
		return nil // the client has returned here, so the log refuses that move
	}
	return ErrSessionBusy
}

// errProgramSession refuses to change the session of an open durable subscription, which would not
// notice the change.
var errProgramSession = fmt.Errorf("%w: the session belongs to a bridge or Subscription of the "+
	"application, which is open", errs.ErrInvalidArgument)

// beginChange is mayChange for a session that no subscription of the application uses. It returns
// the connection, which may be nil.
func (s *Session) beginChange() (*Conn, error) {
	if err := s.checkStreamChange(); err != nil {
		return nil, err
	}
	s.lock()
	defer s.unlock()
	if s.conn != nil && s.conn.local != nil {
		return nil, errProgramSession
	}
	return s.conn, s.mayChange()
}

// storedSafely is the durability of an operator's changes, and of steps that must not be repeated.
func (b *Broker) storedSafely() ack.Durability { return max(b.durability, ack.DurabilityQuorum) }

// Disconnect closes the connection of the session, with the reason code and the texts of why. It
// also works without a lease.
func (s *Session) Disconnect(ctx context.Context, why *errs.Error) error {
	c := s.currentConn()
	switch {
	case c == nil:
		if _, err := s.beginChange(); errors.Is(err, ErrSessionBusy) {
			return err // the client may be connected to another node in a moment
		}
		return errs.ErrNotConnected
	case c.local != nil:
		return errProgramSession
	}
	c.kick(closeReason{
		code: why.ReasonCode, reason: why.Reason, reference: why.ServerReference, verbatim: true,
	})
	c.awaitStopped(ctx, CloseTimeout) // a hook of this connection may be the caller
	return nil
}

// DeleteSession ends the connection and the session of a client, and returns when that is stored.
func (b *Broker) DeleteSession(ctx context.Context, id string) error {
	// While the ClientID is held, the client cannot resume the session, here or on another node.
	release, err := b.sessions.Claim(ctx, id)
	if err != nil {
		return ctx.Err()
	}
	defer release()
	s, err := b.findSession(ctx, id)
	if err != nil {
		return err
	}
	c, err := s.beginChange()
	switch {
	case err != nil:
		return err
	case b.isStoreFailing(s.clientID) && s.checkPersistent():
		return errCannotStoreChange
	}
	s.ensureHistory().MarkDeleted()
	if c != nil {
		c.kick(closeReason{code: packets.AdministrativeAction, reason: "the session was deleted"})
	}
	if _, err := b.CloseOldConn(ctx, s, true); err != nil {
		return err
	}
	if err := b.journalOf(s.clientID).flush(ctx, b.storedSafely()); err != nil {
		return err
	}
	return s.checkStillOwned()
}

var errCannotStoreChange = &errs.Error{
	ReasonCode: packets.ImplementationSpecificError,
	Reason:     "the broker's store fails, and the change would have to be kept; try again later",
}

// checkStillOwned returns ErrSessionBusy if the cluster has evicted this node. Its successor may
// then have the session without the last change.
func (s *Session) checkStillOwned() error {
	if s.place.IsOutdated() {
		return ErrSessionBusy
	}
	return nil
}

// AwaitStored returns when the changes of the session so far are stored.
func (s *Session) AwaitStored(ctx context.Context) error {
	err := s.flushJournal(ctx, s.b.storedSafely())
	if busy := s.checkStillOwned(); busy != nil {
		return busy
	}
	return err
}

// ClearQueue drops the messages that the client cannot be waiting to complete, and returns their
// number when that is stored.
func (s *Session) ClearQueue(ctx context.Context) (n int, err error) {
	n, err = s.clearQueue(ctx)
	if err != nil {
		return 0, err
	}
	return n, s.AwaitStored(ctx)
}

func (s *Session) clearQueue(ctx context.Context) (int, error) {
	s.lock()
	defer s.unlock()
	if err := s.mayRemove(); err != nil {
		return 0, err
	}
	s.takeMissed()
	clearable := func(e *core.Entry) bool {
		return e.IsDroppable() || e.QoS < 2 && s.conn == nil
	}
	s.releaseAllHeld(s.b.Nano())
	cleared := s.queue.Reserve(clearable)
	for i := range cleared {
		s.dropReserved(&cleared[i], metrics.DropCleared, limits.Cause{})
	}
	n := len(cleared)
	err := s.queue.awaitSweep(ctx, &sweeps.Sweep{
		Kind: sweeps.Ordered, Reason: metrics.DropCleared,
		Decide: func(e *core.Entry) sweeps.Fate {
			if !clearable(e) {
				return sweeps.Keep
			}
			n++
			return sweeps.Drop
		},
	})
	return n, err
}

// LastNumber returns the number of the message that was queued last.
func (s *Session) LastNumber() uint64 {
	s.lock()
	defer s.unlock()
	return s.queue.Last()
}

// Subscribe makes a subscription for the client, and returns when it is stored and all nodes know
// it.
func (s *Session) Subscribe(ctx context.Context, p *packets.Subscription) error {
	b := s.b
	sub, d, err := s.prepareSubscription(ctx, p)
	if err != nil {
		return err
	}
	isNew, err := s.subscribe(sub, d)
	if errors.Is(err, errConnClosed) {
		return ErrSessionBusy
	} else if err != nil {
		return err
	}
	// Another node may have fetched the subscriptions just before this one was added.
	_, err = s.beginChange()
	if err == nil {
		err = b.commitSubscriptions(ctx, []*Subscription{sub}, b.storedSafely())
	}
	if err != nil {
		sub.skipRetained(isNew)
		if isNew {
			s.unsubscribe(sub.filter)
		}
		return err
	}
	subs := []*Subscription{sub}
	lastNumber := b.retainedSoFar(ctx, subs)
	batch := b.NewBatch()
	s.sendRetained(batch, subs, []bool{isNew}, lastNumber, func() {})
	batch.Release()
	return s.AwaitStored(ctx)
}

// prepareSubscription checks a subscription as for a SUBSCRIBE, but calls no interceptor.
func (s *Session) prepareSubscription(ctx context.Context, p *packets.Subscription,
) (sub *Subscription, d decision, err error) {
	b := s.b
	c, err := s.beginChange()
	if err != nil {
		return nil, d, err
	}
	sub, err = b.parseSubscription(s.clientID, p, nil)
	if err != nil {
		return nil, d, errs.WithCode(err, errs.ReasonCodeOf(err, packets.TopicFilterInvalid))
	}
	sub.s = s
	s.lock()
	// Session.subscribe applies this limit only while the client is connected.
	full := s.subs.Get(sub.filter) == nil && s.subs.Len() >= s.limits.Subscriptions
	persistent := s.isPersistent()
	s.unlock()
	mount := ""
	if c != nil {
		mount = c.mount
	}
	switch closed := b.access.CheckFilter(s.clientID, mount, sub.filter, nil); {
	case b.limits.IsTooLong(sub.filter):
		err = limits.ErrFilterTooLong
	case closed != nil:
		err = access.NameMountPoint(closed, mount)
	case full:
		err = errTooManySubscriptions
	case persistent && b.isStoreFailing(s.clientID):
		err = errCannotStoreSubscription
	case c != nil: // otherwise the session is checked before anything is sent
		d = decision{asked: true, epoch: b.access.Epoch().Now()}
		principal := c.who.Load().principal
		request := b.access.SubscribeRequest(s.clientID, principal, sub.filter, sub.qos,
			&d.Restriction)
		if err = b.access.Ask(ctx, &request); err != nil {
			err = errs.WithCode(err, packets.NotAuthorized)
		}
	}
	return sub, d, err
}

// Unsubscribe ends a subscription of the client, and returns when that is stored.
func (s *Session) Unsubscribe(ctx context.Context, filter string) (found bool, err error) {
	if _, err := s.beginChange(); err != nil {
		return false, err
	}
	s.lock()
	sub := s.subs.Get(filter)
	err = s.mayChange()
	switch {
	case err != nil || sub == nil:
	case s.durable && s.b.isStoreFailing(s.clientID):
		err = errCannotStoreChange
	default:
		found = s.endSubscription(sub)
	}
	s.unlock()
	if !found {
		return false, err
	}
	s.b.cluster.awaitUnsubscribed(ctx, sub)
	return true, s.AwaitStored(ctx)
}

// DeleteRetained deletes the retained messages of some topics as a PUBLISH without a payload would,
// but routes nothing. It returns how many are known to be deleted.
func (b *Broker) DeleteRetained(ctx context.Context, names []string) (deleted int, err error) {
	if cl := b.cluster; cl != nil {
		if err := cl.AwaitServingToPublish(ctx); err != nil {
			return 0, err
		}
	}
	if b.journalOfSpaces(kv.SpaceRetained).refuses() {
		return 0, errCannotStoreChange
	}
	results := make(chan packets.ReasonCode, len(names))
	for _, name := range names {
		batch := b.batchFor(&Message{TopicName: name, QoS: 1, Retain: true}, "")
		r := &batch.routed
		r.durability = max(r.durability, b.storedSafely())
		b.retain(batch)
		b.AwaitStored(r)
		wait := r.Pending()
		batch.releaseMessage()
		wait.Then(func(code packets.ReasonCode) { results <- code })
	}
	for range names {
		select {
		case code := <-results:
			if code.IsError() {
				err = &errs.Error{ReasonCode: code, Reason: "the deletion could not be stored"}
			} else {
				deleted++
			}
		case <-ctx.Done():
			return deleted, ctx.Err()
		case <-b.life.Done():
			return deleted, errs.ErrClosed
		}
	}
	return deleted, err
}
