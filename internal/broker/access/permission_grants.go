package access

import (
	"cmp"
	"maps"
	"strings"

	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// Grants decides about the entries of a queue, by the rights of its client at one moment. It goes
// by the source of an entry:
//
//   - For a subscription, one of those that match the topic must allow it.
//   - For a shared group, the subscription to that group must allow it.
//   - For any other source, and if there is no such subscription any more, the client must have
//     the right to subscribe to the SubjectOf the entry. The caller asks the Authorizer about that.
//   - For a stream, the client needs the right to the history as well; see DecideHistory.
//
// Nil is the Grants of a broker without an Authorizer.
type Grants struct {
	mount  string
	plain  []Grant
	shared map[string]Restriction // by filter, with "$share/…"
	// answers are those of the Authorizer, by SubjectOf.
	answers map[string]Restriction

	// last has allowed a recent message, and is tried first. index is nil until that has failed.
	last    *Grant
	index   filterlist.Values[*Grant]
	matches []*Grant
	allowed map[string]bool // topics for which the index was needed
}

// mostRemembered limits Grants.answers and Grants.allowed.
const mostRemembered = 4096

// NewGrants returns the Grants of a client with some subscriptions, all of whose topics begin with
// mount.
func NewGrants(mount string, list []Grant) *Grants {
	g := &Grants{mount: mount}
	for _, grant := range list {
		if !strings.HasPrefix(grant.Filter, "$share/") {
			g.plain = append(g.plain, grant)
			continue
		}
		if g.shared == nil {
			g.shared = make(map[string]Restriction)
		}
		g.shared[grant.Filter] = grant.Restriction
	}
	if len(g.plain) > 0 {
		g.last = &g.plain[0]
	}
	return g
}

// SubjectOf returns the TopicFilter that a client would need to get an entry.
func (g *Grants) SubjectOf(e *session.Entry) string { return cmp.Or(e.Share, g.topicOf(e)) }

// topicOf returns the topic to which the message of an entry was published.
func (g *Grants) topicOf(e *session.Entry) string {
	if e.Source == session.FromStream {
		return naming.PublishedTopic(g.mount, e.Msg.TopicName)
	}
	return e.Msg.TopicName
}

// DecideHistory is Decide for an entry from a stream, and the subscription that reads it. The
// notice of a gap needs no right of its own.
func (g *Grants) DecideHistory(reader Grant, e *session.Entry, isNotice bool) session.Verdict {
	switch {
	case isNotice:
		return session.Allowed
	case reader.Excludes(e.Msg.Publisher):
		return session.Denied
	case g != nil && reader.Restriction.HasRules():
		f, _ := naming.ParseStreamFilter(reader.Filter)
		_, own := naming.SplitTenant(g.topicOf(e))
		if !reader.Restriction.Allows(f.Right(own)) {
			return session.Denied
		}
	}
	return g.Decide(e)
}

// Decide returns Undecided if it needs the Authorizer's answer for the SubjectOf the entry.
func (g *Grants) Decide(e *session.Entry) session.Verdict {
	if g == nil {
		return session.Allowed
	}
	topic := g.topicOf(e)
	if e.Source == session.FromSubscription {
		if verdict := g.bySubscription(e); verdict != session.Undecided {
			return verdict
		}
	}
	switch answer, answered := g.answers[cmp.Or(e.Share, topic)]; {
	case !strings.HasPrefix(topic, g.mount): // it is from a time when the client had another one
		return session.Denied
	case answered:
		return verdictOf(answer.Allows(topic))
	case e.Source == session.FromSubscription && e.Msg.Publisher == "" && naming.IsGapTopic(topic):
		return session.Allowed // format level 8 has queued this notice of a gap
	}
	return session.Undecided
}

// Remember adds answers of the Authorizer, by SubjectOf. It may forget the earlier ones.
func (g *Grants) Remember(answers map[string]Restriction) {
	if g.answers == nil || len(g.answers) >= mostRemembered {
		g.answers = make(map[string]Restriction)
	}
	maps.Copy(g.answers, answers)
}

func verdictOf(allowed bool) session.Verdict {
	if allowed {
		return session.Allowed
	}
	return session.Denied
}

// bySubscription returns Undecided if no subscription matches the entry. It ignores No Local, which
// applies when the session takes a message, and not to those that it has.
func (g *Grants) bySubscription(e *session.Entry) session.Verdict {
	topic := e.Msg.TopicName
	if e.Share != "" {
		r, found := g.shared[e.Share]
		if !found {
			return session.Undecided
		}
		return verdictOf(r.Allows(topic))
	}
	if g.allowed[topic] {
		return session.Allowed
	}
	if g.last != nil && topics.Match(g.last.Filter, topic) && g.last.Restriction.Allows(topic) {
		return session.Allowed
	}
	verdict := session.Undecided
	for _, match := range g.matching(topic) {
		if match.Restriction.Allows(topic) {
			g.last = match
			if len(g.allowed) < mostRemembered {
				// The topic shares its memory with the payload.
				g.allowed[strings.Clone(topic)] = true
			}
			return session.Allowed
		}
		verdict = session.Denied
	}
	return verdict
}

func (g *Grants) matching(topic string) []*Grant {
	if g.index == nil {
		g.index = topics.NewIndex[*Grant]()
		g.allowed = make(map[string]bool)
		for i := range g.plain {
			g.index.AddOwned(g.plain[i].Filter, &g.plain[i])
		}
	}
	g.matches = g.index.AppendMatches(g.matches[:0], topic)
	return g.matches
}
