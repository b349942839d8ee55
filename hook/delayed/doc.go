// Package delayed implements delayed publishing. A client publishes to "$delayed/SECONDS/topic",
// and the subscribers of the topic get the message after that many seconds.
//
//	later, err := delayed.New(delayed.Config{})
//	b, err := shoal.New(later.Option(), …)
//
// "$delayed/SECONDS:KEY/topic" replaces the publisher's waiting message with that key, and
// "$delayed/cancel:KEY/topic" cancels it. A key belongs to one ClientID and user.
//
// A message is stored in a [shoal.Table] before it is acknowledged, so it is as durable as a
// persistent session. One node of a cluster publishes the messages that are due, and then deletes
// them. If that node fails in between, the next one publishes them again.
//
// A message is published as if the application had published it, with its QoS, RETAIN flag and
// properties. Its time follows the clocks of the nodes. If its tenant has no space for another
// retained message by then, it is published without RETAIN.
//
// Permissions are checked when the message arrives, and again when it is due. It is dropped if its
// user is banned, deleted or disabled by then, or may no longer publish it, and it waits while the
// source of users is down. The user of a token or a certificate cannot be looked up, so cancel its
// messages with [shoal.Broker.Revoke]. The same holds for your own Authenticator if its principals
// have Data, unless it is a [shoal.PrincipalFinder] or a [shoal.UserChecker].
//
// # Details
//
// A key identifies the same message regardless of the topic, and cancelling succeeds even if no
// message is waiting. A client with a mount point reaches its own topics. For a tenant, the
// application publishes to "$delayed/SECONDS/$shoal/tenant/NAME/topic". Wills and the messages of
// bridges are not delayed.
//
// The PUBACK waits for a write to the disks, whatever the durability is. Messages share that write,
// so keep several in flight, or use [shoal.Broker.PublishBatch]. BenchmarkDelayed in
// cluster/clustertest/behaviour measures the cost.
//
// The Message Expiry Interval starts when the message is due, and its receivers do not learn the
// ClientID of its publisher. The messages of one publisher are published in the order of their
// times, and those that are due together share commits. A message that the broker refuses is tried
// again each second, and after 30 seconds the status warns.
//
// If the node that publishes fails, the messages are late until it is evicted, and up to 256 are
// delivered twice. A message is also delivered twice if its publisher misses the PUBACK and sends
// it again.
//
// A message is refused with Topic Name invalid (0x90) if the delay is not a whole number or is too
// long, or if the topic is missing. It is refused with Not authorized (0x87) if the client may not
// publish to the topic. With MQTT 3, these messages are acknowledged, dropped and counted. At a
// limit of [Config], and above 1 MiB, the code is Quota exceeded (0x97), and an MQTT 3 client is
// disconnected.
package delayed
