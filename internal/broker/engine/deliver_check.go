package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Before a message is sent to a client, two things are necessary: the client's authorization was
// checked since it was last invalidated (auth_check.go), and no DeliverInterceptor refuses the
// message. Both call user code, which may block. So they are called only when the message is about
// to be sent, on goroutines of the receiving connection and without locks. A hook that blocks
// delays the messages of this client only. The publisher's goroutine does nothing but put the
// message into the session.
//
// QoS 1 and 2 messages wait in the session's queue; see core.Conn.Intercept. QoS 0 messages, which
// have no queue, wait here.

// deliveryCheck is the state of these two checks for one connection. It is guarded by the session's
// lock.
type deliveryCheck struct {
	// epoch is the Epoch at the last check of the subscriptions, and who is the
	// identity that was checked. The check is valid until the time until, in Unix nanoseconds.
	who   *identity
	until int64
	epoch uint32
	// checking and intercepting are set while a goroutine checks the authorization or calls
	// interceptors.
	checking, intercepting bool
	deferred               core.QoS0Deferred
}

const (
	// maxIntercepted is how many messages of a client are passed to the interceptors before the
	// allowed ones are sent, and interceptBudget how long that may take.
	maxIntercepted  = 64
	interceptBudget = time.Millisecond
)

// sendsAtOnce reports whether a QoS 0 message can be sent without any check. The caller holds the
// session's lock.
func (c *Conn) sendsAtOnce(now int64) bool {
	return c.b.hooks.InterceptDeliver == nil && len(c.check.deferred.All()) == 0 &&
		c.isAuthorized(now)
}

// deferQoS0 keeps a QoS 0 message until it may be sent. It returns false if too many are waiting.
// The caller holds the session's lock.
func (c *Conn) deferQoS0(e core.Entry, now int64) bool {
	c.mu.Lock()
	full := !c.hasRoomForQoS0(c.unsentBytes() + c.check.deferred.Bytes())
	c.mu.Unlock()
	if full {
		return false
	}
	c.check.deferred.Push(e)
	if c.isAuthorized(now) {
		c.s.interceptLater(c)
	} else {
		c.checkLater()
	}
	return true
}

// interceptLater starts a goroutine that calls the interceptors for the waiting messages. The
// caller holds s.mu.
func (s *Session) interceptLater(c *Conn) {
	if !c.check.intercepting && (s.queue.NeedsIntercept() || len(c.check.deferred.All()) > 0) {
		c.check.intercepting = true
		c.b.wg.Go(c.runInterceptors)
	}
}

// runInterceptors calls the DeliverInterceptors for the waiting messages and sends those that they
// allow. It returns when there are no more messages that can be sent now.
func (c *Conn) runInterceptors() {
	var list []core.Entry
	var allowed []bool
	for {
		var deferred int
		list, deferred = c.nextToIntercept(list[:0])
		if len(list) == 0 {
			c.Flush()
			return
		}
		c.Flush() // a hook may block
		allowed = allowed[:0]
		began := time.Now()
		var err error
		for i := range list {
			m := MessageOf(list[i].Msg, c.b.Nano())
			err = c.b.askInterceptors(c.clientID, m)
			if errs.IsTemporary(err) {
				break
			}
			allowed = append(allowed, c.b.dropIfRefused(c.clientID, &m, err))
			if time.Since(began) > interceptBudget {
				break
			}
		}
		c.sendIntercepted(list[:len(allowed)], deferred, allowed)
		if errs.IsTemporary(err) {
			c.Flush()
			if !syncx.Sleep(c.context(), access.CheckRetryInterval) {
				return // the next connection asks again
			}
		}
	}
}

// nextToIntercept returns the next messages for the interceptors. If there are none, the caller
// must return. The first n are those of deferQoS0, and the others are from the session's queue.
func (c *Conn) nextToIntercept(list []core.Entry) (_ []core.Entry, n int) {
	s := c.s
	s.lock()
	defer s.unlock()
	check := &c.check
	c.mu.Lock()
	writes := !c.broken
	c.mu.Unlock()
	if writes && s.serves(c) && c.isAuthorized(s.b.Nano()) {
		deferred := check.deferred.All()
		n = min(len(deferred), maxIntercepted)
		list = append(list, deferred[:n]...)
		list = s.queue.AppendToIntercept(list, maxIntercepted-len(list))
	}
	check.intercepting = len(list) > 0
	return list, n
}

// sendIntercepted sends the messages that were allowed, and removes the others. For deferred, see
// nextToIntercept.
func (c *Conn) sendIntercepted(list []core.Entry, deferred int, allowed []bool) {
	s := c.s
	s.lock()
	defer s.unlock()
	if s.conn != c {
		return // messages that remain in the queue are checked again on the next connection
	}
	now := s.b.Nano()
	current := c.isAuthorized(now)
	for i := range list {
		e := &list[i]
		switch {
		case i >= deferred:
			s.queue.Intercepted(e.Seq, allowed[i])
		case !allowed[i]:
			c.check.deferred.Take(e.Seq)
		case !current: // it is checked again after the authorization check
		case c.check.deferred.Take(e.Seq): // otherwise the client has lost the right to it
			s.sendQoS0(c, e, now)
		}
	}
	s.mark(dueSend)
}

// sendQoS0 puts a message that the client may get into the outbox. The caller holds the session's
// lock.
func (s *Session) sendQoS0(c *Conn, e *core.Entry, now int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.broken:
	case c.mustQueueQoS0():
		s.queueQoS0(c, e, now)
	default:
		s.encodeQoS0(c, e, now)
	}
}

// askInterceptors calls the DeliverInterceptors for one message. The caller holds no lock.
func (b *Broker) askInterceptors(clientID string, m Message) error {
	if b.hooks.InterceptDeliver == nil {
		return nil
	}
	return b.guard.Ask(func() error { return b.hooks.InterceptDeliver(b.life, clientID, m) })
}

// dropIfRefused reports a message as dropped after an error of askInterceptors. It returns whether
// the message is allowed.
func (b *Broker) dropIfRefused(clientID string, m *Message, err error) (allowed bool) {
	if err != nil {
		b.drops.Drop(m.dropped(clientID, metrics.DropIntercepted))
	}
	return err == nil
}

// intercept reports whether a subscription of the application without a session may get a message.
func (b *Broker) intercept(m Message) bool {
	return b.dropIfRefused("", &m, b.askInterceptors("", m))
}
