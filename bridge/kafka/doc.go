// Package kafka connects a broker with Apache Kafka, in both directions. Rules ([Out]) send
// messages to Kafka, a consumer group ([In]) publishes records from Kafka, and [Events] sends
// the events of clients.
//
//	shoal.WithBridge(kafka.New(kafka.Config{
//		Brokers: []string{"kafka-1:9092", "kafka-2:9092"},
//		Out:     []kafka.Out{{Filters: []string{"sensors/#"}, Topic: "sensors", Key: "${client}"}},
//		In:      []kafka.In{{Topics: []string{"commands"}, Group: "mqtt", Topic: "commands/${key}"}},
//	}))
//
// # Messages to Kafka
//
// Messages that match a rule wait in the bridge's session until Kafka has acknowledged them. The
// session is stored and replicated like those of clients. While Kafka is unreachable, its queue
// grows up to the broker's Limits.QueuedMessages and QueuedBytes, and then applies backpressure to
// the publishers. The bridge reconnects by itself.
//
// QoS 1 and 2 messages reach Kafka at least once: they may be sent twice if a node or the bridge
// fails. QoS 0 messages are lost while the bridge is not running.
//
// In a cluster, the bridge is active on one node while the others stand by. This keeps the
// order for each publisher and topic within a partition. With Config.Spread, it is active on
// all nodes, and the order is kept per node.
//
// Each topic has one batch in flight at a time. If Kafka refuses a batch as too large or invalid,
// the bridge splits it and sends the parts. A record becomes a dead letter only if Kafka refuses it
// on its own. The broker keeps dead letters and retries them; see docs/bridges.md. Records are also
// dead-lettered if Kafka's ACL denies their topic, or if the topic is still missing after five
// seconds. If the bridge has only that one topic, they wait in order instead.
//
// After all other errors the bridge retries without a limit, and its status shows Kafka's error. A
// batch has no more records than Kafka last accepted within half of Config.Timeout, and batches
// shrink to the topic's max.message.bytes.
//
// A record has the time at which its message arrived at the broker, so Kafka's retention counts
// from then. If the topic refuses that as too old, it gets the time of sending.
//
// # Headers
//
// With FormatRaw, the value of a record is the payload. The headers are mqtt.topic, mqtt.qos,
// mqtt.retain (0 or 1), mqtt.client (the publisher's ClientID), mqtt.bridge (the name of the
// bridge), mqtt.id (32 hexadecimal digits, which are the same in a duplicate) and, if the message
// has these properties, mqtt.content-type, mqtt.response-topic, mqtt.correlation-data,
// mqtt.payload-format and mqtt.expiry (in seconds). User Properties become headers with their own
// names. If such a name starts with "mqtt.", it gets the prefix "mqtt.user.".
//
// With FormatJSON, the value is a JSON object with the same information; see
// [document.Message].
//
// # Messages from Kafka
//
// All nodes of a cluster are members of the consumer group, so Kafka distributes its partitions
// among them. The bridge commits offsets when the broker has accepted the messages with their
// durability. Records are therefore published at least once, and in the order of their
// partition. Headers with the prefix "mqtt." have the meaning above; all others become User
// Properties. Records of transactions are published after their commit.
//
// A record that the broker will never accept becomes a dead letter. While the broker is temporarily
// unable to accept a record, the records wait in Kafka, and the status says why. After about ten
// seconds, the node leaves its partitions to the other members of the group, if there are any. It
// joins again after ten more seconds, but not while it is cut off from its cluster or out of
// memory. The partitions of a node that is killed move after about ten seconds too.
//
// Records that Kafka has deleted before they were read count as dropped (expired) when the next
// record of their partition arrives, and the status reports a problem for a minute.
//
// The bridge skips a record only if it would loop, and counts it as dropped (refused). That is the
// case if the bridge wrote the record itself and a rule in Config.Out leads from its new TopicName
// back to the same Kafka topic. It is also the case if the record has crossed bridges 16 times, as
// counted in the User Property shoal-hop. With Out.NoHeaders a record carries no such mark, so
// loops are not detected.
//
// A new group commits its starting offsets when it joins, so it also gets the records that are
// written while the bridge is stopped, and all records of partitions that are added later. A topic
// that is created, or created again, while the bridge runs is read from its start. One that is
// created while the bridge is stopped is read from its end, unless In.FromStart is set.
//
// The metric shoal_bridge_lag counts the records that wait in Kafka. Each node reports the lag of
// the whole group, so take the maximum and not the sum. While Kafka is unreachable, it keeps its
// last value. Each rule in Config.In keeps about 20 MiB of decompressed records in memory, and up
// to 2 MiB from each Kafka server. A batch is always decompressed whole, so limit the batches of
// your producers. A well compressed backlog may be read one partition after another.
//
// # Events
//
// Connections, subscriptions and the ends of sessions are sent to Kafka as JSON objects
// ([document.Event]), or in the exact format of comqtt's bridge (FormatComqtt). Events of all
// nodes wait in the bridge's session, like messages. Those from different nodes may arrive out of
// order, and a node that fails sends none. To know who is online, use package presence.
//
// Events.Deliveries adds the events of acknowledged and of dropped messages.
//
// If Kafka refuses an event as too large, the bridge sends it without the payload of its message;
// see [document.Event.Truncated]. A published event is then also kept in full as a dead letter.
// With Events.PublishWaits, the broker refuses a message whose event exceeds
// Limits.MaximumPacketSize.
//
// A record with FormatComqtt has no headers, and its time is the time of sending.
package kafka
