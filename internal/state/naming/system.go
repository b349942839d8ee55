package naming

import (
	"fmt"
	"strings"
)

// These start the ClientIDs of all of the system sessions, of bridges, and of dead letters.
const (
	SystemPrefix      = "$shoal/"
	BridgePrefix      = SystemPrefix + "bridge/"
	DeadLettersPrefix = SystemPrefix + "dead-letters/"
)

// SubscriptionLetters starts the name that the dead letters of a subscription have in place of the
// name of a bridge.
const SubscriptionLetters = "subscription/"

// IsReserved reports whether a ClientID or a topic is reserved for the broker. Those of tenants
// are ordinary ones, although they have the prefix.
func IsReserved(name string) bool {
	return len(name) > 0 && name[0] == '$' && strings.HasPrefix(name, SystemPrefix) &&
		!strings.HasPrefix(name, TenantRoot)
}

// SystemKind is the kind of a system session.
type SystemKind string

// The texts of the kinds are for the status.
const (
	KindBridge       SystemKind = "bridge"
	KindDeadLetters  SystemKind = "dead letters"
	KindStream       SystemKind = "stream"
	KindSubscription SystemKind = "subscription"
)

// SplitSystemID returns the kind of a reserved ClientID, and the name of what it belongs to.
func SplitSystemID(clientID string) (SystemKind, string) {
	if name, ok := strings.CutPrefix(clientID, BridgePrefix); ok {
		name, _, _ = strings.Cut(name, "@") // a spread bridge has a session on each node
		return KindBridge, name
	}
	if name, ok := strings.CutPrefix(clientID, DeadLettersPrefix); ok {
		return KindDeadLetters, name
	}
	if name, _, ok := SplitStreamID(clientID); ok {
		return KindStream, name
	}
	return KindSubscription, strings.TrimPrefix(clientID, SystemPrefix)
}

// ValidateName checks the name of a bridge, of a queue, of a service or of a subscription.
func ValidateName(name string) error {
	if name == "" || len(name) > 128 {
		return fmt.Errorf("it has %d bytes; use 1 to 128", len(name))
	}
	for _, r := range name {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_',
			r == '.':
		default:
			return fmt.Errorf("it contains %q; use letters, digits, and the characters - _ . alone",
				r)
		}
	}
	return nil
}
