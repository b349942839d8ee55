package modeltest

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/packets"
)

// Describe returns the type of a packet and all its fields that are set. It shortens payloads.
func Describe(p packets.Packet) string {
	return p.Type().String() + describeFields(reflect.ValueOf(p))
}

func describeFields(v reflect.Value) string {
	var text strings.Builder
	for field, value := range reflect.Indirect(v).Fields() {
		switch {
		case value.IsZero() || value.Kind() == reflect.Slice && value.Len() == 0:
		case field.Name == "Properties":
			text.WriteString(describeFields(value))
		case field.Name == "Will":
			fmt.Fprintf(&text, " Will={%s }", describeFields(value))
		case field.Name == "Payload":
			fmt.Fprintf(&text, " Payload=%.8q", value)
		default:
			fmt.Fprintf(&text, " %s=%v", field.Name, value)
		}
	}
	return text.String()
}

// contentOf describes what stays the same whenever a delivery is sent.
func contentOf(p *packets.Publish) string {
	same := *p
	same.Dup = false
	same.PacketID = 0
	same.Properties.TopicAlias = packets.Optional[uint16]{}
	same.Properties.MessageExpiryInterval = packets.Optional[uint32]{}
	same.Properties.SubscriptionIdentifiers = slices.Sorted(slices.Values(p.Properties.SubscriptionIdentifiers))
	return Describe(&same)
}
