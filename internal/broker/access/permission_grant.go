package access

// A Grant decides whether a message is for a session. The broker asks that at three moments:
//
//   - before it refuses a publisher because a queue or a store is full,
//   - when the session takes the message,
//   - when a message leaves that has waited while the permissions may have changed; see Grants.
//
// The files permission_*.go do no I/O. The engine asks the Authorizer, and keeps the answers here:
// those for the subscriptions of a session in Restrictions, with the Stamp of their check, and
// those for the topics of a publisher in a PublishCache.

// Grant says which messages one subscription gets, among those that match its filter.
type Grant struct {
	Filter string // as in SUBSCRIBE, with "$share/…"
	// NoLocal is the ClientID of the session if the subscription has No Local, and otherwise "".
	NoLocal     string
	Restriction Restriction
}

// GrantedMessage has what a Grant needs to know of a message.
type GrantedMessage struct {
	Topic     string
	Publisher string // a ClientID, or "" for the program
}

// Allows reports whether the subscription gets a message.
func (g Grant) Allows(m GrantedMessage) bool {
	return !g.Excludes(m.Publisher) && g.Restriction.Allows(m.Topic)
}

// Excludes reports whether No Local keeps the messages of a publisher from the subscription. It
// goes by the ClientID, so it does not matter on which node they were published [MQTT-3.8.3-3].
func (g Grant) Excludes(publisher string) bool { return g.NoLocal != "" && g.NoLocal == publisher }
