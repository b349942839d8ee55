package delivery

import (
	"slices"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// HopProperty is the User Property that a bridge adds to each message that crosses it. Its value
// names the bridge, which then recognises a message that travels in a loop.
const HopProperty = session.HopProperty

// WithoutBridgeNames returns the User Properties for a new message that is made from another one.
// The new message may cross the same bridges. It keeps the number of hops, so that a loop of rules
// and bridges still ends. It is not late, even if the other message was.
func WithoutBridgeNames(properties []packets.UserProperty) []packets.UserProperty {
	isHop := func(u packets.UserProperty) bool { return u.Key == HopProperty }
	if !slices.ContainsFunc(properties, isHop) {
		return properties
	}
	properties = slices.Clone(properties) // other recipients of the message share the list
	properties = slices.DeleteFunc(properties,
		func(u packets.UserProperty) bool { return u.Key == session.LateProperty })
	for i, u := range properties {
		if isHop(u) {
			properties[i].Value = "before a rule"
		}
	}
	return properties
}
