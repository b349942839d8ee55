package document

import (
	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/packets"
)

// The kinds of events.
const (
	KindConnected    = "connected"
	KindDisconnected = "disconnected"
	KindSubscribed   = "subscribed"
	KindUnsubscribed = "unsubscribed"
	KindSessionEnded = "session-ended"
	KindPublished    = "published"
	KindAcknowledged = "acknowledged"
	KindDropped      = "dropped"
)

// Event is an event of a client, such as a connection or a subscription. The comments name the
// kinds of events that have a field.
type Event struct {
	Event  string `json:"event"` // one of the kinds
	Time   string `json:"time"`  // RFC 3339
	Node   string `json:"node,omitempty"`
	Client string `json:"client"`
	// Tenant and OwnID are the parts of Client if that has a tenant, and otherwise missing.
	Tenant string `json:"tenant,omitempty"`
	OwnID  string `json:"ownId,omitempty"`
	// Principal, Remote, Listener and Version describe the client's connection. They are
	// missing in session-ended and dropped events.
	Principal string `json:"principal,omitempty"`
	Remote    string `json:"remote,omitempty"`
	Listener  string `json:"listener,omitempty"`
	Version   byte   `json:"protocolVersion,omitempty"` // 3, 4 or 5

	// Number orders the connected and disconnected events of one client, which may arrive out of
	// order from different nodes. The later one has the greater Number.
	Number uint64 `json:"number,omitempty"`

	CleanStart     *bool `json:"cleanStart,omitempty"`     // connected
	SessionPresent *bool `json:"sessionPresent,omitempty"` // connected
	ReasonCode     *byte `json:"reasonCode,omitempty"`     // disconnected
	// disconnected, unless the client sent a DISCONNECT
	Error string `json:"error,omitempty"`
	// disconnected: how long it was connected
	Seconds float64 `json:"seconds,omitempty"`

	Subscriptions []Subscription `json:"subscriptions,omitempty"` // subscribed
	Filters       []string       `json:"filters,omitempty"`       // unsubscribed
	Message       *Message       `json:"message,omitempty"`       // published, acknowledged
	// Truncated says that the whole event was too large for its receiver. Message then lacks the
	// payload, and also the properties if those are large.
	Truncated bool `json:"truncated,omitempty"`

	// dropped: the topic of the message, and a shoal.DropReason. Client is empty if the message was
	// dropped for all subscribers, and is its publisher if it was refused.
	Topic  string `json:"topic,omitempty"`
	Reason string `json:"reason,omitempty"`
}

// Subscription is a subscription in an [Event].
type Subscription struct {
	Filter            string `json:"filter"`
	QoS               byte   `json:"qos"`
	NoLocal           bool   `json:"noLocal,omitempty"`
	RetainAsPublished bool   `json:"retainAsPublished,omitempty"`
	RetainHandling    byte   `json:"retainHandling,omitempty"`
}

// about returns an event with the information about the client's connection.
func about(kind, node string, c *shoal.ClientInfo) *Event {
	e := &Event{
		Event: kind, Time: now(), Node: node, Client: c.ClientID, Listener: c.Listener,
		Version: byte(c.Version),
	}
	if tenant, own := shoal.SplitTenant(c.ClientID); tenant != "" {
		e.Tenant, e.OwnID = tenant, own
	}
	if c.Principal != nil {
		e.Principal = c.Principal.Name
	}
	if c.RemoteAddr != nil {
		e.Remote = c.RemoteAddr.String()
	}
	return e
}

// OfConnected returns the document for a new connection.
func OfConnected(node string, ev *shoal.ConnectedEvent) *Event {
	e := about(KindConnected, node, &ev.Client)
	e.Number = ev.Number
	cleanStart, sessionPresent := ev.CleanStart, ev.SessionPresent
	e.CleanStart, e.SessionPresent = &cleanStart, &sessionPresent
	return e
}

// OfDisconnected returns the document for a connection that has ended.
func OfDisconnected(node string, ev *shoal.DisconnectedEvent) *Event {
	e := about(KindDisconnected, node, &ev.Client)
	e.Number = ev.Number
	code := byte(ev.ReasonCode)
	e.ReasonCode = &code
	e.Seconds = ev.After.Seconds()
	if ev.Err != nil {
		e.Error = ev.Err.Error()
	}
	return e
}

// OfSubscribed returns the document for the subscriptions of one SUBSCRIBE.
func OfSubscribed(node string, c *shoal.ClientInfo, subs []packets.Subscription) *Event {
	e := about(KindSubscribed, node, c)
	for _, s := range subs {
		e.Subscriptions = append(e.Subscriptions,
			Subscription{
				s.TopicFilter, byte(s.QoS), s.NoLocal, s.RetainAsPublished,
				s.RetainHandling,
			})
	}
	return e
}

// OfUnsubscribed returns the document for the filters of one UNSUBSCRIBE.
func OfUnsubscribed(node string, c *shoal.ClientInfo, filters []string) *Event {
	e := about(KindUnsubscribed, node, c)
	e.Filters = filters
	return e
}

// OfSessionEnded returns the document for a session that has ended.
func OfSessionEnded(node, clientID string) *Event {
	return about(KindSessionEnded, node, &shoal.ClientInfo{ClientID: clientID})
}

// OfPublished returns the document for a message that a client has published, as an event.
func OfPublished(node string, c *shoal.ClientInfo, m *shoal.Message) *Event {
	e := about(KindPublished, node, c)
	e.Message = OfMessage(m)
	return e
}

// OfAcknowledged returns the document for a message that a client has acknowledged.
func OfAcknowledged(node string, ev *shoal.AcknowledgedEvent) *Event {
	e := about(KindAcknowledged, node, &ev.Client)
	e.Message = OfMessage(&ev.Message)
	return e
}

// OfDropped returns the document for a message that the broker has dropped.
func OfDropped(node string, ev *shoal.DroppedEvent) *Event {
	e := about(KindDropped, node, &shoal.ClientInfo{ClientID: ev.ClientID})
	e.Topic = ev.TopicName
	e.Reason = string(ev.Reason)
	return e
}

// Concerned returns the subscriptions whose TopicFilter is covered by one of filters, or all
// subscriptions if filters is empty.
func Concerned(filters []string, subs []packets.Subscription) (list []packets.Subscription) {
	return filterlist.NewSelection(filters).Subscriptions(subs)
}

// ConcernedFilters is [Concerned] for TopicFilters.
func ConcernedFilters(filters, of []string) (list []string) {
	return filterlist.NewSelection(filters).Filters(of)
}
