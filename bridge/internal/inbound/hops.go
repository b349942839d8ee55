package inbound

import (
	"slices"

	"github.com/shoalmq/shoal/packets"
)

// HopProperty is the User Property that a bridge adds to each message that crosses it. Its value
// names the bridge, which then recognises a message that travels in a circle.
const HopProperty = "shoal-hop"

// WithoutBridgeNames returns the User Properties for a new message that is made from another one.
// The new message may cross the same bridges. It keeps the number of hops, so that a circle of
// rules and bridges still ends.
func WithoutBridgeNames(properties []packets.UserProperty) []packets.UserProperty {
	isHop := func(u packets.UserProperty) bool { return u.Key == HopProperty }
	if !slices.ContainsFunc(properties, isHop) {
		return properties
	}
	properties = slices.Clone(properties) // other recipients of the message share the list
	for i, u := range properties {
		if isHop(u) {
			properties[i].Value = "before a rule"
		}
	}
	return properties
}
