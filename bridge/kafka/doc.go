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
// Messages that match a rule wait in the bridge's session until Kafka has acknowledged them.
// The session is stored and replicated like those of clients. While Kafka is unreachable, its
// queue grows up to the broker's Limits.QueuedMessages and QueuedBytes. Messages that do not
// fit are handled by Limits.WhenFull, and are dropped with the reason queue_full. The bridge
// reconnects by itself.
//
// Messages of QoS 1 and 2 reach Kafka at least once: they may be sent twice if a node or the
// bridge fails. Messages of QoS 0 are lost while the bridge is not running.
//
// In a cluster, the bridge is active on one node while the others stand by. This keeps the
// order for each publisher and topic within a partition. With Config.Spread, it is active on
// all nodes, and the order is kept per node.
//
// Each topic has one batch in flight at a time. If Kafka refuses a batch as too large or invalid,
// the bridge sends it again in smaller ones. Only a record that Kafka refuses alone becomes a dead
// letter, which the broker keeps and sends again; see docs/bridges.md. So do the records for a
// topic that is missing, and for one that Kafka's ACL denies if it comes from a template; if a rule
// names it, they wait until the ACL is corrected. After all other errors the bridge retries without
// a limit. A batch has no more records than Kafka has last taken in half of Config.Timeout.
//
// # Headers
//
// With FormatRaw, the value of a record is the payload. The headers are mqtt.topic, mqtt.qos,
// mqtt.retain (0 or 1), mqtt.client (the publisher's ClientID), mqtt.bridge (the name of the
// bridge) and, if the message has these properties, mqtt.content-type, mqtt.response-topic,
// mqtt.correlation-data, mqtt.payload-format and mqtt.expiry (in seconds). User Properties
// become headers with their own names. If such a name begins with "mqtt.", it gets the prefix
// "mqtt.user.".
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
// Properties. The bridge skips records that it has written itself (mqtt.bridge).
//
// A new group commits its start when it joins, so it also gets the records that are written while
// the bridge is stopped, and all records of partitions that are added later. A topic that is
// created while the bridge is stopped is read from its end, unless In.FromStart is set.
//
// # Events
//
// Connections, subscriptions and the ends of sessions are sent to Kafka as JSON objects
// ([document.Event]), or in the exact format of comqtt's bridge (FormatComqtt). Events of all
// nodes wait in the bridge's session, like messages.
package kafka
