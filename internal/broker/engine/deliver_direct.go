package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/rights"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A Sender gives messages to one client without routing them. It puts a few into the session's
// queue, and the next ones when those have been sent. So a slow client costs no memory, and its
// queue keeps room for the messages of its subscriptions.
//
// The client gets a message only if the Authorizer would let it subscribe to the topic. Once a
// message is in the queue, the gate decides about it as about any other; see auth_gate.go.

// DirectLevel is the format level from which a Sender may be used.
const DirectLevel = 8

// A Sender keeps at most this much unsent in the queue.
const (
	directAhead      = 256
	directAheadBytes = 512 << 10
)

// ErrNoSubscription is the error of a Sender whose subscription has ended.
var ErrNoSubscription = errors.New("shoal: the client does not have the subscription any more")

var errMayNotRead = &errs.Error{
	ReasonCode: packets.NotAuthorized, Reason: "the client may not read this topic",
}

// Sender sends over one connection. Only one goroutine may call Send and Notify.
type Sender struct {
	s      *Session
	c      *Conn  // nil if the client was away
	filter string // of the subscription for which it sends, or ""
	last   uint64 // it adds nothing until the entry with this number has been sent

	source core.Source
	// tick is nil unless it watches for ErrInHook. unsent is the next entry at the last tick.
	tick   <-chan time.Time
	unsent uint64

	// grants has the Authorizer's answers, which are valid for one check of the rights.
	grants  *rights.Grants
	checked rightsCheck
}

// rightsCheck identifies the last check of a connection's rights, and the highest QoS that it gets.
type rightsCheck struct {
	epoch uint32
	who   *identity
	until int64
	qos   packets.QoS
}

// lastCheck is for a subscription, which may be nil. The caller holds the session's lock.
func (c *Conn) lastCheck(sub *Subscription) rightsCheck {
	check := rightsCheck{c.check.epoch, c.check.who, c.check.until, 1}
	if sub != nil {
		check.qos = sub.qos
	}
	return check
}

// NewSender returns a Sender for the subscription with a filter. Its messages have the QoS and the
// identifier of that subscription, and wait while that is suspended.
func (s *Session) NewSender(filter string) *Sender {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &Sender{s: s, c: s.conn, filter: filter, source: core.FromStream}
}

// Err returns why nothing can be sent at present, or nil. Only ErrNoSubscription can pass.
func (d *Sender) Err() error {
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	return d.err()
}

// err is Err for a caller that holds the session's lock.
func (d *Sender) err() error {
	switch s := d.s; {
	case !s.isValid():
		return ErrSessionBusy
	case d.c == nil || s.conn != d.c:
		return errs.ErrNotConnected
	case d.filter != "" && s.subs.Get(d.filter) == nil:
		return ErrNoSubscription
	}
	return nil
}

// Mount returns what the topics of the client begin with.
func (d *Sender) Mount() (mount string) {
	d.s.Visit(func() { mount = d.s.queue.Conn().Mount })
	return mount
}

// IsPersistent reports whether the session outlives its connection.
func (d *Sender) IsPersistent() (persistent bool) {
	d.s.Visit(func() { persistent = d.s.expiry > 0 })
	return persistent
}

// AwaitStored returns when the session is stored with the messages so far.
func (d *Sender) AwaitStored(ctx context.Context) error {
	return d.s.flushJournal(ctx, d.s.b.storedSafely())
}

// Send gives the connected client the messages that it may read, and passes over the others. It
// returns how many it has done. The messages belong to it afterwards.
func (d *Sender) Send(ctx context.Context, list []*core.Message) (done int, err error) {
	for done < len(list) && err == nil {
		var n int
		n, err = d.step(ctx, list[done:], true)
		done += n
	}
	return done, err
}

// Notify is Send for a message about the subscription itself, which needs no right of its own.
func (d *Sender) Notify(ctx context.Context, m *core.Message) (err error) {
	for n := 0; n == 0 && err == nil; {
		n, err = d.step(ctx, []*core.Message{m}, false)
	}
	return err
}

// step does one of three things: it queues some messages, asks the Authorizer, or waits for room.
func (d *Sender) step(ctx context.Context, list []*core.Message, checks bool) (n int, err error) {
	s, c := d.s, d.c
	s.mu.Lock()
	if err := d.err(); err != nil {
		s.mu.Unlock()
		return 0, err
	}
	sub := s.subs.Get(d.filter)
	check := c.lastCheck(sub)
	mayQueue := d.mayQueue(c)
	checks = checks && s.b.access.Authorize != nil
	if d.checked != check {
		d.grants = rights.NewGrants(c.mount, nil)
		d.checked = check
	}
	if mayQueue && checks && d.grants.Decide(d.entryOf(list[0])) == core.Undecided {
		s.mu.Unlock()
		return 0, d.ask(ctx, list)
	}
	if mayQueue {
		n = d.queue(sub, list, checks)
	}
	if n > 0 {
		s.sendQueued(s.b.Nano())
		s.mu.Unlock()
		c.Flush()
		return n, nil
	}
	room := s.ensureExtras().room.Next()
	s.mu.Unlock()
	return 0, d.await(ctx, room)
}

// ErrInHook is the error of SendDirect for a client that takes no messages because its connection
// waits for a hook. The caller may try again, unless it is that hook.
var ErrInHook = fmt.Errorf("%w: this call is in a hook, and the client takes no more messages until "+
	"its hook has returned: send them on another goroutine", errs.ErrInvalidArgument)

// await returns when room is closed, or at the next tick.
func (d *Sender) await(ctx context.Context, room <-chan struct{}) error {
	select {
	case <-room:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-d.tick:
	}
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	before := d.unsent
	d.unsent = d.s.queue.Unsent()
	if d.unsent == before && (d.c.check.checking || d.c.check.intercepting || !d.c.reading) {
		return ErrInHook
	}
	return nil
}

// mayQueue reports whether the rights are checked, and the earlier messages have been sent. The
// caller holds the session's lock.
func (d *Sender) mayQueue(c *Conn) bool {
	if !c.isAuthorized(d.s.b.Nano()) {
		c.checkLater()
		return false
	}
	unsent := d.s.queue.Unsent()
	return !d.s.isSuspended(d.filter) && (unsent == 0 || unsent > d.last)
}

func (d *Sender) entryOf(m *core.Message) *core.Entry {
	return &core.Entry{Msg: m, QoS: min(m.QoS, d.checked.qos), Source: d.source}
}

// ask asks the Authorizer about the topics of the next messages. If it does not decide, ask returns
// after a pause.
func (d *Sender) ask(ctx context.Context, list []*core.Message) error {
	asked := make(questions)
	for _, m := range list[:min(len(list), directAhead)] {
		if e := d.entryOf(m); d.grants.Decide(e) == core.Undecided {
			asked.add(e)
		}
	}
	answers, answered := d.c.askAbout(ctx, asked)
	d.grants.Remember(answers)
	if !answered {
		syncx.Sleep(ctx, hookRetryInterval)
	}
	return ctx.Err()
}

// queue adds the first messages to the queue, and returns how many it has added or passed over. sub
// may be nil. The caller holds the session's lock.
func (d *Sender) queue(sub *Subscription, list []*core.Message, checks bool) int {
	s := d.s
	added := core.Size{}
	for i, m := range list {
		switch verdict := d.grants.Decide(d.entryOf(m)); {
		case checks && verdict == core.Undecided:
			return i
		case checks && verdict == core.Denied, checks && !s.mayReadHistory(sub, m.TopicName):
			continue
		case sub != nil && sub.excludes(m.Publisher):
			continue
		case added.Len == directAhead || added.Bytes >= directAheadBytes || !s.hasRoomForDirect(m):
			return i
		}
		e := s.directEntry(m, d.source)
		if sub != nil {
			e.QoS = min(e.QoS, sub.qos)
			e.SubIDs = sub.ids()
		}
		d.last = s.queue.PushUnlimited(e)
		added.Len++
		added.Bytes += m.Cost()
	}
	return len(list)
}

// mayReadHistory applies the restriction of a subscription that reads a stream. sub may be nil. The
// caller holds s.mu.
func (s *Session) mayReadHistory(sub *Subscription, topic string) bool {
	if sub == nil || !s.restrictionOf(sub.filter).HasRules() {
		return true
	}
	f, _ := streamname.Parse(sub.filter)
	_, own := tenancy.Split(topic)
	return s.restrictionOf(sub.filter).Allows(f.Right(own))
}

// hasRoomForDirect leaves half of the queue to other messages. The caller holds s.mu.
func (s *Session) hasRoomForDirect(m *core.Message) bool {
	size, limit := s.queueSize(), s.queueLimit()
	if size.Len > 0 && (size.Len >= limit.Len/2 || size.Bytes+m.Cost() > limit.Bytes/2) {
		return false
	}
	if !s.hasQueuedBytesLimit() {
		return true
	}
	denier, _ := s.deniedBy(m.Cost())
	return denier == nil
}

// directEntry makes m a new message of this node. It has no publisher, because a successor would
// conclude from it that the session has had the publisher's earlier messages.
func (s *Session) directEntry(m *core.Message, source core.Source) core.Entry {
	m.ID = s.b.NewID()
	m.Publisher = ""
	m.SetArrivedAt(s.b.clock.Wall())
	m.SetTimed(true)
	s.b.counters.Delivered.Add(1)
	return core.Entry{Msg: m, QoS: m.QoS, Retain: m.Retain, Source: source}
}

// NewDirectMessage checks a message for SendDirect.
func (b *Broker) NewDirectMessage(ctx context.Context, m *Message) (*core.Message, error) {
	if m.QoS > 1 || isReserved(m.TopicName) {
		return nil, fmt.Errorf("%w: a message for one client needs QoS 0 or 1, and a topic that "+
			"does not begin with %s", errs.ErrInvalidArgument, ReservedPrefix)
	}
	if err := b.checkPublishable(ctx, "", m); err != nil {
		return nil, err
	}
	if b.cluster != nil {
		if err := b.cluster.AwaitLevel(ctx, DirectLevel, "messages for one client"); err != nil {
			return nil, err
		}
	}
	p := publishOf(m)
	return core.NewMessage(&p, "", b.Nano()), nil
}

// SendDirect gives one message to the client, and returns when a message of QoS 1 is stored.
func (s *Session) SendDirect(ctx context.Context, m *core.Message) error {
	switch {
	case s.own != nil:
		return errProgramSession
	case m.QoS > 0 && s.checkPersistent() && s.b.isStoreFailing(s.clientID):
		return errCannotStore
	}
	if err := s.checkDirect(m); err != nil {
		return err
	}
	d := s.NewSender("")
	d.source = core.FromSend
	d.tick = time.Tick(time.Second / 2)
	d.last = max(s.LastNumber(), directAhead) - directAhead
	before := d.last
	_, err := d.Send(ctx, []*core.Message{m})
	switch {
	case errors.Is(err, errs.ErrNotConnected) && m.QoS > 0:
		err = s.queueDirect(m)
	case err == nil && d.last == before:
		err = errMayNotRead
	}
	if err != nil || m.QoS == 0 {
		return err
	}
	return s.commitChange(ctx)
}

// checkDirect returns an error for a message that the client could never get.
func (s *Session) checkDirect(m *core.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	tenant, _ := tenancy.Split(s.clientID)
	prefix := cmp.Or(s.connFacts().mount, tenancy.Prefix(tenant))
	switch {
	case !strings.HasPrefix(m.TopicName, prefix) || isForeign(m.TopicName, s.clientID):
		return fmt.Errorf("%w: the topic %.200q is not one of the client %.200q: a topic must begin "+
			"with the client's TenantPrefix and mount point, which are %q", errs.ErrInvalidArgument,
			m.TopicName, s.clientID, prefix)
	case s.queue.IsTooLarge(&core.Entry{Msg: m, QoS: m.QoS}, s.b.Nano()):
		return &errs.Error{
			ReasonCode: packets.PacketTooLarge,
			Reason:     "the message exceeds the client's Maximum Packet Size",
		}
	}
	return nil
}

// queueDirect is SendDirect for a client that is away. The gate checks its rights when it returns.
func (s *Session) queueDirect(m *core.Message) error {
	if s.b.lacksRoom(m.Size()) {
		return errBacklogFull
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch err := s.mayChange(); {
	case err != nil:
		return err
	case s.conn != nil:
		return ErrSessionBusy
	case s.expiry == 0:
		return errs.ErrNotConnected
	case !s.hasRoomForDirect(m):
		return errQueueFull
	}
	s.queue.PushUnlimited(s.directEntry(m, core.FromSend))
	return nil
}
