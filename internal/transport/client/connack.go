package client

import (
	"fmt"
	"math"
	"strings"

	"github.com/shoalmq/shoal/packets"
)

// safeInFlight is how many messages the client has in flight to a broker that states no Receive
// Maximum. MQTT then allows 65,535. But mosquitto keeps only 20 and EMQX 4 only 100, and with MQTT
// 3.1.1 they acknowledge further messages without keeping them. bridge/mqtt lists more brokers.
const safeInFlight = 16

// maxAliases limits the Topic Aliases of a connection, which take memory in the broker.
const maxAliases = 64

// applyLimits takes the limits of the broker from its CONNACK.
func (l *link) applyLimits(ack *packets.Properties) {
	l.maxQoS = packets.QoS(ack.MaximumQoS.Or(2))
	l.canRetain = ack.RetainAvailable.Or(1) == 1
	l.maxPacket = int(min(ack.MaximumPacketSize.Or(math.MaxInt32), math.MaxInt32))
	l.maxAliases = int(min(ack.TopicAliasMaximum.Or(0), maxAliases))
	l.aliases = make(map[string]uint16)
	l.maxActive = int(ack.ReceiveMaximum.Or(safeInFlight)) // [MQTT-3.3.4-7]
	if asked := l.c.cfg.InFlight; asked != 0 {
		l.maxActive = int(min(asked, ack.ReceiveMaximum.Or(math.MaxUint16)))
	}
	l.maxActive = min(l.maxActive, math.MaxUint16-lastQoS2ID-1) // one identifier is for SUBSCRIBE
}

func (c *Client) limited(format string, args ...any) {
	if c.cfg.Limited != nil {
		c.cfg.Limited(fmt.Sprintf(format, args...))
	}
}

// reportLimits calls Config.Limited for the limits that affect messages and the session.
func (c *Client) reportLimits(connect *packets.Connect, ack *packets.Properties) {
	if qos, ok := ack.MaximumQoS.Get(); ok {
		c.limited("messages are sent with QoS %d at most", qos)
	}
	if ack.RetainAvailable.Or(1) == 0 {
		c.limited("messages are sent without RETAIN")
	}
	asked := connect.Properties.SessionExpiryInterval.Or(0)
	if granted := ack.SessionExpiryInterval.Or(asked); granted < asked {
		c.limited("the session ends %d s after the connection, not %d s", granted, asked)
	}
}

// subscribable returns the subscriptions that the broker supports, in groups that fit into a packet
// [MQTT-3.2.2-15]. Any other would make the broker close the connection.
func (c *Client) subscribable(subs []packets.Subscription,
	ack *packets.Properties,
) (groups [][]packets.Subscription) {
	fits := func(group []packets.Subscription) bool {
		b, err := (&packets.Subscribe{PacketID: 1, Subscriptions: group}).Append(nil, c.cfg.Version)
		limit, limited := ack.MaximumPacketSize.Get()
		return err != nil || !limited || int64(len(b)) <= int64(limit) // subscribe reports err
	}
	for _, s := range subs {
		last := len(groups) - 1
		switch f := s.TopicFilter; {
		case ack.WildcardSubscriptionAvailable.Or(1) == 0 && strings.ContainsAny(f, "+#"):
			c.omit(f, "wildcards are not available")
		case ack.SharedSubscriptionAvailable.Or(1) == 0 && strings.HasPrefix(f, "$share/"):
			c.omit(f, "shared subscriptions are not available")
		case last >= 0 && fits(append(groups[last], s)):
			groups[last] = append(groups[last], s)
		case fits([]packets.Subscription{s}):
			groups = append(groups, []packets.Subscription{s})
		default:
			c.omit(f, "it exceeds the Maximum Packet Size")
		}
	}
	return groups
}

// omit reports a subscription that is left out.
func (c *Client) omit(filter, because string) {
	why := fmt.Sprintf("no subscription to %q, because %s", filter, because)
	c.limited("%s", why)
	if c.cfg.Omitted != nil {
		c.cfg.Omitted(why)
	}
}

// reasonOf returns the Reason String and the Server Reference of a CONNACK or a DISCONNECT.
func reasonOf(p *packets.Properties) string {
	reason := p.ReasonString.Or("")
	if other, ok := p.ServerReference.Get(); ok {
		reason = strings.TrimSpace(fmt.Sprintf("%s (it refers to the server %q)", reason, other))
	}
	return reason
}
