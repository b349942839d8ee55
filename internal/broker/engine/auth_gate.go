package engine

import (
	"cmp"
	"context"
	"strings"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// A message leaves only if the client may read it by the last check of its connection, and nothing
// leaves while that check is outdated (auth_check.go).
//
// A message that comes after the check is decided when the session takes it (Session.takes). All
// older ones pass a gate when their turn comes, which each check and each connection sets anew. So
// it does not matter how a message has got into the queue, or what has happened to the session
// since. access.Grants decides, and the gate asks the Authorizer where that needs an answer.

// gate implements core.Gate for one check of a connection. It is guarded by the session's lock.
type gate struct {
	c      *Conn
	grants *access.Grants
	// stoppedAt is the entry for which resolve runs, or 0.
	stoppedAt uint64
}

// maxQuestions is how many entries resolve looks at.
const maxQuestions = 64

// setGate makes the messages that wait for the client obey its present permissions. The caller
// holds s.mu, and marks dueSend afterwards.
func (s *Session) setGate() {
	c := s.conn
	if c == nil || c.local != nil || !s.isChecked() && s.readExtras().readers == nil {
		return
	}
	if s.queue.Len() == 0 && !s.hasWaitingQoS0(c) {
		return
	}
	g := &gate{c: c, grants: s.grants(c.mount)}
	if s.queue.Len() > 0 {
		s.queue.SetGate(g)
	}
	// These are not worth a question, so they need a subscription.
	s.dropWaitingQoS0(c, func(e *core.Entry) bool { return g.grants.Decide(e) != core.Allowed })
}

// Decide implements core.Gate.
func (g *gate) Decide(e *core.Entry) core.Verdict {
	s := g.c.s
	switch verdict := g.verdict(e); {
	case verdict == core.Allowed:
		return verdict
	case verdict == core.Denied && !s.goesToGroup(e):
		s.reportDenied(e)
		return verdict
	}
	if g.stoppedAt == 0 {
		g.stoppedAt = e.Seq
		s.b.wg.Go(g.resolve)
	}
	return core.Undecided
}

func (g *gate) verdict(e *core.Entry) core.Verdict {
	if e.Source == core.FromStream {
		return g.c.s.decideResend(g.grants, e)
	}
	return g.grants.Decide(e)
}

// resolve does what Decide cannot do while the queue is being sent: it asks the Authorizer, and
// gives denied messages to other members of their groups. Then it sends the queue again.
func (g *gate) resolve() {
	c, s := g.c, g.c.s
	answers, answered := c.askAbout(c.context(), g.questions())
	if !answered && !syncx.Sleep(c.context(), access.CheckRetryInterval) {
		return // the next connection asks again
	}
	s.lock()
	defer s.unlock()
	if s.conn == c && s.queue.Gate() == g {
		g.grants.Remember(answers)
		g.redeliverDenied()
		g.stoppedAt = 0
		s.mark(dueSend)
	}
}

// questions returns the requests for the next entries that are undecided.
func (g *gate) questions() questions {
	s := g.c.s
	s.lock()
	defer s.unlock()
	asked := make(questions)
	seen := 0
	s.queue.EntriesAfter(g.stoppedAt-1, func(e *core.Entry) bool {
		asked.add(g.grants, e)
		seen++
		return seen < maxQuestions
	})
	return asked
}

// questions are requests for the Authorizer, by the subjects of their entries.
type questions map[string]access.Request

// add adds the request for an entry, unless that is decided.
func (q questions) add(grants *access.Grants, e *core.Entry) {
	if grants.Decide(e) != core.Undecided {
		return
	}
	subject := strings.Clone(grants.SubjectOf(e)) // a topic shares its memory with the payload
	share, _, _ := topics.ParseShare(e.Share)
	q[subject] = access.Request{
		Action: access.ActionSubscribe, Topic: cmp.Or(share.Filter, subject), QoS: e.QoS,
		Group: share.Group,
	}
}

// askAbout calls the Authorizer, and reports whether it has answered all requests. The caller holds
// no lock.
func (c *Conn) askAbout(ctx context.Context, requests questions,
) (_ map[string]access.Restriction, answered bool) {
	b := c.b
	ctx, cancel := context.WithTimeout(ctx, b.limits.Load().ConnectTimeout)
	defer cancel()
	answers := make(map[string]access.Restriction, len(requests))
	for subject, request := range requests {
		var r access.Restriction
		request.ClientID = c.s.clientID
		request.Principal = c.who.Load().principal
		request.Restriction = &r
		switch err := b.access.Ask(ctx, &request); {
		case err == nil:
			answers[subject] = r
		case !access.IsUndecided(ctx, err):
			answers[subject] = access.Suspension
		}
	}
	return answers, len(answers) == len(requests)
}

// redeliverDenied acts if the gate has stopped at a denied message of a shared group. It then gives
// all such messages in memory to other members. The caller holds s.mu.
func (g *gate) redeliverDenied() {
	s := g.c.s
	isForGroup := func(e *core.Entry) bool {
		return s.goesToGroup(e) && g.grants.Decide(e) == core.Denied
	}
	var stopped bool
	s.queue.EntriesAfter(g.stoppedAt-1, func(e *core.Entry) bool {
		stopped = isForGroup(e)
		return false
	})
	if stopped {
		s.removeDenied(func(e *core.Entry) bool { return e.Seq >= g.stoppedAt && isForGroup(e) })
	}
}

// goesToGroup reports whether another member gets an entry that this client may not read. The
// caller holds s.mu.
func (s *Session) goesToGroup(e *core.Entry) bool {
	return e.Share != "" && e.IsRedeliverable() && s.mayRedeliver()
}

// isForOtherMembers reports whether an entry is a message of a shared group that this member may
// not read. The caller holds s.mu.
func (s *Session) isForOtherMembers(e *core.Entry) bool {
	if e.Share == "" {
		return false
	}
	if g, ok := s.queue.Gate().(*gate); ok && g.grants.Decide(e) == core.Denied {
		return true
	}
	return !s.restrictions.Of(e.Share).Allows(e.Msg.TopicName)
}

// removeDenied removes the entries in memory that choose selects. Those of shared groups go to
// other members. The caller holds s.mu.
func (s *Session) removeDenied(choose func(e *core.Entry) bool) {
	var forGroups []core.Entry
	for _, e := range s.queue.Reserve(choose) {
		if s.goesToGroup(&e) {
			forGroups = append(forGroups, e)
		} else {
			s.dropReserved(&e, metrics.DropNotAuthorized,
				limits.Cause{Limit: limits.CauseAccessRules})
		}
	}
	if len(forGroups) > 0 {
		evicted := s.b.watchEviction()
		s.b.wg.Go(func() { s.redeliver(forGroups, evicted) })
	}
}

func (s *Session) reportDenied(e *core.Entry) {
	s.reportDrop(e, metrics.DropNotAuthorized, limits.Cause{Limit: limits.CauseAccessRules})
}

// QoS 0 messages have no place in the queue. They wait in memory, in three places: for a check or
// an interceptor, behind retained messages, and for a slow client.

func (s *Session) hasWaitingQoS0(c *Conn) bool {
	return len(c.check.deferred.All()) > 0 || s.replays != nil || !c.qos0.IsEmpty()
}

// dropWaitingQoS0 drops those for which isDenied returns true. The caller holds s.mu.
func (s *Session) dropWaitingQoS0(c *Conn, isDenied func(e *core.Entry) bool) {
	drop := func(e *core.Entry) bool {
		if !isDenied(e) {
			return false
		}
		s.reportDenied(e)
		return true
	}
	c.check.deferred.DropIf(drop)
	s.replays.DropQoS0(drop)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.qos0.DropIf(drop)
}
