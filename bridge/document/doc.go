// Package document defines the JSON documents with which bridges send messages and events to
// systems that do not speak MQTT. All bridges use the same format.
//
// A node reports the end of a client's connection before it reports the client's next one. The
// Number of events starts again in a new cluster. The payload of an event is always left out above
// 14 MiB.
//
// # When a delivery event is missing
//
// A message that has neither an acknowledged nor a dropped event has not necessarily failed:
//
//   - It may still wait for its client. An expired message is dropped when the broker reaches it in
//     the queue, which may be when the client returns.
//   - No subscription may have matched, or the client has subscribed with QoS 0.
//   - A node that fails can lose its last events. A message that is sent again can be acknowledged
//     twice.
//   - A node that drops more than 65,536 messages of the chosen topics at once can lose dropped
//     events, which shoal_drop_events_lost_total counts. If the application has its own
//     DropObserver, all topics count.
package document
