package engine

import (
	"cmp"
	"context"
	"maps"
	"strings"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/rights"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// A message leaves only if the client may read it by the last check of its connection, and nothing
// leaves while that check is outdated (auth_check.go).
//
// A message that comes after the check is decided when the session takes it (stillGets). All older
// ones pass a gate when their turn comes, which each check and each connection sets anew. So it
// does not matter how a message has got into the queue, or what has happened to the session since.
//
// The gate goes by the subscriptions that match a message. If the client has none any more, the
// gate asks the Authorizer whether the client could subscribe to the message's topic.

// grant is the decision about one subscription.
type grant struct {
	filter string
	rights.Restriction
}

// grants are the decisions about the subscriptions of a session at one moment.
type grants struct {
	plain  []grant
	shared map[string]rights.Restriction // by filter, with "$share/…"
	// last has allowed a recent message, and is tried first. index is nil until that has failed.
	last       *grant
	index      *topics.Index[*grant]
	matches    []*grant
	hasStreams bool            // the broker has streams, so it may send notices of gaps
	allowed    map[string]bool // up to maxAnswers topics for which the index was needed
}

// grants returns the present decisions. The caller holds s.mu.
func (s *Session) grants() *grants {
	g := &grants{hasStreams: s.b.own.streams != nil}
	for sub := range s.subs.All() {
		r := s.restrictionOf(sub.filter)
		if !sub.shared {
			g.plain = append(g.plain, grant{sub.filter, r})
			continue
		}
		if g.shared == nil {
			g.shared = make(map[string]rights.Restriction)
		}
		g.shared[sub.filter] = r
	}
	if len(g.plain) > 0 {
		g.last = &g.plain[0]
	}
	return g
}

func verdictOf(allowed bool) core.Verdict {
	if allowed {
		return core.Allowed
	}
	return core.Denied
}

// decide returns Undecided if no subscription matches the entry.
func (g *grants) decide(e *core.Entry) core.Verdict {
	topic := e.Msg.TopicName
	if e.Share != "" {
		r, found := g.shared[e.Share]
		if !found {
			return core.Undecided
		}
		return verdictOf(r.Allows(topic))
	}
	if g.allowed[topic] || g.hasStreams && e.Msg.Publisher == "" && streamname.IsGapTopic(topic) {
		return core.Allowed
	}
	if g.last != nil && topics.Match(g.last.filter, topic) && g.last.Allows(topic) {
		return core.Allowed
	}
	verdict := core.Undecided
	for _, match := range g.matching(topic) {
		if match.Allows(topic) {
			g.last = match
			if len(g.allowed) < maxAnswers {
				// The topic shares its memory with the payload.
				g.allowed[strings.Clone(topic)] = true
			}
			return core.Allowed
		}
		verdict = core.Denied
	}
	return verdict
}

func (g *grants) matching(topic string) []*grant {
	if g.index == nil {
		g.index = topics.NewIndex[*grant]()
		g.allowed = make(map[string]bool)
		for i := range g.plain {
			g.index.AddOwned(g.plain[i].filter, &g.plain[i])
		}
	}
	g.matches = g.index.AppendMatches(g.matches[:0], topic)
	return g.matches
}

// gate implements core.Gate for one check of a connection. It is guarded by the session's lock.
type gate struct {
	c      *Conn
	grants *grants
	// answers are those of the Authorizer for entries that match no subscription, by subjectOf.
	answers map[string]rights.Restriction
	// stoppedAt is the entry for which resolve runs, or 0.
	stoppedAt uint64
}

const (
	// maxQuestions is how many entries resolve looks at, and maxAnswers how many answers stay.
	maxQuestions = 64
	maxAnswers   = 1024
)

// subjectOf returns the TopicFilter that a client would need to get an entry.
func subjectOf(e *core.Entry) string { return cmp.Or(e.Share, e.Msg.TopicName) }

// setGate makes the messages that wait for the client obey its present rights. The caller holds
// s.mu, and calls sendQueued afterwards.
func (s *Session) setGate() {
	c := s.conn
	if c == nil || c.local != nil || s.b.access.Authorize == nil {
		return
	}
	if s.queue.Len() == 0 && !s.hasWaitingQoS0(c) {
		return
	}
	g := &gate{c: c, grants: s.grants()}
	if s.queue.Len() > 0 {
		s.queue.SetGate(g)
	}
	// These are not worth a question, so they need a subscription.
	s.dropWaitingQoS0(c, func(e *core.Entry) bool { return g.grants.decide(e) != core.Allowed })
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
	if verdict := g.grants.decide(e); verdict != core.Undecided {
		return verdict
	}
	if g.c.outsideMount(e.Msg.TopicName) { // it is from a time when the client had another one
		return core.Denied
	}
	r, answered := g.answers[subjectOf(e)]
	if !answered {
		return core.Undecided
	}
	return verdictOf(r.Allows(e.Msg.TopicName))
}

// resolve does what Decide cannot do while the queue is being sent: it asks the Authorizer, and
// gives denied messages to other members of their groups. Then it sends the queue again.
func (g *gate) resolve() {
	c, s := g.c, g.c.s
	answers, answered := g.ask(g.questions())
	if !answered && !syncx.Sleep(c.context(), hookRetryInterval) {
		return // the next connection asks again
	}
	s.mu.Lock()
	if s.conn == c && s.queue.Gate() == g {
		g.remember(answers)
		g.redeliverDenied()
		g.stoppedAt = 0
		s.sendQueued(s.b.Nano())
	}
	s.mu.Unlock()
	c.Flush()
}

// questions returns the requests for the next entries that are undecided, by subjectOf.
func (g *gate) questions() map[string]AccessRequest {
	s := g.c.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(g.answers) >= maxAnswers {
		clear(g.answers)
	}
	requests := make(map[string]AccessRequest)
	seen := 0
	s.queue.EntriesAfter(g.stoppedAt-1, func(e *core.Entry) bool {
		if g.verdict(e) == core.Undecided {
			share, _, _ := topics.ParseShare(e.Share)
			requests[subjectOf(e)] = AccessRequest{
				Action: ActionSubscribe, Topic: cmp.Or(share.Filter, e.Msg.TopicName), QoS: e.QoS,
				Group: share.Group,
			}
		}
		seen++
		return seen < maxQuestions
	})
	return requests
}

// ask calls the Authorizer, and reports whether it has answered all requests.
func (g *gate) ask(requests map[string]AccessRequest,
) (_ map[string]rights.Restriction, answered bool) {
	c, b := g.c, g.c.b
	ctx, cancel := context.WithTimeout(c.context(), b.limits.Load().ConnectTimeout)
	defer cancel()
	answers := make(map[string]rights.Restriction, len(requests))
	for subject, request := range requests {
		var r rights.Restriction
		request.ClientID = c.s.clientID
		request.Principal = c.who.Load().principal
		request.Restriction = &r
		switch err := b.ask(func() error { return b.authorize(ctx, &request) }); {
		case err == nil:
			answers[subject] = r
		case !isUndecided(ctx, err):
			answers[subject] = rights.Suspension
		}
	}
	return answers, len(answers) == len(requests)
}

func (g *gate) remember(answers map[string]rights.Restriction) {
	if g.answers == nil {
		g.answers = make(map[string]rights.Restriction)
	}
	maps.Copy(g.answers, answers)
}

// redeliverDenied acts if the gate has stopped at a denied message of a shared group. It then gives
// all such messages in memory to other members. The caller holds s.mu.
func (g *gate) redeliverDenied() {
	s := g.c.s
	isForGroup := func(e *core.Entry) bool {
		return s.goesToGroup(e) && g.verdict(e) == core.Denied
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
	return e.Share != "" && IsRedeliverable(e) && s.mayRedeliver()
}

// isForOtherMembers reports whether an entry is a message of a shared group that this member may
// not read. The caller holds s.mu.
func (s *Session) isForOtherMembers(e *core.Entry) bool {
	if e.Share == "" {
		return false
	}
	if g, ok := s.queue.Gate().(*gate); ok && g.verdict(e) == core.Denied {
		return true
	}
	return !s.restrictionOf(e.Share).Allows(e.Msg.TopicName)
}

// removeDenied removes the entries in memory that choose selects. Those of shared groups go to
// other members. The caller holds s.mu.
func (s *Session) removeDenied(choose func(e *core.Entry) bool) {
	var forGroups []core.Entry
	for _, e := range s.queue.Reserve(choose) {
		if s.goesToGroup(&e) {
			forGroups = append(forGroups, e)
		} else {
			s.dropReserved(&e, metrics.DropNotAuthorized, cause{limit: causeAccessRules})
		}
	}
	if len(forGroups) > 0 {
		evicted := s.b.watchEviction()
		s.b.wg.Go(func() { s.redeliver(forGroups, evicted) })
	}
}

func (s *Session) reportDenied(e *core.Entry) {
	s.reportDrop(e, metrics.DropNotAuthorized, cause{limit: causeAccessRules})
}

// Messages of QoS 0 have no place in the queue. They wait in memory, in three places: for a check
// or an interceptor, behind retained messages, and for a slow client.

func (s *Session) hasWaitingQoS0(c *Conn) bool {
	return len(c.check.deferred.all()) > 0 || s.replays != nil || c.qos0 != nil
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
	c.check.dropDeferred(drop)
	s.dropHeldQoS0(drop)
	c.dropQueuedQoS0(drop)
}
