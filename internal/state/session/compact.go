package session

import (
	"slices"
	"strings"

	"github.com/shoalmq/shoal/packets"
)

// A bridge ends the User Properties of each message with its key, its time and the bridge's mark.
// These take a third of a small message on the uplink. So a bridge states its mark once, as the
// value of BridgeProperty in its CONNECT. If the CONNACK has that property too, the bridge sends
// the key and the time in one short property, and the broker restores all three when it reads the
// PUBLISH. Nothing else ever sees the short form.

// HopProperty has the mark of a bridge that a message has crossed.
const HopProperty = "shoal-hop"

// compactProperty has the key, and after a space the time unless the publisher has stated that.
const compactProperty = "$"

// BridgeMark returns the value of BridgeProperty in a CONNECT or a CONNACK, or "".
func BridgeMark(list []packets.UserProperty) string { return lastValue(list, BridgeProperty) }

// AppendCompact appends the short form of a message's User Properties to a list.
func AppendCompact(to, list []packets.UserProperty, mark string) []packets.UserProperty {
	rest, hop := cutLast(list, HopProperty)
	rest, at := cutLast(rest, TimeProperty)
	rest, key := cutLast(rest, KeyProperty)
	if hop != mark || key == "" {
		return append(to, list...)
	}
	if at != "" {
		key += " " + at
	}
	return append(append(to, rest...), packets.UserProperty{Key: compactProperty, Value: key})
}

// cutLast removes the last User Property if it has a name, and returns its value.
func cutLast(list []packets.UserProperty, name string) (rest []packets.UserProperty, value string) {
	if n := len(list) - 1; n >= 0 && list[n].Key == name {
		return list[:n], list[n].Value
	}
	return list, ""
}

// Expand undoes AppendCompact. It may change list.
func Expand(list []packets.UserProperty, mark string) []packets.UserProperty {
	for i, u := range slices.Backward(list) {
		if u.Key != compactProperty {
			continue
		}
		key, at, hasTime := strings.Cut(u.Value, " ")
		own := make([]packets.UserProperty, 0, 3)
		own = append(own, packets.UserProperty{Key: KeyProperty, Value: key})
		if hasTime {
			own = append(own, packets.UserProperty{Key: TimeProperty, Value: at})
		}
		own = append(own, packets.UserProperty{Key: HopProperty, Value: mark})
		return slices.Replace(list, i, i+1, own...)
	}
	return list
}
