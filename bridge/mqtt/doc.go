// Package mqtt connects a broker with another broker that supports MQTT 5.0 or 3.1.1, in both
// directions. It is designed for the uplink from a site to its cloud, and for the link between two
// regions; docs/edge.md shows both.
//
//	shoal.WithBridge(mqtt.New(mqtt.Config{
//		Addresses: []string{"mqtts://hub.example.com:8883"},
//		ClientID:  "site-7",
//		Out: []mqtt.Rule{
//			{Filter: "alarms/#", RemotePrefix: "site-7/", Priority: mqtt.Urgent},
//			{Filter: "sensors/#", RemotePrefix: "site-7/"},
//			{Filter: "logs/#", RemotePrefix: "site-7/", Priority: mqtt.Bulk, RingBytes: 1 << 30},
//		},
//		In: []mqtt.Rule{{Filter: "commands/#", RemotePrefix: "site-7/"}},
//	}))
//
// # Delivery
//
// Messages to the other broker wait in queues on this broker until the other one has acknowledged
// them. Messages from there wait in the bridge's session on the other broker. If one side is
// unreachable, nothing is lost within the limits of these queues, and the order for each publisher
// and topic is kept. In a cluster, one node connects, and another one takes over if it fails.
//
// QoS 2 messages cross exactly once, even if the connection is interrupted. Messages that were in
// flight may arrive twice only if the node with the active bridge fails, or if the other broker has
// lost the bridge's session. At most 1,024 QoS 2 messages are in flight. Before it sends its first
// QoS 2 message, a restarted bridge releases these packet identifiers, which takes about 4 kB.
//
// QoS 0 messages are lost while there is no connection, unless they are retained or their queue
// keeps them. All queues keep them with shoal.WithQueuedQoS0, and the queue of a rule with a ring
// buffer or LatestOnly always does. Such a message crosses in order, and is sent again unless the
// other broker has answered a later packet. It may then arrive twice. A message whose QoS a rule
// lowers to 0 is kept only by a ring buffer or LatestOnly.
//
// An expired message does not cross in either direction, even if it was sent to a connection that
// had already failed.
//
// # Priorities
//
// Each [Priority] has a queue of its own, and so does each rule with a ring buffer. They share one
// connection. The bridge measures the speed of the link, and keeps only enough bytes in flight for
// one round trip plus about 0.4 s. That bounds the latency of an urgent message, however long the
// backlog is. However, it cannot overtake a single large message that is being sent, or messages
// that the other broker holds without an answer because one of its queues is full.
//
// The first rule that matches a topic decides its queue. If a change of the rules, or the upgrade
// from release 0.10, moves topics to another queue, that queue waits until the messages from before
// the change have crossed. The bridge remembers its rules in the table "shoal.mqtt-bridges".
//
// # Refusals
//
// If the other broker answers a message with Implementation specific error (0x83) or Quota exceeded
// (0x97), the bridge treats it as busy. That topic then waits, keeping its order, and the bridge
// tries again at least every ten seconds. Other topics go on until the waiting messages fill
// Config.Buffer. Messages that were already in flight can overtake the refused one (gap
// order-at-busy-hub).
//
// A refused message becomes a dead letter, which the broker keeps and retries, in these cases:
//
//   - The other broker answers with any other error.
//   - It still refuses the message after two seconds, and has accepted two later ones of the topic.
//     To find that out, the bridge sends the next message directly behind each further attempt.
//     The broker is not busy in this case, so its refusals in the next five seconds are final too.
//   - It has refused the topic for ten minutes, and has accepted other topics.
//   - Three connections in a row end before the message is acknowledged, either with a reason code
//     that blames a message, or with MQTT 3.1.1, which has no reason codes. With MQTT 5.0 and no
//     reason, it takes 30 connections. The message may then cross twice.
//
// A message from the other broker that this one will never accept becomes a dead letter too. So
// does one for a topic that starts with $, unless its rule names a tenant, as in the LocalPrefix
// "$shoal/tenant/acme/", or has AllTenants. While this broker is temporarily unable to accept a
// message, the bridge reconnects to get it again, and its status says why.
//
// # Limits of the other broker
//
// The bridge follows the CONNACK, and logs each limit that affects it once. It lowers the QoS to
// the Maximum QoS, clears RETAIN if retained messages are not available, omits subscriptions that
// the other broker does not support, and dead-letters messages above its Maximum Packet Size. It
// also follows Receive Maximum, Topic Alias Maximum, Server Keep Alive and Session Present. A
// Server Reference is only logged. MQTT 3.1.1 cannot announce limits, so set Rule.QoS to what the
// other broker supports. Without a Receive Maximum, the bridge has only 16 messages in flight,
// because some brokers acknowledge more than they keep; see Config.InFlight.
//
// The following list shows how many messages in flight common brokers accept by default. Only
// mosquitto 2.0.11 and Shoal were tried; the rest is from the documentation or the source of the
// broker.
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
// The bridge does not receive its own messages: neither from this broker, nor from the other
// broker, where it uses the option No Local of MQTT 5.0. But several bridges can form a loop, for
// example if two brokers each have a bridge to the other. So the bridge adds the User Property
// shoal-hop to each message: Config.Via on the way out, and "in " and Config.Via on the way in. It
// drops a message that it has sent out before, one that comes in for the second time, and one that
// has crossed [MaxHops] bridges. Subscribers still get a copy for each path by which the message
// reaches them.
//
// MQTT 3.1.1 has neither No Local nor properties. A loop that contains such a connection passes a
// message around forever. Unless Config.TryPrivate is set, the other broker also sends a message
// back if its topic is in a rule of each direction. Subscribers here then get it twice, and the
// bridge does not send it again. Two such bridges with the same local topics form a loop.
//
// # Retained messages
//
// The bridge keeps the RETAIN flag in both directions (Retain As Published). With MQTT 3.1.1,
// the other broker sets the flag only for messages that were retained before the bridge
// subscribed.
//
// Between two Shoals with MQTT 5.0, the newer of two values wins after an outage. A retained
// message that has waited for the connection, or for more than a second, has the time of its first
// arrival at a broker in the User Property shoal-retained. If the receiver has a newer value or
// deletion from another publisher, it delivers the message without retaining it. A time in the
// future counts as now. The PUBLISH of a client always replaces the value. A broker remembers
// deletions for seven days, for at least 65,536 topics, and only until it restarts.
//
// A link may also stall and recover without a new connection. So a retained message that is sent at
// once has its time in the property shoal-sent, which the receiver removes. Such a message loses
// only against a newer value that the receiver has sent and that is not acknowledged yet. That way,
// a wrong clock has no effect while the link works.
//
// If the other broker has lost the bridge's session, the bridge sends the retained messages of all
// rules in Config.Out again, behind their backlog. With Config.CleanStart it cannot notice that.
//
// A dead letter that is sent again must not replace a newer retained message. So the bridge clears
// its RETAIN flag if it has sent a newer retained message for the topic since the bridge started.
//
// The last retained message of each topic crosses after an outage even with QoS 0. Unless its queue
// keeps QoS 0, it waits in memory, up to 64 MiB for all topics, and so does not survive a restart
// of the bridge. If topics cross in both directions, the bridge subscribes only when the other
// broker has received the waiting messages, or after a minute, so that outdated retained messages
// from there do not replace newer ones here.
package mqtt
