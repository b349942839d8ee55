package engine

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// shoal.Broker.Send gives a message to one client without routing it. It puts only a few into the
// session's queue, and waits until those have been sent. So a slow client costs no memory, and its
// queue keeps space for the messages of its subscriptions.
//
// The client gets such a message only if the Authorizer would let it subscribe to the topic. Once a
// message is in the queue, the gate decides about it; see auth_gate.go.

// directAhead is how many unsent entries a message of SendDirect may follow.
const directAhead = 256

// directRights decides about messages that are not routed. It has the Authorizer's answers, which
// are valid for one check of a connection's permissions.
type directRights struct {
	grants  *access.Grants
	checked rightsCheck
}

// rightsCheck identifies a check of a connection's permissions.
type rightsCheck struct {
	c     *Conn
	epoch uint32
	who   *identity
	until int64
}

// refresh reports whether the permissions of a connection are checked. If not, it starts the check,
// whose end wakes sessionExtras.room. The caller holds the session's lock.
func (d *directRights) refresh(c *Conn) bool {
	if !c.isAuthorized(c.b.Nano()) {
		c.checkLater()
		return false
	}
	if check := (rightsCheck{c, c.check.epoch, c.check.who, c.check.until}); d.checked != check {
		*d = directRights{grants: c.s.newGrants(c.mount, nil), checked: check}
	}
	return true
}

// ask asks the Authorizer. If that does not decide, ask returns after a pause. The caller holds no
// lock.
func (d *directRights) ask(ctx context.Context, asked questions) error {
	answers, answered := d.checked.c.askAbout(ctx, asked)
	d.grants.Remember(answers)
	if !answered {
		syncx.Sleep(ctx, access.CheckRetryInterval)
	}
	return ctx.Err()
}

// hasRoomForDirect reports whether a message that is not routed fits into half of the queue. The
// empty queue of a connected client always has space. The caller holds s.mu.
func (s *Session) hasRoomForDirect(m *core.Message) bool {
	s.expireDue()
	size, limit := s.queueSize(), s.queueLimit()
	if size.Len > 0 && (size.Len >= limit.Len/2 || size.Bytes+m.Cost() > limit.Bytes/2) {
		return false
	}
	if !s.hasQueuedBytesLimit() || size.Len == 0 && s.conn != nil {
		return true
	}
	denier, _ := s.deniedBy(m.Cost(), false)
	return denier == nil
}

// pushDirect makes the message of an entry a new one of this node, and returns the number of the
// entry. The message has no publisher, because a successor would conclude from it that the session
// has had the publisher's earlier messages. The caller holds s.mu.
func (s *Session) pushDirect(e *core.Entry, now int64) uint64 {
	e.Msg.ID = s.b.NewID()
	e.Msg.Publisher = ""
	e.Msg.SetArrivedAt(now + s.b.clock.Correction())
	e.Msg.SetTimed(true)
	s.b.counters.Delivered.Add(1)
	return s.queue.PushUnlimited(*e)
}

// NewDirectMessage checks a message for SendDirect.
func (b *Broker) NewDirectMessage(ctx context.Context, m *Message) (*core.Message, error) {
	if m.QoS > 1 || naming.IsReserved(m.TopicName) {
		return nil, fmt.Errorf("%w: a message for one client needs QoS 0 or 1, and a topic that "+
			"does not start with %s", errs.ErrInvalidArgument, ReservedPrefix)
	}
	if err := b.checkPublishable(ctx, "", m); err != nil {
		return nil, err
	}
	p := publishOf(m)
	b.limits.LimitExpiry(&p)
	return core.NewMessage(&p, b.Nano()), nil
}

// directSend is one call of SendDirect.
type directSend struct {
	s      *Session
	e      core.Entry
	after  uint64 // the entries up to this number must have been sent
	rights directRights
}

// SendDirect gives one message to the client, and returns when a QoS 1 message is stored.
func (s *Session) SendDirect(ctx context.Context, m *core.Message) error {
	switch {
	case s.system != nil:
		return errProgramSession
	case m.QoS > 0 && s.checkPersistent() && s.b.isStoreFailing(s.clientID):
		return errCannotStore
	}
	if m.QoS > 0 { // an absent client gets no other message
		if err := s.CatchUp(ctx); err != nil {
			return err
		}
	}
	d := directSend{
		s: s, e: core.Entry{Msg: m, QoS: m.QoS, Retain: m.Retain, Source: core.FromSend},
		after: max(s.LastNumber(), directAhead) - directAhead,
	}
	if err := d.run(ctx); err != nil || m.QoS == 0 {
		return err
	}
	return s.AwaitStored(ctx)
}

// run returns when the message is in the queue.
func (d *directSend) run(ctx context.Context) error {
	for {
		room, asked, err := d.try()
		if asked != nil {
			err = d.rights.ask(ctx, asked)
		}
		switch {
		case err != nil || room == nil && asked == nil:
			return err
		case room == nil:
			continue
		}
		select {
		case <-room:
		case <-ctx.Done():
			return ctx.Err()
		case <-d.s.b.life.Done():
			return errs.ErrClosed
		}
	}
}

// try queues the message, unless it returns what to wait for, or what to ask the Authorizer.
func (d *directSend) try() (room <-chan struct{}, asked questions, err error) {
	s := d.s
	lacksRoom := s.b.backlog.LacksRoom(d.e.Msg.Size())
	s.lock()
	defer s.unlock()
	c := s.conn
	if err := s.checkDirect(&d.e); err != nil {
		return nil, nil, err
	}
	if c == nil {
		return nil, nil, s.queueForAbsent(&d.e, lacksRoom)
	}
	if !d.rights.refresh(c) {
		return s.ensureExtras().room.Next(), nil, nil
	}
	switch unsent := s.queue.Unsent(); d.rights.grants.Decide(&d.e) {
	case core.Denied:
		return nil, nil, access.ErrMayNotRead
	case core.Undecided:
		asked = make(questions)
		asked.add(d.rights.grants, &d.e)
		return nil, asked, nil
	case core.Allowed:
		if unsent != 0 && unsent <= d.after || !s.hasRoomForDirect(d.e.Msg) {
			return s.ensureExtras().room.Next(), nil, nil
		}
	}
	s.pushDirect(&d.e, s.b.Nano())
	s.mark(dueSend)
	return nil, nil, nil
}

// checkDirect returns an error for a message that the client could never get. The caller holds
// s.mu.
func (s *Session) checkDirect(e *core.Entry) error {
	topic := e.Msg.TopicName
	tenant, _ := naming.SplitTenant(s.clientID)
	prefix := cmp.Or(s.connFacts().Mount, naming.TenantPrefix(tenant))
	switch {
	case !s.isValid():
		return ErrSessionBusy
	case !strings.HasPrefix(topic, prefix) || naming.IsForeign(topic, s.clientID):
		return fmt.Errorf("%w: the topic %.200q is not one of the client %.200q: a topic must start "+
			"with the client's TenantPrefix and mount point, which are %q", errs.ErrInvalidArgument,
			topic, s.clientID, prefix)
	case s.queue.IsTooLarge(e, s.b.Nano()):
		return &errs.Error{
			ReasonCode: packets.PacketTooLarge,
			Reason:     "the message exceeds the client's Maximum Packet Size",
		}
	}
	return nil
}

// queueForAbsent is SendDirect for a client that is offline. The gate checks its permissions when
// it returns. The caller holds s.mu.
func (s *Session) queueForAbsent(e *core.Entry, lacksRoom bool) error {
	switch err := s.mayChange(); {
	case err != nil:
		return err
	case s.expiry == 0 || e.QoS == 0:
		return errs.ErrNotConnected
	case lacksRoom:
		return errBacklogFull
	}
	s.takeMissed()
	if !s.hasRoomForDirect(e.Msg) {
		return errQueueFull
	}
	s.pushDirect(e, s.b.Nano())
	return nil
}
