package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// An HTTP service answers 404 for a user that was deleted, and so does its router while the service
// is being deployed. After such an answer (errs.ErrAmbiguous), the client must neither keep its
// permissions nor lose a message. So the broker discards all its decisions about the client, which
// stays connected. Messages of QoS 1 and 2 then wait for a decision in both directions, and those
// of QoS 0 are dropped.

// discardDecisions makes the broker ask again before any message passes from or to the client. It
// may be called on any goroutine.
func (c *Conn) discardDecisions() { c.replaceIdentity(func(who *identity) { who.discards++ }) }

// setAmbiguous records whether the answer of the Reviewer is ambiguous.
func (c *Conn) setAmbiguous(isAmbiguous bool) {
	if c.who.Load().isAmbiguous != isAmbiguous {
		c.replaceIdentity(func(who *identity) { who.isAmbiguous = isAmbiguous })
	}
}

// reviewBeforePublish asks the Reviewer again after an ambiguous answer. It returns nil if the
// client may stay.
func (c *Conn) reviewBeforePublish(batch *Batch) *refusal {
	ctx, cancel := context.WithTimeout(c.context(), renewTimeout)
	defer cancel()
	batch.enterHook()
	stays := c.review(ctx)
	batch.leaveHook()
	if stays && !c.who.Load().isAmbiguous {
		return nil
	}
	return &refusal{
		code: packets.ServerUnavailable, drop: metrics.DropNotAuthorized, waitsFor: undecided,
	}
}

// ambiguousCheck is the state of one call of Conn.checkAuthorization.
type ambiguousCheck struct {
	isSet    bool // an answer was ambiguous, and there has been no decision since
	handover sharing.StallWatch
}

// note takes the result of asking about the client's subscriptions. While that is ambiguous, it
// drops the QoS 0 messages that wait, and leaves those of shared groups to the other members.
func (a *ambiguousCheck) note(c *Conn, r checkResult, answered bool) {
	if r.isAmbiguous {
		c.discardDecisions()
	}
	a.isSet = r.isAmbiguous || c.who.Load().isAmbiguous || a.isSet && !answered
	if !a.isSet {
		return
	}
	s := c.s
	evicted := s.b.watchEviction()
	var reserved []core.Entry
	s.Visit(func() {
		if s.conn != c {
			return
		}
		s.dropWaitingQoS0(c, func(*core.Entry) bool { return true })
		if s.shares > 0 && s.phase == PhaseOwned {
			s.setStalled(true)
			reserved = s.reserveBacklog(&a.handover)
		}
	})
	s.redeliver(reserved, evicted)
}

// mayPause reports whether the check ends without a decision, so that an idle fleet does not ask
// every second. The next message starts another check. A member of a shared group would get no such
// message, because it counts as stalled. The caller holds s.mu.
func (a *ambiguousCheck) mayPause(s *Session) bool {
	return a.isSet && s.shares == 0 && s.queue.Len() == 0 && !s.hasWaitingQoS0(s.conn)
}
