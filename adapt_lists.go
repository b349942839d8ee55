package shoal

import (
	"context"
	"iter"
	"slices"

	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/reshape"
)

// The results of package inspect are converted by reflection. The items of long lists have written
// conversions, because reflection would take longer than finding the items.

// onePage converts the query and the result of a list in package inspect.
func onePage[Item, InternalQuery, InternalItem any](ctx context.Context,
	list func(context.Context, InternalQuery, inspect.Paging) (inspect.Page[InternalItem], error),
	q any, p Paging, convert func(InternalItem) Item,
) (Page[Item], error) {
	page, err := list(ctx, reshape.To[InternalQuery](q), inspect.Paging(p))
	if err != nil {
		return Page[Item]{}, inspectError(err)
	}
	return Page[Item]{
		Items: convertAll(page.Items, convert), Next: page.Next,
		Unanswered: reshape.To[[]Unanswered](page.Unanswered),
	}, nil
}

// allPages returns an iterator over the items of all pages.
func allPages[Query, Item any](ctx context.Context,
	list func(context.Context, Query, Paging) (Page[Item], error), q Query,
) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		var none Item
		for p := (Paging{Limit: inspect.MaxLimit}); ; {
			page, err := list(ctx, q, p)
			if err != nil {
				yield(none, err)
				return
			}
			if slices.ContainsFunc(page.Items, func(item Item) bool { return !yield(item, nil) }) {
				return
			}
			p.Cursor = page.Next
			if p.Cursor != "" {
				continue
			}
			if len(page.Unanswered) > 0 { // the last page names those of all pages
				yield(none, &UnansweredError{Nodes: page.Unanswered})
			}
			return
		}
	}
}

// publicResult converts a result of package inspect.
func publicResult[Public any](result any, err error) (public Public, _ error) {
	if err != nil {
		return public, inspectError(err)
	}
	return reshape.To[Public](result), nil
}

// inspectError is publicError for the errors of package inspect.
func inspectError(err error) error {
	if e, ok := err.(*inspect.UnansweredError); ok { //nolint:errorlint // it is never wrapped
		return new(reshape.To[UnansweredError](*e))
	}
	return publicError(err)
}

func publicListedClient(c monitor.Client) Client {
	return Client{
		ClientID: c.ClientID, Node: c.Node, State: ClientState(c.State), User: c.User,
		Program: c.Program, Address: c.Address, Listener: c.Listener, Version: c.Version,
		CleanStart: c.CleanStart, KeepAlive: c.KeepAlive,
		ConnectedAt: c.ConnectedAt, DisconnectedAt: c.DisconnectedAt,
		BytesReceived: c.BytesReceived, BytesSent: c.BytesSent,
		MessagesReceived: c.MessagesReceived, MessagesSent: c.MessagesSent,
		SessionExpiryInterval: c.SessionExpiryInterval, Subscriptions: c.Subscriptions,
		Queued: c.Queued, InFlight: c.InFlight, QueuedBytes: c.QueuedBytes,
		Dropped: c.Dropped, MessageRate: c.MessageRate,
	}
}

func publicClientSubscription(s monitor.ClientSubscription) ClientSubscription {
	return ClientSubscription{
		ClientID: s.ClientID, Node: s.Node, State: ClientState(s.State),
		TopicFilter: s.TopicFilter, QoS: s.QoS, NoLocal: s.NoLocal,
		RetainAsPublished: s.RetainAsPublished, RetainHandling: s.RetainHandling,
		Identifier: s.Identifier, Suspended: s.Suspended,
	}
}

func publicQueuedMessage(m monitor.QueuedMessage) QueuedMessage {
	return QueuedMessage{
		MessageInfo: MessageInfo(m.MessageInfo), InFlight: m.InFlight, PacketID: m.PacketID,
		Group: m.Group,
	}
}

func publicDeadLetter(l inspect.DeadLetter) DeadLetter {
	return DeadLetter{
		ID: l.ID, Reason: l.Reason, Rule: l.Rule, SetAsideAt: l.SetAsideAt, ArrivedAt: l.ArrivedAt,
		MessageID: l.MessageID, Message: MessageInfo(l.Message),
	}
}
