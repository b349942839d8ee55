// Package ownqueue decides when a queue refuses its publishers instead of dropping messages.
//
// The broker's own sessions are those of bridges, dead letters, streams, and subscriptions with a
// Name. They belong to no tenant, and count for no limit that clients share. Their queues have the
// messages of many publishers, so the publishers pay for them:
//
//   - A tenant's messages count for that tenant. If it has a limit, they take no room from the
//     others.
//   - A full queue refuses its publishers, unless the operator lets it drop. It admits them again
//     when a tenth of it is free.
//   - A queue that nobody is going to empty stops no publisher.
//
// Queue has the state of such a session, and Protected that of a client which the operator has
// named. The lock of their session guards both. They get the Fill of the queue, and return a Change
// for Full, which is the node's count of full queues. Nothing here is stored.
package ownqueue

import (
	"strings"

	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
)

// These begin the ClientIDs of all of the broker's own sessions, of bridges, and of dead letters.
const (
	Prefix            = "$shoal/"
	BridgePrefix      = Prefix + "bridge/"
	DeadLettersPrefix = Prefix + "dead-letters/"
)

// SubscriptionLetters begins the name that the dead letters of a subscription have in place of the
// name of a bridge.
const SubscriptionLetters = "subscription/"

// IsReserved reports whether a ClientID or a topic is reserved for the broker. Those of tenants
// are ordinary ones, although they have the prefix.
func IsReserved(name string) bool {
	return len(name) > 0 && name[0] == '$' && strings.HasPrefix(name, Prefix) &&
		!strings.HasPrefix(name, tenancy.Root)
}

// Kind is the kind of one of the broker's own sessions.
type Kind string

// The texts of the kinds are for the status.
const (
	Bridge       Kind = "bridge"
	DeadLetters  Kind = "dead letters"
	Stream       Kind = "stream"
	Subscription Kind = "subscription"
)

// Split returns the kind of a reserved ClientID, and the name of what it belongs to.
func Split(clientID string) (Kind, string) {
	if name, ok := strings.CutPrefix(clientID, BridgePrefix); ok {
		name, _, _ = strings.Cut(name, "@") // a spread bridge has a session on each node
		return Bridge, name
	}
	if name, ok := strings.CutPrefix(clientID, DeadLettersPrefix); ok {
		return DeadLetters, name
	}
	if name, _, ok := streamname.SplitSession(clientID); ok {
		return Stream, name
	}
	return Subscription, strings.TrimPrefix(clientID, Prefix)
}
