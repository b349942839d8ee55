package inspect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// The values of shoal.Verdict.
const (
	delivered    = "delivered"
	queued       = "queued"
	maybe        = "maybe"
	notDelivered = "not_delivered"
)

// verdicts are sorted from the best to the worst.
var verdicts = []string{delivered, queued, maybe, notDelivered}

// The values of shoal.Cause.
const (
	causeNoSession        = "no_session"
	causeBanned           = "banned"
	causeUserRefused      = "user_refused"
	causeTenantInactive   = "tenant_inactive"
	causeNotServing       = "not_serving"
	causePublishDenied    = "publish_denied"
	causeSubscribeDenied  = "subscribe_denied"
	causeNoMatchingFilter = "no_matching_filter"
	causeNoLocal          = "no_local"
	causeOtherMember      = "other_member"
	causeOffline          = "offline"
	causeQueueFull        = "queue_full"
	causeBacklog          = "backlog"
	causeSlowConsumer     = "slow_consumer"
	causeTooLarge         = "too_large"
	causeOverLimit        = "over_limit"
	causeStoreAway        = "store_away"
	causeIntercepted      = "intercepted"
)

const (
	// authorizerTimeout is how long the Authorizer has for all questions about one client.
	authorizerTimeout = time.Second
	// maxMatching is how many matching subscriptions are considered.
	maxMatching = 100
	// maxPayload is the largest Remaining Length (section 1.5.5).
	maxPayload = 268_435_455
)

func finding(verdict, cause, format string, args ...any) Finding {
	return Finding{verdict, cause, fmt.Sprintf(format, args...)}
}

func (x *Explanation) add(verdict, cause, format string, args ...any) {
	x.Findings = append(x.Findings, finding(verdict, cause, format, args...))
}

// Explain says whether a message would reach a client.
func (in *Inspector) Explain(ctx context.Context, r ExplainRequest) (Explanation, error) {
	r.QoS = packets.Some(r.QoS.Or(1))
	switch err := topics.ValidateName(r.Topic); {
	case err != nil:
		return Explanation{}, invalid("the topic is %.200q: %v; name the topic of a message, not a "+
			"filter", r.Topic, err)
	case r.QoS.Value > 2:
		return Explanation{}, invalid("QoS is %d; it must be 0, 1 or 2", r.QoS.Value)
	case r.PayloadSize < 0 || r.PayloadSize > maxPayload:
		return Explanation{}, invalid("the size of the payload is %d; use 0 to %d", r.PayloadSize,
			maxPayload)
	}
	x, err := askOwner(ctx, in, r.ClientID, readTimeout, in.explain, r)
	if errors.Is(err, errs.ErrNoSession) {
		x = in.explainNoSession(ctx, &r)
	} else if err != nil {
		return Explanation{}, err
	}
	before, err := in.explainPublish(ctx, r)
	if err != nil {
		return Explanation{}, err
	}
	x.Findings = append(before, x.Findings...)
	x.checkTenants(&r)
	in.checkTenantStates(&x, &r)
	x.conclude(r.ClientID)
	x.useOwnNames(&r)
	return x, nil
}

// explainNoSession explains by what the nodes remember of the client's last session.
func (in *Inspector) explainNoSession(ctx context.Context, r *ExplainRequest) (x Explanation) {
	h := in.historyOf(ctx, r.ClientID)
	x.Drops = h.Drops
	last := monitor.End{Client: monitor.Client{ClientID: r.ClientID}}
	why := "It has never connected with this ClientID, or its session has ended."
	if h.End != nil {
		last = *h.End
		why = endText(h.End)
	}
	in.addBan(&x, notDelivered, &last.Client)
	if tenantOf(r.ClientID) == "" && len(in.b.Tenants().Names()) > 0 {
		why += " If it is the client of a tenant, name that too."
	}
	if !x.addRefusals(last.Refused, r.Topic) {
		why += nearRefusalText(last.Refused, nil, r.Topic) + " A session outlives its connection " +
			"only with a Session Expiry Interval, or in MQTT 3 without Clean Session."
	}
	x.add(notDelivered, causeNoSession, "%q has no session. %s", r.ClientID, why)
	return x
}

// conclude takes the verdict from the first of the worst findings.
func (x *Explanation) conclude(clientID string) {
	worst := slices.MaxFunc(x.Findings, func(a, b Finding) int {
		return slices.Index(verdicts, a.Verdict) - slices.Index(verdicts, b.Verdict)
	})
	x.Verdict = worst.Verdict
	x.Cause = worst.Cause
	x.Summary = worst.Text
	if x.Verdict == delivered {
		x.Summary = fmt.Sprintf("%q would get the message now, with QoS %d.", clientID, x.QoS)
	}
	if lost := dropsText(x.Drops); lost != "" {
		x.Summary += " " + lost
	}
	if x.Verdict == notDelivered {
		x.Findings = slices.DeleteFunc(x.Findings, expectsQueueing)
	}
}

// expectsQueueing reports whether a finding says that the queue would or may take the message.
func expectsQueueing(f Finding) bool {
	return f.Verdict != notDelivered &&
		(f.Cause == causeOffline || f.Cause == causeBacklog || f.Cause == causeQueueFull)
}

// explainPublish checks whether the broker would accept the message.
func (in *Inspector) explainPublish(ctx context.Context, r ExplainRequest) ([]Finding, error) {
	var x Explanation
	p := packets.Publish{TopicName: r.Topic, QoS: r.QoS.Value, Retain: r.Retain, PacketID: 1}
	if size, most, err := in.b.LimitSet().Preview(&p, r.PayloadSize); err != nil {
		x.add(notDelivered, causeOverLimit, "The broker would refuse the message: %v.", err)
	} else if size > most {
		x.add(notDelivered, causeTooLarge, "The PUBLISH has %d bytes, and the broker accepts %d "+
			"(Limits.MaximumPacketSize, mqtt.options.capabilities.maximum-packet-size; by default "+
			"at most 1/32 of the memory limit).", size, most)
	}
	if r.Publisher == "" {
		return x.Findings, nil
	}
	f, err := askOwner(ctx, in, r.Publisher, readTimeout, in.mayPublish, r)
	switch _, silent := errors.AsType[*UnansweredError](err); {
	case errors.Is(err, errs.ErrNoSession):
		f = publishFinding(ctx, &r, in.mayUnknownPublish(r.Topic), "it has no session")
	case silent:
		f = finding(maybe, causePublishDenied, "The permissions of the publisher %q are "+
			"unknown: %v.", r.Publisher, err)
	case err != nil:
		return nil, err
	}
	if f.Verdict == maybe {
		f = in.recordedRefusal(ctx, &r).Or(f)
	}
	return append(x.Findings, f), nil
}

// recordedRefusal is for a publisher whose permissions cannot be checked now. It returns a finding
// if the publisher's last message that was not authorised had the same topic.
func (in *Inspector) recordedRefusal(ctx context.Context, r *ExplainRequest,
) (f packets.Optional[Finding]) {
	publisher, _ := in.Client(ctx, r.Publisher, false, true) // after an error it has no drops
	for _, d := range publisher.Drops {
		isRefusal := d.Reason == string(metrics.DropNotAuthorized)
		if isRefusal && d.LastTopic == monitor.Shorten(r.Topic) {
			return packets.Some(finding(notDelivered, causePublishDenied, "A message of %q to %q "+
				"was refused as not authorised %v ago. If its permissions have changed since, "+
				"ask again while it is connected.",
				r.Publisher, r.Topic, time.Since(d.LastAt).Round(time.Second)))
		}
	}
	return f
}

func (in *Inspector) serveMayPublish(ctx context.Context, r ExplainRequest) (Finding, error) {
	s, err := in.b.OwnedSession(ctx, r.Publisher)
	if err != nil {
		return Finding{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, authorizerTimeout)
	defer cancel()
	l := login{s.Snapshot(false).Login, in.b.Access()}
	if why := l.whyUserIsRefused(ctx); why != "" {
		return finding(notDelivered, causeUserRefused, "The publisher %q cannot connect: %s.",
			r.Publisher, why), nil
	}
	a := l.mayPublish(ctx, &r)
	f := publishFinding(ctx, &r, a, "not all of its user is known")
	f.Text += rewrittenText(s, r.Publisher, r.Topic)
	return f, nil
}

// publishFinding words the publisher's permissions. unknown says why they could not be checked.
func publishFinding(ctx context.Context, r *ExplainRequest, a accessAnswer, unknown string,
) Finding {
	switch {
	case !a.Asked:
		return finding(maybe, causePublishDenied, "The permissions of the publisher %q were not "+
			"checked, because %s. To find out, trace it while it publishes, or look in the log for "+
			"messages that were dropped as not_authorized.", r.Publisher, unknown)
	case a.Err != nil:
		return finding(verdictOf(ctx, a.Err), causePublishDenied, "%q may not publish to %q: %v.",
			r.Publisher, r.Topic, a.Err)
	}
	return finding(delivered, "", "%q may publish to %q.", r.Publisher, r.Topic)
}

// verdictOf tells a refusal of the Authorizer from a failure to decide.
func verdictOf(ctx context.Context, err error) string {
	if ctx.Err() != nil || errs.ReasonCodeOf(err, 0) == packets.ServerUnavailable {
		return maybe
	}
	return notDelivered
}

// addBan adds a finding if a client that is not connected cannot connect.
func (in *Inspector) addBan(x *Explanation, verdict string, c *monitor.Client) {
	if ban := in.BanOf(c.ClientID, c.User, c.Address); ban != nil {
		x.add(verdict, causeBanned, "%q cannot connect: %s.", c.ClientID, ban.Refusal().Reason)
	}
}

// explainer follows a message through one session, on its owner node.
type explainer struct {
	Explanation
	in       *Inspector
	s        *engine.Session
	login    login
	r        *ExplainRequest
	detail   monitor.ClientDetail
	delivery *engine.Delivery
	present  bool // the client is connected
	// userRefused says why the user of an offline client cannot connect, or is "".
	userRefused string
}

func (in *Inspector) serveExplain(ctx context.Context, r ExplainRequest) (Explanation, error) {
	s, err := in.b.OwnedSession(ctx, r.ClientID)
	if err != nil {
		return Explanation{}, err
	}
	h := in.historyOf(ctx, r.ClientID)
	ctx, cancel := context.WithTimeout(ctx, authorizerTimeout)
	defer cancel()
	s.ReviewRoom()
	now := s.Snapshot(false)
	x := explainer{in: in, s: s, r: &r, detail: now.ClientDetail, delivery: &now.Delivery}
	addDrops(&x.detail, &h)
	x.Client = &x.detail.Client
	x.Drops = monitor.AddDrops(x.detail.Drops, discardedBy(h.End))
	x.present = x.detail.Connection != nil
	x.login = login{now.Login, in.b.Access()}
	x.userRefused = x.login.whyUserIsRefused(ctx)
	x.checkSession(in.beginningText(now.Beginning, &h))
	if f, isHandler := in.readByHandler(r.ClientID); isHandler {
		x.checkHandler(ctx, f)
		return x.Explanation, nil
	}
	subs := s.Subscriptions(anySubscription)
	for i := range subs {
		if len(x.Matching) < maxMatching && x.matches(subs[i].TopicFilter) {
			x.Matching = append(x.Matching, subs[i])
		}
	}
	if len(x.Matching) == 0 {
		x.checkMissingSubscription(ctx, subs)
	} else if usable := x.checkSubscriptions(ctx); len(usable) > 0 {
		x.checkCopies(usable)
	}
	x.addRefusedUser()
	return x.Explanation, nil
}

// addRefusedUser says so if the user cannot connect. That comes right after the session, because it
// is the reason why the client is offline.
func (x *explainer) addRefusedUser() {
	if x.userRefused == "" {
		return
	}
	f := finding(queued, causeUserRefused, "%q cannot connect: %s.", x.r.ClientID, x.userRefused)
	if slices.ContainsFunc(x.Findings, isLostThroughAbsence) {
		f.Verdict = notDelivered
	}
	x.Findings = slices.Insert(x.Findings, 1, f)
}

func (x *explainer) checkSession(beginning string) {
	where := ""
	if x.Client.Node != "" {
		where = " on node " + x.Client.Node
	}
	x.add(delivered, "", "%q has a session%s, and is %s. %s", x.r.ClientID, where, x.Client.State,
		beginning)
	if !x.in.b.NodeFacts().Serving {
		x.add(maybe, causeNotServing, "Node %s delivers nothing until it serves again or other nodes "+
			"take over: %s.", x.Client.Node, x.in.cluster.WhyNotServing())
	}
}

// checkMissingSubscription finds out why the client has no subscription for the topic.
func (x *explainer) checkMissingSubscription(ctx context.Context,
	subs []monitor.ClientSubscription,
) {
	id, topic := x.r.ClientID, x.r.Topic
	refused := x.addRefusals(x.detail.Refused, topic)
	exact := monitor.ClientSubscription{TopicFilter: topic, QoS: x.r.QoS.Value}
	a := x.login.mayReceive(ctx, &exact, topic)
	if !refused && a.Asked && a.Err != nil && verdictOf(ctx, a.Err) == notDelivered {
		x.add(notDelivered, causeSubscribeDenied, "%q may not subscribe to %q: %v.", id, topic, a.Err)
	}
	text := fmt.Sprintf("%q has no subscriptions.", id)
	x.Nearest = nearest(subs, topic)
	if x.Nearest != "" {
		prefix := naming.TenantPrefix(tenantOf(id)) // the client does not count its levels
		text = fmt.Sprintf("No subscription of %q matches %q. The nearest is %q: %s.", id, topic,
			x.Nearest, difference(strings.TrimPrefix(matchOf(x.Nearest), prefix),
				strings.TrimPrefix(topic, prefix)))
	}
	if !refused {
		text += nearRefusalText(x.detail.Refused, subs, topic)
	}
	x.add(notDelivered, causeNoMatchingFilter, "%s%s", text, rewrittenText(x.s, id, topic))
}

// addRefusals adds a finding for each refused filter that matches a topic, and reports whether
// there is one.
func (x *Explanation) addRefusals(refused []monitor.RefusedSubscription,
	topic string,
) (found bool) {
	for _, r := range slices.Backward(refused) {
		filter := r.TopicFilter
		if topics.ValidateFilter(filter) == nil && topics.Match(matchOf(filter), topic) {
			found = true
			x.add(notDelivered, causeSubscribeDenied, "%s When that is corrected, the client must "+
				"subscribe again.", refusalText(&r))
		}
	}
	return found
}

// nearRefusalText describes a refused filter that is nearer to a topic than all of subs, or returns
// "". A filter with a typing error is often refused, because no rule allows it or it is invalid.
func nearRefusalText(refused []monitor.RefusedSubscription, subs []monitor.ClientSubscription,
	topic string,
) string {
	for _, r := range refused {
		subs = append(subs, monitor.ClientSubscription{TopicFilter: r.TopicFilter})
	}
	closest := nearest(subs, topic)
	for _, r := range refused {
		if r.TopicFilter == closest {
			return " " + refusalText(&r)
		}
	}
	return ""
}

func refusalText(r *monitor.RefusedSubscription) string {
	return fmt.Sprintf("The subscription to %q was refused %v ago: %s.", r.TopicFilter,
		time.Since(r.At).Round(time.Second), r.Reason)
}

// checkSubscriptions returns the matching subscriptions through which the message can come.
func (x *explainer) checkSubscriptions(ctx context.Context) (usable []monitor.ClientSubscription) {
	var obstacles, chances []Finding
	var shared []monitor.ClientSubscription
	for _, sub := range x.Matching {
		f := x.checkSubscription(ctx, &sub)
		f.Text += x.topicsText(sub.TopicFilter)
		switch f.Verdict {
		case notDelivered:
			obstacles = append(obstacles, f)
		case maybe:
			shared = append(shared, sub)
			chances = append(chances, f)
		default:
			usable = append(usable, sub)
			x.Findings = append(x.Findings, f)
		}
	}
	switch {
	case len(usable) > 0: // one is enough
	case len(shared) > 0:
		usable = shared
		x.Findings = append(x.Findings, chances...)
	default:
		x.Findings = append(x.Findings, obstacles...)
	}
	return usable
}

func (x *explainer) checkSubscription(ctx context.Context,
	sub *monitor.ClientSubscription,
) Finding {
	id := x.r.ClientID
	filter := sub.TopicFilter
	a := x.mayReceive(ctx, sub)
	switch {
	case x.s.LeavesOut(filter, x.r.Topic):
		return finding(notDelivered, causeNoMatchingFilter, "The subscription %q matches, but this "+
			"queue of the bridge leaves this topic out. Another of its queues may take it.", filter)
	case sub.Suspended && a.Err != nil:
		return finding(notDelivered, causeSubscribeDenied, "The subscription %q matches, but is "+
			"suspended until it is allowed again: %v.", filter, a.Err)
	case sub.Suspended:
		return finding(maybe, causeSubscribeDenied, "The subscription %q matches, and is suspended. "+
			"It is allowed again, and works after its next check, within a minute.", filter)
	case sub.NoLocal && x.r.Publisher == id:
		return finding(notDelivered, causeNoLocal, "%q has subscribed to %q with No Local, so it does "+
			"not get its own messages.", id, filter)
	case !a.Asked && x.userRefused != "": // a refusal would be about the user, and not the filter
		return finding(delivered, "", "The subscription %q matches.", filter)
	case !a.Asked && a.Err != nil && !a.Restricted:
		return finding(delivered, "", "The subscription %q matches. The permissions of %q are "+
			"checked again when it connects: only the name of its user is known, and for that alone "+
			"the Authorizer answers: %v.", filter, id, a.Err)
	case a.Restricted && a.Asked:
		return finding(notDelivered, causeSubscribeDenied, "The subscription %q matches, but the "+
			"client may not read this topic: %v.", filter, a.Err)
	case a.Err != nil && x.present && verdictOf(ctx, a.Err) == notDelivered:
		return finding(notDelivered, causeSubscribeDenied, "The subscription %q matches, but is no "+
			"longer allowed, and delivers nothing after its next check: %v.", filter, a.Err)
	case a.Err != nil:
		return finding(maybe, causeSubscribeDenied, "The subscription %q matches, but delivers "+
			"nothing after its next check if the Authorizer still answers: %v.", filter, a.Err)
	}
	f := finding(delivered, "", "The subscription %q matches, with QoS %d.", filter, sub.QoS)
	if strings.HasPrefix(filter, sharePrefix) {
		f = x.checkGroup(filter)
	} else if reader, ok := x.readerOf(filter); ok {
		f = x.checkStream(ctx, reader)
	}
	if f.Verdict == delivered && !a.Asked {
		return finding(maybe, causeSubscribeDenied, "The subscription %q matches, but the "+
			"permissions of %q were not checked, because its user is unknown. They are checked when "+
			"it connects.", filter, id)
	}
	return f
}

// checkGroup checks whether the client is the member of a shared group that gets the message.
func (x *explainer) checkGroup(filter string) Finding {
	switch m := x.in.b.GroupMembers(filter); {
	case !x.present && m.Online > 0:
		return finding(notDelivered, causeOtherMember, "%q is not connected, so one of the %d "+
			"connected members of %q would get the message.", x.r.ClientID, m.Online, filter)
	case x.in.b.IsStandby(filter, x.r.ClientID):
		return finding(notDelivered, causeOtherMember, "%q is a standby in %q, whose active member "+
			"would get the message.", x.r.ClientID, filter)
	case m.Online > 1 && x.in.b.StrategyOf(filter) == sharing.Sticky:
		return finding(delivered, "", "%q is the active member of %q.", x.r.ClientID, filter)
	case m.Online > 1, !x.present && m.All > 1:
		return finding(maybe, causeOtherMember, "Only one member of %q gets each message. It has %d "+
			"members, of which %d are connected.", filter, m.All, m.Online)
	}
	return finding(delivered, "", "The shared subscription %q matches, and no other member is "+
		"connected.", filter)
}
