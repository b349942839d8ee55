package inspect

import (
	"context"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/topics"
)

// readerOf takes the filter of a subscription apart. It returns false unless that reads a stream.
func (x *explainer) readerOf(filter string) (naming.StreamFilter, bool) {
	f, ok := naming.ParseStreamFilter(filter)
	return f, ok && x.s.Cursor(filter) != nil
}

// matches reports whether a subscription is for the topic. To a broker without streams, the filter
// of a reader is one like any other.
func (x *explainer) matches(filter string) bool {
	if f, isReader := x.readerOf(filter); f.Stream != "" && !isReader {
		return topics.Match(filter, x.r.Topic)
	}
	return topics.Match(matchOf(filter), x.r.Topic)
}

// mayReceive asks for the permissions that a subscription needs for the message. The reader of a
// stream needs those for the topic and for its history.
func (x *explainer) mayReceive(ctx context.Context, sub *monitor.ClientSubscription,
) accessAnswer {
	f, isReader := x.readerOf(sub.TopicFilter)
	if !isReader {
		return x.login.mayReceive(ctx, sub, x.r.Topic)
	}
	_, own := naming.SplitTenant(x.r.Topic)
	if a := x.login.mayReceive(ctx, sub, f.Right(own)); a.Err != nil || !a.Asked {
		return a
	}
	exact := monitor.ClientSubscription{TopicFilter: x.r.Topic, QoS: sub.QoS}
	a := x.login.mayReceive(ctx, &exact, x.r.Topic)
	a.Restricted = a.Err != nil && verdictOf(ctx, a.Err) == notDelivered
	return a
}

// checkStream checks whether the stream that a subscription reads would keep the message. It asks
// the history of no tenant, which has the same filters, because a tenant may have none yet.
func (x *explainer) checkStream(ctx context.Context, f naming.StreamFilter) Finding {
	_, own := naming.SplitTenant(x.r.Topic)
	q := SubscriptionQuery{ClientID: naming.StreamID(f.Stream, ""), Topic: own}
	page, err := x.in.Subscriptions(ctx, q, Paging{Limit: 1})
	switch {
	case len(page.Items) > 0:
		return finding(delivered, "", "The subscription %q matches, and the stream keeps the topic.", f)
	case err != nil || len(page.Unanswered) > 0:
		return finding(maybe, causeNotServing, "The subscription %q matches, but the node of the "+
			"stream %s has not said whether it keeps the topic.", f, f.Stream)
	}
	return finding(notDelivered, causeNoMatchingFilter, "The subscription %q matches, but the stream "+
		"%s does not keep this topic. Add it to the filters of the stream.", f, f.Stream)
}

// checkReading is checkQueue for the reader of a stream, to which no limit of its queue applies.
func (x *explainer) checkReading() {
	if !x.present {
		x.in.addBan(&x.Explanation, queued, x.Client)
		x.add(queued, causeOffline, "%q is not connected. The message would wait in the stream, as "+
			"long as its limits allow.", x.r.ClientID)
	}
}

// readByHandler returns false unless a session is that of the handler of a stream.
func (in *Inspector) readByHandler(clientID string) (f naming.StreamFilter, ok bool) {
	if strings.HasPrefix(clientID, engine.ReservedPrefix) && in.describers.wiring != nil {
		f, ok = in.describers.wiring().Readers[clientID]
	}
	return f, ok
}

// checkHandler explains the handler of a stream, whose subscriptions only hold its positions.
func (x *explainer) checkHandler(ctx context.Context, f naming.StreamFilter) {
	tenant, own := naming.SplitTenant(x.r.Topic)
	isOfTenant := f.Tenant == tenant || f.Tenant == "+" && tenant != ""
	if !isOfTenant || !topics.Match(f.Topics, own) {
		x.add(notDelivered, causeNoMatchingFilter, "The handler reads %q from the stream %s, which "+
			"does not match %q.", f.FullTopics(), f.Stream, x.r.Topic)
		return
	}
	x.Findings = append(x.Findings, x.checkStream(ctx, f))
	x.checkReading()
}
