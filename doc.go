// Package shoal is an MQTT 3.1, 3.1.1 and 5.0 broker that you embed in a Go application. It runs
// alone, or as a node of a cluster that provides high availability and looks like one broker to its
// clients.
//
// A complete application can be this small:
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
// This table shows which part of the API to use for a task:
//
//	I want to …                                         use …
//	handle each message, and miss none                  WithSubscription
//	watch messages for a while, as for a live view      Broker.Subscribe
//	read what was published earlier                     a stream: package streams
//	refuse or change what clients do, or log it         a hook: WithHook
//	let operators filter and republish, without code    a rule: package bridge/rules
//	exchange messages with Kafka, SQL, HTTP or MQTT     a bridge: WithBridge
//	send a message to all subscribers of a topic        Broker.Publish
//	send a message to one client                        Broker.Send
//	send a command and wait for the reply               Broker.Request
//	know which devices are online                       package presence
//	test an MQTT client against a broker                package shoaltest
//
// # Where to start
//
// Most applications need only these names:
//
//   - [New] checks all options, and [Broker.Run] serves clients until its context ends.
//   - [WithListen] says where clients connect.
//   - [WithAuthenticator] decides who may connect, and as which [Principal]. It also decides what
//     they may do, if it is an [Authorizer]. [WithAnonymous] allows everything to everybody.
//   - [WithStorage] keeps sessions across restarts. [WithCluster] joins other nodes instead.
//   - [WithSubscription] creates a durable subscription, which passes each matching [Message] to
//     your function. The function gets the broker from [BrokerOf], and can answer with
//     [Broker.Publish] or [Broker.Send]. For higher throughput, add [ConcurrentByTopic], or use
//     [WithBatchSubscription].
//
// You can skip two groups of types until you need them:
//
//   - The types for operators are [ClusterStatus], [Client], [Explanation], [Trace], [Metrics],
//     [Ban], [DeadLetter] and [BackupOptions], and all those whose names end in Query, Status or
//     Page. They answer questions about a running broker, as the dashboard and shoalctl do.
//   - The types for authors of drivers are [Storage], [Bridge], [Discovery] and [Replicator], with
//     the types and the optional interfaces that their documentation names. The packages below
//     [storage], [auth] and [bridge], and package [cluster], provide ready-made drivers.
//
// This package imports no driver and no clustering library, so an application links only what it
// imports itself. The manual is in the [docs] directory.
//
// # Hooks
//
// A hook is a value that implements one or more hook interfaces. [WithHook] registers it for all of
// them. [New] returns an error if the value implements none, or if a hook method has the wrong
// signature. To catch a misspelt method name as well, let the compiler check the type:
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
// # Messages and errors
//
// Everything that the broker passes to a hook, an [Authenticator], an [Authorizer], a handler or a
// [Bridge] may be kept, including the payload of a [Message]. Its slices are shared, and therefore
// read-only. A Message that the application publishes is copied, so the application may reuse its
// slices.
//
// Errors that have an MQTT reason code are of type [*Error], such as that for a message with an
// invalid topic. Any other wrong argument or option matches [ErrInvalidArgument] with errors.Is,
// and the other Err variables stand for the states of the broker. The errors of a context, a
// driver or the operating system are passed on, possibly wrapped.
//
// All queues have limits; see [Limits]. The broker counts each message that it drops in
// [Metrics], and reports it to a [DropObserver], with a [DropReason].
//
// # When the storage fails
//
// While the [Storage] returns errors, the broker continues to serve clients, but accepts no
// messages that it would have to store. It applies backpressure to their publishers until the store
// works again; see [WithRefusalCodes]. This affects:
//
//   - retained messages,
//   - QoS 1 and 2 messages for persistent sessions, which are those that outlive their
//     connection,
//   - QoS 2 messages from clients with a persistent session.
//
// A refused message is usually delivered to nobody, but there are two exceptions. The message may
// have been partly stored when the failure started. In a cluster, it is also possible that only one
// subscriber's node cannot store it. The other subscribers then receive a QoS 1 message each time
// its publisher resends it (gap refused-by-some). The broker logs the start and the end of a
// failure.
//
// # System sessions
//
// A durable subscription (a [Subscription] with a Name) and a [Bridge] each have a persistent
// session, called a system session. After a restart, or on another node of the cluster, they
// receive the messages that have not been acknowledged. ClientIDs and topics that start with
// "$shoal/" are reserved for this, and clients cannot use them. System sessions are listed by
// [Broker.Consumers], not among the clients.
//
// # Tenants
//
// An [Authenticator] isolates customers from each other with one field, [Principal].Tenant. The
// broker puts the [TenantPrefix] in front of the ClientID and of all topics of such a client, which
// does not see it. No other MQTT client can use these names.
//
//   - The application uses the full names: in hooks, in [Broker.Publish], [Broker.Subscribe] and
//     [Broker.Request], in bridges, and in lists and actions. [SplitTenant] splits a full name into
//     the tenant and the rest. The filter "#" matches no topic of a tenant [MQTT-4.7.2-1];
//     "$shoal/tenant/+/#" matches all.
//   - The [Authorizer] gets the names within the tenant.
//   - The prefix works like a mount point, and a client may have both.
//
// Package [tenants] limits, meters, suspends and deletes tenants.
//
// # Mount points
//
// [Principal].MountPoint is a prefix for all topics of a client. With the mount point "acme", the
// client's topic "a" is the topic "acme/a" for everybody else: the Authorizer, hooks, the
// application, and clients without a mount point.
//
//   - The broker adds the mount point to the topics in PUBLISH, SUBSCRIBE and UNSUBSCRIBE, to
//     those of wills, and to Response Topics. It removes the mount point when it sends a
//     message to the client. "$share/g/a" becomes "$share/g/acme/a".
//   - If the Response Topic of a message is outside the receiver's mount point, the receiver
//     gets the message without it. The one that [Broker.Request] generates works for all.
//   - Clients with a mount point cannot use topics that start with "$". They are refused with Not
//     authorized (0x87), or Topic Name invalid (0x90) in a will.
//   - Limits.TopicLevels and Limits.TopicLength include the mount point.
//   - ClientIDs do not get the prefix.
//   - If a client resumes its session with another mount point, the session loses the
//     subscriptions outside the new one, and the messages that are queued for them.
//
// [auth]: https://pkg.go.dev/github.com/shoalmq/shoal/auth
// [bridge]: https://pkg.go.dev/github.com/shoalmq/shoal/bridge
// [cluster]: https://pkg.go.dev/github.com/shoalmq/shoal/cluster
// [storage]: https://pkg.go.dev/github.com/shoalmq/shoal/storage
// [tenants]: https://pkg.go.dev/github.com/shoalmq/shoal/tenants
// [docs]: https://github.com/shoalmq/shoal/tree/main/docs
package shoal
