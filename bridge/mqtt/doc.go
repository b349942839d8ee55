// Package mqtt connects a broker with another broker that supports MQTT 5.0 or 3.1.1, in both
// directions.
//
//	shoal.WithBridge(mqtt.New(mqtt.Config{
//		Addresses: []string{"mqtts://hub.example.com:8883"},
//		ClientID:  "site-7",
//		Out:       []mqtt.Rule{{Filter: "sensors/#", RemotePrefix: "site-7/"}},
//		In:        []mqtt.Rule{{Filter: "commands/#", RemotePrefix: "site-7/"}},
//	}))
//
// # Delivery
//
// The bridge has a session on each side. Messages to the other broker wait in the session on
// this broker until the other one has acknowledged them, and vice versa. If one side is
// unreachable, nothing is lost within the limits of these sessions, and the order for each
// publisher and topic is kept.
//
// QoS 2 messages cross exactly once, even if the connection is interrupted. Only if the node
// with the active bridge fails, or the other broker has lost the bridge's session, messages that
// were being sent may arrive twice. Messages of QoS 0 are lost while there is no connection, unless
// they are retained.
//
// A bridge that starts does not know which messages of QoS 2 the other broker has half received
// before. With MQTT 5.0 and no rule in Config.In, it begins a new session there. Otherwise it
// releases all packet identifiers once, which takes about 260 kB in each direction; rules in
// Config.Out with a QoS of 1 avoid that.
//
// If the other broker answers a message with Implementation specific error (0x83) or Quota exceeded
// (0x97), for example because its disk is full, the bridge sends the message again. It may then
// arrive after later ones. The bridge retries up to 512 messages, or 8 MiB, and each further one
// that fails becomes a dead letter. If the other broker accepts others but still refuses this
// message after two seconds, or answers with another error, the message becomes a dead letter,
// which the broker keeps and sends again; see docs/bridges.md. MQTT 3.1.1 has no such answers. So a
// message also becomes one if three connections in a row end before it is acknowledged, and may
// then cross twice.
//
// A message from the other broker that this one will never accept becomes a dead letter too. So
// does one for a topic that begins with $, unless its rule names a tenant, as in the LocalPrefix
// "$shoal/tenant/acme/". While this broker cannot accept a message for now, the bridge reconnects
// to get it again, and its status says why.
//
// In a cluster, one node connects to the other broker. If it fails, another node takes over.
//
// # Limits of the other broker
//
// The bridge follows the CONNACK, and logs each limit that affects it once. It lowers the QoS to
// the Maximum QoS, clears RETAIN if retained messages are not available, omits subscriptions that
// the other broker does not support, and sets aside messages above its Maximum Packet Size. It also
// follows Receive Maximum, Topic Alias Maximum, Server Keep Alive and Session Present. A Server
// Reference is only logged. MQTT 3.1.1 cannot announce limits, so set Rule.QoS to what the other
// broker supports. Without a Receive Maximum, the bridge has only 16 messages in flight, because
// some brokers acknowledge more than they keep; see Config.InFlight.
//
// These brokers take so many messages in flight by default. Only mosquitto 2.0.11 and Shoal were
// tried; the rest is from the documentation or the source of the broker.
//
//   - mosquitto: 20 (max_inflight_messages), which it states since 2.0. It answers QoS 1 at once,
//     so only QoS 2 fills them. Beyond that, with MQTT 3.1.1, it acknowledges messages and does not
//     publish them.
//   - EMQX: 100 of QoS 2 (max_awaiting_rel). Older versions, such as 4.3, state no limit, and
//     answer and drop further messages. Newer ones disconnect.
//   - VerneMQ: 65,535 with MQTT 5 (receive_max_broker), and any number with 3.1.1.
//   - HiveMQ: 10 with MQTT 5, which it states, and it disconnects beyond that. The Community
//     Edition has no such limit for 3.1.1.
//   - AWS IoT Core: 100, and no QoS 2. It accepts no further message until it has acknowledged one.
//   - Azure Event Grid: 1,000 with 64 KB together, and no QoS 2. The bridge does not count bytes,
//     so set InFlight to the number of your messages that fit.
//   - Shoal: 1,024, which it states. With MQTT 3.1.1, it reads more slowly beyond that.
//
// # Loops
//
// The bridge does not receive its own messages: neither here, nor from the other broker, where
// it uses the option No Local of MQTT 5.0. But several bridges can form a circle, as two brokers do
// that each have a bridge to the other. So the bridge adds the User Property shoal-hop to each
// message: Config.Via on the way out, and "in " and Config.Via on the way in. It drops a message
// that it has sent out before, one that comes in for the second time, and one that has crossed
// [MaxHops] bridges. Subscribers still get a copy for each way on which the message reaches them.
//
// MQTT 3.1.1 has neither No Local nor properties. A circle that contains such a connection passes
// a message around for ever. Unless Config.TryPrivate is set, the other broker also sends a message
// back if its topic is in a rule of each direction. Subscribers here then get it twice, and the
// bridge does not send it again. Two such bridges with the same local topics form a circle.
//
// # Retained messages
//
// The bridge keeps the RETAIN flag in both directions (Retain As Published). With MQTT 3.1.1,
// the other broker sets the flag only for messages that were retained before the bridge
// subscribed.
//
// A dead letter that is sent again must not replace a newer retained message. So the bridge clears
// its RETAIN flag if it has sent a newer retained message for the topic since the bridge started.
//
// The last retained message of each topic crosses after an outage even with QoS 0. It waits in
// memory, up to 64 MiB for all topics, so not through a restart of the bridge. If topics cross in
// both directions, the bridge subscribes only when the other broker has what was waiting, or after
// a minute, so that outdated retained messages from there do not replace newer ones here.
package mqtt
