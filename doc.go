// Package shoal is an MQTT 3.1, 3.1.1 and 5.0 broker that you embed in a Go program. It runs
// alone, or as a node of a cluster that acts as one broker.
//
//	b, err := shoal.New(
//		shoal.WithListen("tcp://:1883"),
//		shoal.WithAuthenticator(users),
//		shoal.WithStorage(disk.Open("data/mqtt.db")),
//		shoal.WithSubscription("readings", []string{"sensors/#"},
//			func(ctx context.Context, m shoal.Message) error {
//				return save(ctx, m) // the broker keeps m until this returns nil
//			}),
//	)
//	…
//	err = b.Run(ctx)
//
// [New] checks all options, and neither listens nor opens files. [Broker.Run] serves clients
// until ctx ends. To do this in two steps, call [Broker.Start], which returns once the
// listeners are bound, and [Broker.Shutdown], which disconnects all clients and stores their
// sessions. New needs either [WithAuthenticator], or [WithAnonymous] to allow everyone.
//
// # Where to begin
//
// Most programs need only these names:
//
//   - [New] and [Broker.Run] create and run a broker.
//   - [WithListen] says where clients connect, and [WithAuthenticator] who may.
//   - [WithStorage] keeps sessions across restarts, and [WithCluster] joins other nodes.
//   - [WithSubscription] gives your function each matching [Message], on one node of the cluster,
//     and keeps the message until the function has succeeded.
//   - [Broker.Publish] sends a message. [Broker.Subscribe] reads messages while the program runs.
//   - [WithHook] observes or changes what clients do.
//
// To know who is online, see package presence. To read what you have missed, see package streams.
// To command a device, see [Broker.Request].
//
// The other names are for three kinds of readers:
//
//   - Embedders: the other options, which all begin with With; [Limits]; the interfaces of hooks and
//     their events; [Principal]; [Error]. The sections below describe them.
//   - Operators: [Broker.Ready], [Broker.Metrics], [Broker.ClusterStatus], [Broker.Clients],
//     [Broker.Explain], [Broker.Trace], [Broker.Ban], [Broker.Drain] and [Broker.Backup], with the
//     types of their queries and results.
//   - Authors of drivers: [Storage], [Authenticator], [Authorizer], [Bridge], [Discovery] and
//     [Replicator], with the optional interfaces that their documentation names.
//
// # Extending the broker
//
//   - [WithAuthenticator] decides who may connect ([Authenticator]), and what clients may
//     publish and subscribe to ([Authorizer]). The packages below [auth] have implementations.
//   - [WithStorage] stores sessions, wills and retained messages ([Storage]), which are
//     otherwise lost when the process ends. The packages below [storage] are drivers.
//   - [WithCluster] connects the broker to other nodes ([Cluster]). Package [cluster] has the
//     implementation.
//   - [WithHook] calls methods of the program when clients connect, publish, subscribe and so
//     on; see below.
//   - [WithBridge] exchanges messages with another system, such as Kafka ([Bridge]). The
//     packages below [bridge] are drivers.
//
// The program itself can publish and subscribe without a network connection: see
// [Broker.Publish], [WithSubscription], [Broker.Subscribe], [Broker.Request] and [Broker.Dial].
//
// This package depends neither on a driver nor on the libraries for clusters. A program links
// only what it imports.
//
// # Hooks
//
// A hook is a value that has methods of one or more hook interfaces. [WithHook] registers it
// for all of them. [New] returns an error if there is none, or if a method of a hook has the wrong
// signature. To find a misspelt method too, let the compiler check the type:
//
//	var _ shoal.ConnectObserver = (*audit)(nil)
//
// There are two kinds of hooks.
//
// Interceptors are called before something happens, and may change or refuse it:
// [ConnectInterceptor], [SubscribeInterceptor], [PublishInterceptor], [DeliverInterceptor] and
// [WillInterceptor]. They refuse by returning an error. An [*Error] chooses the reason code for
// the client, and [ErrTryAgain] says that the failure is temporary. Interceptors run in the order
// in which they were registered, until one returns an error.
//
// Observers are called after something has happened: [ConnectObserver], [DisconnectObserver],
// [SubscriptionObserver], [UnsubscriptionObserver], [PublishObserver], [AcknowledgeObserver],
// [WillObserver], [RetainedObserver], [SessionObserver], [DropObserver], [NodeObserver] and
// [BridgeObserver].
//
// These rules apply to both:
//
//   - Hooks are called concurrently, mostly on the goroutine of the client's connection. A hook
//     that blocks delays that client. The observers of drops, retained messages and nodes are
//     called on separate goroutines.
//   - The broker holds no lock while it calls a hook, so a hook may call methods of the
//     [Broker].
//   - If a hook panics, the broker logs it and closes the client's connection. If an interceptor
//     panics, its event is refused.
//
// # Inspecting clients
//
// [Broker.Clients], [Broker.Client] and [Broker.ClusterStatus] show the clients and the nodes of
// the whole cluster. [Broker.Explain] and [Broker.Trace] say why a message does not arrive.
// [Broker.Disconnect], [Broker.DeleteSession] and the methods near them change a client on
// whichever node it is.
//
// # Messages and errors
//
// A [Message] that the broker passes to the program may be kept, but not changed. A Message
// that the program passes to the broker is copied, so the program may reuse its slices.
//
// Errors that have an MQTT reason code are of type [*Error]. Other errors match one of this
// package's Err variables with errors.Is.
//
// All queues have limits; see [Limits]. The broker counts each message that it drops in
// [Metrics], and reports it to a [DropObserver], with a [DropReason].
//
// # When the storage fails
//
// While the [Storage] returns errors, the broker continues to serve clients, but refuses
// messages that it would have to store, with Implementation specific error (0x83). It closes
// the connection of MQTT 3 clients instead, because MQTT 3 cannot refuse a message. This
// affects:
//
//   - retained messages,
//   - QoS 1 and 2 messages for persistent sessions, which are those that outlive their
//     connection,
//   - QoS 2 messages from clients with a persistent session.
//
// A refused message is usually delivered to nobody, but there are two exceptions. It may have been
// in the middle of being stored when the failure began. Or, in a cluster, only the node of one
// subscriber cannot store it. The other subscribers then get a QoS 1 message each time that its
// publisher repeats it (gap refused-by-some). The broker logs the beginning and the end of a
// failure.
//
// # Sessions of the program
//
// A [Subscription] with a Name, and a [Bridge], have a persistent session. After a restart, or
// on another node of the cluster, they receive the messages that have not been acknowledged.
// ClientIDs and topics that begin with "$shoal/" are reserved for this, and clients cannot use
// them.
//
// # Services
//
// A [Service] is code that runs with the broker, on each node or once for the cluster; see
// [WithService]. [WithSubscription] declares one that handles messages, and misses none from the
// first start on.
//
// # Tenants
//
// An [Authenticator] keeps customers apart with one field, [Principal].Tenant. The broker puts the
// [TenantPrefix] in front of the ClientID and of all topics of such a client, which does not see
// it. No other MQTT client can use these names.
//
//   - The program uses the full names: in hooks, in [Broker.Publish], [Broker.Subscribe] and
//     [Broker.Request], in bridges, and in lists and actions. [SplitTenant] takes one apart. The
//     filter "#" matches no topic of a tenant [MQTT-4.7.2-1]; "$shoal/tenant/+/#" matches all.
//   - The [Authorizer] gets the names within the tenant.
//   - The prefix works like a mount point, and a client may have both.
//
// Package [tenants] limits, meters, suspends and deletes tenants. A cluster needs format level 5.
//
// # Mount points
//
// [Principal].MountPoint is a prefix for all topics of a client. With the mount point "acme", the
// client's topic "a" is the topic "acme/a" for everybody else: the Authorizer, hooks, the program,
// and clients without a mount point.
//
//   - The broker adds the mount point to the topics in PUBLISH, SUBSCRIBE and UNSUBSCRIBE, to
//     those of wills, and to Response Topics. It removes the mount point when it sends a
//     message to the client. "$share/g/a" becomes "$share/g/acme/a".
//   - If the Response Topic of a message is outside the receiver's mount point, the receiver
//     gets the message without it. The one that [Broker.Request] generates works for all.
//   - Clients with a mount point cannot use topics that begin with "$". They are refused with
//     Not authorized (0x87), or Topic Name invalid (0x90) in a will.
//   - Limits.TopicLevels and Limits.TopicLength include the mount point.
//   - ClientIDs do not get the prefix.
//   - If a client resumes its session with another mount point, the session loses the
//     subscriptions outside the new one, and the messages that are queued for them.
//
// # What the specification leaves open
//
// Where the specification allows several answers to a packet, the broker chooses the one with
// which clients stay connected. Otherwise it does what the specification says, even where other
// brokers do not:
//
//   - An acknowledgement of the wrong QoS does not end the delivery of a message [MQTT-4.3.2-3]
//     [MQTT-4.3.3-3]. A PUBREC for a QoS 1 message is answered with a PUBREL, and a PUBACK for a
//     QoS 2 message is ignored. The message is sent again when the client reconnects.
//   - Package packets describes which properties, characters and flags are errors.
//
// The page [docs/protocol.md] lists all such cases.
//
// # Guides
//
// The directory [docs] of the repository has guides, common mistakes with their error messages, and
// pages about the architecture and the guarantees.
//
// [auth]: https://pkg.go.dev/github.com/shoalmq/shoal/auth
// [bridge]: https://pkg.go.dev/github.com/shoalmq/shoal/bridge
// [cluster]: https://pkg.go.dev/github.com/shoalmq/shoal/cluster
// [storage]: https://pkg.go.dev/github.com/shoalmq/shoal/storage
// [tenants]: https://pkg.go.dev/github.com/shoalmq/shoal/tenants
// [docs]: https://github.com/shoalmq/shoal/tree/main/docs
// [docs/protocol.md]: https://github.com/shoalmq/shoal/blob/main/docs/protocol.md
package shoal
