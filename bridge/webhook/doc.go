// Package webhook sends messages and the events of clients to an HTTP server, as JSON in POST
// requests.
//
//	shoal.WithBridge(webhook.New(webhook.Config{
//		URL:     "https://example.org/mqtt",
//		Secret:  "…",
//		Filters: []string{"sensors/#"},
//		Events: webhook.Events{
//			Kinds: []string{document.KindConnected, document.KindDisconnected},
//		},
//	}))
//
// # Requests
//
// The body of a request is a [Batch], or with Config.Body the payloads themselves, which a rule of
// package bridge/rules can shape. The header contains:
//
//   - Content-Type: application/json, or Config.ContentType
//   - Shoal-Bridge: the name of the bridge
//   - Shoal-Batch: an identifier of the batch, which stays the same when the batch is sent
//     again
//   - Shoal-Signature, if there is a Secret: t=SECONDS,v1=HEX, where HEX is the HMAC-SHA256 of
//     the seconds, a dot and the body. [Verify] checks it, and refuses old requests.
//
// # Delivery
//
// Messages that match Filters wait in the bridge's session until the server has responded with
// a status 2xx. So do the events of all nodes. The session is stored and replicated like those
// of clients.
//
// Events from different nodes may arrive out of order, and a node that fails sends none. To know
// who is online, use package presence.
//
// Events and QoS 1 and 2 messages are sent at least once. They may be sent twice if a node, the
// bridge or a response fails; after a restart of the bridge, the batch has another Shoal-Batch. QoS
// 0 messages are lost while the bridge is not running or its buffer is full, unless the broker has
// shoal.WithQueuedQoS0.
//
// There is one request at a time, which keeps the order for each publisher and topic; large
// batches make this fast. In a cluster, the bridge is active on one node while the others stand
// by. With Config.Spread, it is active on all nodes, and the order is kept per node.
//
// # Responses
//
//   - 2xx: the batch is complete.
//   - 400, 409, 413 and 422: the server refuses something in the batch. The bridge sends parts of
//     it separately, until it has isolated the refused message. That message becomes a dead letter,
//     which the broker keeps. The dead letter is retried until the server refuses it after
//     accepting a later message, so nothing is lost if the server refuses everything for a while.
//     After 413, an event is first sent again without the payload of its message; see
//     [document.Event.Truncated].
//   - Redirects, 401, 405, 407, 429, 502, 503 and no connection: the bridge sends the request
//     again, without a limit. The pause between two attempts starts with Config.RetryFirst and
//     doubles up to RetryLongest. If the server sends Retry-After, that is used, up to
//     RetryLongest.
//   - 408, 504 and timeouts: the bridge sends a quarter of the batch, and returns to larger ones
//     when the server is fast again. A single message that is too slow counts as a failure.
//   - All other responses, and a connection that breaks: the bridge sends the request at least
//     three times and for at least 2 s. If the failure goes on, it tries each message alone. A
//     message that fails while another one is accepted becomes a dead letter.
//
// The bridge never sends an empty batch.
//
// While the server is unreachable, the queue of the session grows up to the broker's
// Limits.QueuedMessages and QueuedBytes, and then applies backpressure to the publishers. The
// bridge logs the start and the end of a failure once.
//
// # Many bad messages
//
// Bad messages must not block the good ones, so in two cases the bridge dead-letters messages
// sooner, at the cost of their order.
//
// While it retries failed messages, it keeps up to 1,024 of them, or 8 MiB. If it reaches that
// limit without any success, it assumes that the server is down, and all later messages wait. Every
// ten minutes, the kept messages are replaced by the next ones, in case they are all bad. They
// become dead letters that are never dropped, and are delivered automatically once the server
// accepts them; see shoal.RetryAlways.
//
// If the bridge is more than 2 s behind, and the last 16 messages of one publisher on one topic
// were refused, it tries only one in 64 of these. The others become dead letters without an
// attempt, and are retried later.
package webhook
