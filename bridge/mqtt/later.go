package mqtt

import (
	"cmp"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// sending is a message of QoS 1 or 2 that is being sent to the other broker.
type sending struct {
	m     *shoal.Message
	out   *session.Message
	qos   packets.QoS
	since time.Time     // time of the first refusal
	pause time.Duration // before the next attempt
}

// later has the messages that the other broker could not accept, in their order.
type later struct {
	mu       sync.Mutex
	list     []*sending
	bytes    int       // of their payloads
	accepted time.Time // when the other broker accepted a message last
}

func (l *later) acceptedSince(t time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.accepted.After(t)
}

// patience is how long a message is sent again before it may become a dead letter.
const patience = 2 * time.Second

// The limits of later are half of what the bridge may leave unacknowledged by default.
const (
	maxLater      = 512
	maxLaterBytes = 8 << 20
)

// temporary reports whether a broker that answers with code may accept the message later. Brokers
// use these codes if their store fails, or if a limit is reached.
func temporary(code packets.ReasonCode) bool {
	return code == packets.ImplementationSpecificError || code == packets.QuotaExceeded
}

func (c *crossing) publish(s *sending) {
	_, resent := s.m.Refusal()
	late := resent || !s.since.IsZero()
	retain := s.m.Retain && (!late || !c.overtaken.has(s.m))
	c.remote.Publish(s.out, s.qos, retain, func(why session.Why, code packets.ReasonCode) {
		if retain {
			c.overtaken.note(s.m, why == session.Acknowledged)
		}
		switch {
		case why == session.Acknowledged:
			c.later.mu.Lock()
			c.later.accepted = time.Now()
			c.later.mu.Unlock()
			c.progress.Store(true)
			c.problems.Clear(partRemote)
			s.m.Acknowledge()
		case why == session.Expired:
			s.m.Refuse()
		case why == session.Refused && temporary(code) && !resent && c.postpone(s, code):
		default:
			if why == session.Refused && !s.since.IsZero() && c.later.acceptedSince(s.since) {
				c.problems.Clear(partRemote) // the dead letters tell the rest
			}
			c.refused.Add(refusal{s.m, errorOf(why, code).Refusal()})
		}
	})
}

// postpone sends a message again after a pause. It returns false if the message is to become a dead
// letter instead, because the other broker accepts others, or so that those behind it get their
// turn.
func (c *crossing) postpone(s *sending, code packets.ReasonCode) bool {
	l := &c.later
	cfg := &c.b.cfg
	l.mu.Lock()
	if s.since.IsZero() {
		s.since = time.Now()
		s.pause = firstPause
	} else {
		s.pause = min(2*s.pause, longestPause)
	}
	if len(l.list) >= min(maxLater, cmp.Or(cfg.Buffer/2, maxLater)) ||
		l.bytes >= cmp.Or(cfg.BufferBytes/2, maxLaterBytes) ||
		time.Since(s.since) > patience && l.accepted.After(s.since) {
		l.mu.Unlock()
		return false
	}
	l.list = append(l.list, s)
	l.bytes += len(s.m.Payload)
	first := len(l.list) == 1
	pause := s.pause
	l.mu.Unlock()
	if first {
		c.problems.Set(partRemote, errorOf(session.Refused, code))
		c.h.Logger().Warn("the other broker cannot accept a message now; it is sent again",
			"topic", s.out.TopicName, "code", code.String(), "pause", pause)
		time.AfterFunc(pause, c.repeat)
	}
	return true
}

// repeat sends the postponed messages again. If the bridge has ended, they stay in its session.
func (c *crossing) repeat() {
	c.later.mu.Lock()
	list := c.later.list
	c.later.list = nil
	c.later.bytes = 0
	c.later.mu.Unlock()
	for _, s := range list {
		if c.ctx.Err() != nil {
			return
		}
		c.publish(s)
	}
}
