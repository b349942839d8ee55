package shoal

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/lifecycle"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Option configures a [Broker]. [New] checks all options together.
type Option func(*config)

type config struct {
	serverReferenceOf func(listener string, other Node) string

	listen    []string
	listeners []net.Listener
	tls       *tls.Config
	tlsOf     map[string]*tls.Config // by URL; see WithListenTLS
	storage   Storage
	auth      []Authenticator
	hooks     []any
	cluster   []Cluster
	bridges   []Bridge
	services  []Service
	consumers []*consumer
	logger    *slog.Logger
	limits    Limits
	caps      Capabilities

	clusterName         string
	sysInterval         time.Duration
	responseInformation func(ClientInfo) string
	perSubscription     bool
	connLimits          ConnectionLimits
	durabilities        Durabilities
	rateLimits          RateLimits
	flapping            *Flapping
	anyPrincipal        bool
	connectionLog       bool
	totals              TotalLimits
	memoryLimit         *int64 // nil for the default
	fileReserve         int
	writeDelay          time.Duration
	backlogLimit        int64
	memoryOnly          bool
	refusing, dropping  []string
	forTests            any // a func(*engine.Config), see engine.NewOption; hidden as in partsOf
	backlogWindow       int
	tableLimit          int64
	deadLetters         deadletters.Limits
	handlers            []handler
	properties          []propertySource
	compat              engine.Compatibility
	origins             []string
	proxies             []string
	restore             string                    // the path of WithRestore
	strategies          map[string]SharedStrategy // by ShareName, "" for all others
}

// WithAuthenticator sets the [Authenticator], which decides who may connect. If a is also an
// [Authorizer], it decides what clients may publish and subscribe to. A broker needs either
// WithAuthenticator or [WithAnonymous].
func WithAuthenticator(a Authenticator) Option {
	return func(c *config) { c.auth = append(c.auth, a) }
}

// WithAnonymous allows everyone to connect, and to publish and subscribe to everything.
func WithAnonymous() Option { return WithAuthenticator(anonymous{}) }

// WithHook registers hooks. The section Hooks of the package documentation describes them.
func WithHook(h ...any) Option { return func(c *config) { c.hooks = append(c.hooks, h...) } }

// WithStorage stores sessions, wills and retained messages in s, so that they survive a
// restart. The broker closes s.
//
// The nodes of a cluster store this data in the replicated log and need no Storage. They accept
// a Storage that all nodes share, such as that of storage/redis; see [FencedStorage].
func WithStorage(s Storage) Option { return func(c *config) { c.storage = s } }

// WithMemoryOnly confirms that the broker may keep its data only in memory, and so lose it when it
// stops, or when all nodes of its cluster stop. A broker that has neither a [Storage] nor a node
// directory needs this option: otherwise [New] refuses a cluster, [WithSubscription], a bridge or a
// stream, and [Broker.Subscribe] refuses a durable subscription. The option has no effect on a
// broker that has persistent storage.
func WithMemoryOnly() Option { return func(c *config) { c.memoryOnly = true } }

// WithCluster makes the broker a node of a cluster. The node needs a directory or a shared
// [Storage], or else [WithMemoryOnly].
func WithCluster(cl Cluster) Option { return func(c *config) { c.cluster = append(c.cluster, cl) } }

// WithClusterName names the cluster of nodes that share a store. The store records the name. A node
// with another name, or with none, then neither joins this cluster nor bootstraps one on its data.
// That keeps a staging system out of the production store. Two clusters in one Redis also need
// their own prefixes.
//
// A name has up to 128 printable characters without spaces, and "" means none. A running cluster
// gets its name by a rolling restart. docs/redis.md says how to change one.
func WithClusterName(name string) Option { return func(c *config) { c.clusterName = name } }

// WithLogger sets the logger of the broker. By default nothing is logged.
//
// The first drop or refusal for a client and a reason is a warning, and repetitions are summarised
// once a minute. Beyond 200 clients at a time, the others share one line for each reason. There is
// no warning for messages that expire, end with their session, are refused by a hook, or have QoS 0
// and no connected recipient.
func WithLogger(l *slog.Logger) Option { return func(c *config) { c.logger = l } }

// WithConnectionLog logs each client that connects or disconnects at the level Info instead of
// Debug, with its address and the reason. Connections that fail are logged without this option too,
// as summaries.
func WithConnectionLog() Option { return func(c *config) { c.connectionLog = true } }

// WithSysInterval sets how often the broker publishes the $SYS topics whose values have
// changed. The default is 10 s. A negative interval turns these topics off. docs/monitoring.md
// lists them.
func WithSysInterval(d time.Duration) Option { return func(c *config) { c.sysInterval = d } }

// WithResponseInformation sets the Response Information in the CONNACK of MQTT 5 clients that
// request it. By convention it is the prefix of the topics on which the client may receive
// responses. The broker calls fn on the goroutine of the connection. If fn returns "", no
// Response Information is sent. A [ConnectInterceptor] can change the value.
func WithResponseInformation(fn func(ClientInfo) string) Option {
	return func(c *config) { c.responseInformation = fn }
}

// WithDeliveryPerSubscription delivers a message once for each matching subscription of a
// client, with the QoS and the Subscription Identifier of that subscription. By default a
// client receives a message once, with the highest QoS and all Subscription Identifiers. The
// specification allows both (section 3.3.4).
//
// If a node fails while a message is on its way there, a client may receive fewer copies than it
// has matching subscriptions, but at least one.
func WithDeliveryPerSubscription() Option { return func(c *config) { c.perSubscription = true } }

// Capabilities turns off features of the protocol. The zero value offers all of them. The
// CONNACK tells MQTT 5 clients which ones are missing.
type Capabilities struct {
	MaximumQoS                packets.Optional[packets.QoS]
	NoRetain                  bool
	NoWildcardSubscriptions   bool
	NoSubscriptionIdentifiers bool
	NoSharedSubscriptions     bool
	NoTopicAliases            bool // in both directions; this overrides Limits
	// MinimumVersion is the oldest protocol version that the broker accepts: packets.V31 (the
	// default), packets.V311 or packets.V5. Clients with an older version are refused with
	// Unacceptable protocol version.
	MinimumVersion packets.Version
}

// WithCapabilities turns off features of the protocol.
func WithCapabilities(cp Capabilities) Option { return func(c *config) { c.caps = cp } }

func (c *Capabilities) validate() error {
	if q, ok := c.MaximumQoS.Get(); ok && q > 2 {
		return fmt.Errorf("shoal: WithCapabilities: MaximumQoS is %d; it must be 0, 1 or 2", q)
	}
	switch c.MinimumVersion {
	case 0, packets.V31, packets.V311, packets.V5:
	default:
		return fmt.Errorf("shoal: WithCapabilities: MinimumVersion is %d; it must be packets.V31, V311 or V5", c.MinimumVersion)
	}
	return nil
}

// SharedStrategy says which member of a shared subscription receives a message. Each message
// goes to exactly one member. With every strategy, connected members are preferred to
// disconnected ones.
//
// SharedRoundRobin, SharedRandom and SharedLeastLoaded also skip a member that has acknowledged
// nothing for 2 s while messages wait for it. It keeps the messages that it was sent, the others
// get the rest, and it takes part again when its window has space.
//
// With SharedSticky and SharedByClient, a full queue slows the publishers down. Another member gets
// only those messages that would otherwise be dropped.
type SharedStrategy byte

// The strategies for shared subscriptions.
const (
	// SharedLocalFirst chooses in turn among the members that are connected to the node on
	// which the message was published. It uses other nodes only if there is no such member.
	// This is the fastest strategy, because it avoids the network between the nodes.
	SharedLocalFirst SharedStrategy = iota
	// SharedRoundRobin chooses in turn among all members in the cluster. Each node has its own
	// turn, so messages that are published on different nodes may go to the same member. This is
	// the default.
	SharedRoundRobin
	// SharedRandom chooses a random member in the cluster.
	SharedRandom
	// SharedSticky chooses the same member in the whole cluster, as long as that is connected. The
	// others stand by, and so does a member that returns. One of them replaces the active member if
	// that hangs for Limits.StickyTimeout. [GroupMember] says which member is active.
	//
	// If the queue of the active member is full, its publishers are slowed down or refused. A
	// standby gets only the messages that would otherwise be dropped.
	SharedSticky
	// SharedByClient chooses the same member for all messages of a publisher, so that one
	// member processes them in order. The choice depends on the publisher's ClientID and
	// may change for all publishers when a member connects, disconnects, joins or leaves.
	SharedByClient
	// SharedLeastLoaded chooses the member with the fewest messages in its queue. In a cluster
	// it first chooses a node at random, weighted by the number of members there, and then the
	// member with the shortest queue on that node. Of more than 32 members there, it compares 32
	// for each message.
	SharedLeastLoaded
)

// String returns the name of the strategy, such as "round robin".
func (s SharedStrategy) String() string {
	if !s.valid() {
		return fmt.Sprintf("SharedStrategy(%d)", byte(s))
	}
	return [...]string{
		"local first", "round robin", "random", "sticky", "by client",
		"least loaded",
	}[s]
}

func (s SharedStrategy) valid() bool { return s <= SharedLeastLoaded }

// WithSharedStrategy sets the strategy for the shared subscriptions with the given ShareNames,
// or for all others if no ShareName is given. All nodes of a cluster should have the same
// settings.
func WithSharedStrategy(s SharedStrategy, shareNames ...string) Option {
	return func(c *config) {
		if c.strategies == nil {
			c.strategies = make(map[string]SharedStrategy)
		}
		if len(shareNames) == 0 {
			c.strategies[""] = s
		}
		for _, name := range shareNames {
			c.strategies[name] = s
		}
	}
}

func validateStrategies(m map[string]SharedStrategy) error {
	for name, s := range m {
		if !s.valid() {
			return fmt.Errorf("shoal: WithSharedStrategy: there is no strategy %d; use one of the constants", byte(s))
		}
		if strings.Contains(name, "/") {
			group, _, _ := strings.Cut(strings.TrimPrefix(name, "$share/"), "/")
			return fmt.Errorf("shoal: WithSharedStrategy: the ShareName %q is more than the one level "+
				"after $share/; write %q", name, group)
		}
		if err := topics.ValidateFilter("$share/" + name + "/t"); name != "" && err != nil {
			return fmt.Errorf("shoal: WithSharedStrategy: ShareName %q: %w", name, err)
		}
	}
	return nil
}

// WithQoSOfSubscription delivers each message with the QoS of the subscription, even if the
// message was published with a lower QoS. This is what the option upgrade_outgoing_qos of
// mosquitto does. The specification requires the lower one of the two [MQTT-3.8.4-8]. The
// publisher of a QoS 0 message still gets no acknowledgement.
func WithQoSOfSubscription() Option { return func(c *config) { c.compat.UpgradeQoS = true } }

// WithQueuedQoS0 keeps QoS 0 messages for a persistent session while its client is offline. This is
// what the option queue_qos0_messages of mosquitto does. They count against the limits of the
// queue, and still come at most once: they are dropped if the store is full or fails, or if a node
// fails while it may have sent them. Shared subscriptions get none.
//
// The queues of bridges keep such messages too, in order with the others, until the bridge has
// delivered them. Like those of QoS 1, they may cross twice after a failure.
func WithQueuedQoS0() Option { return func(c *config) { c.compat.QueueQoS0 = true } }

// WithoutWillOnTakeover does not publish the will of a connection that the broker closes because
// the same client has connected again. Monitoring programs, for example, then do not mistake a
// reconnected client for a failed one. The specification requires the will, unless it has a delay
// [MQTT-3.1.4-3].
func WithoutWillOnTakeover() Option {
	return func(c *config) { c.compat.NoWillOnTakeover = true }
}

// WithRefusalCodes answers the message of an MQTT 5 client with Quota exceeded (0x97) if there is
// no space for it, and with Implementation specific error (0x83) if the store fails. The publisher
// must then publish it as a new message, which client libraries do not do [MQTT-4.4.0-2].
//
// By default, and always with MQTT 3, the broker applies backpressure instead: it holds such a
// message and the client's later ones, and acknowledges them when there is space. The client stays
// connected, unless it sends more than its Receive Maximum or the outcome of a message is unknown.
// It then repeats its messages by itself, if it has a persistent session.
func WithRefusalCodes() Option { return func(c *config) { c.compat.RefusalCodes = true } }

// WithStrictReceiveMaximum disconnects every MQTT 5 client that exceeds [Limits].ReceiveMaximum,
// with reason code 0x93. By default the broker only slows such a client down if it can, because
// common client libraries ignore the limit.
func WithStrictReceiveMaximum() Option {
	return func(c *config) { c.compat.StrictReceiveMaximum = true }
}

// WithRetainedRights checks the permissions of the publisher again before a retained message is
// sent to a new subscriber. If the publisher is no longer allowed to publish to the topic, the
// message is not sent. This is what the option check_retain_source of mosquitto does.
//
// The [AccessRequest] has the ClientID of the publisher and a Principal with its Name, but
// without Data. If the publisher's session has ended, its Name is unknown, and the message is
// sent without a check.
func WithRetainedRights() Option { return func(c *config) { c.compat.RetainedRights = true } }

// WithAssignedClientIDPrefix sets the prefix of the ClientIDs that the broker assigns to
// clients that have none. The prefix is followed by 16 random letters and digits. Default
// "auto-".
func WithAssignedClientIDPrefix(prefix string) Option {
	return func(c *config) { c.compat.IDPrefix = &prefix }
}

// maxIDPrefix bounds the prefix, so that the whole ClientID fits into a packet.
const maxIDPrefix = 1024

// validateIDPrefix checks the prefix of WithAssignedClientIDPrefix, which is nil if none was set.
func validateIDPrefix(p *string) error {
	if p != nil && (len(*p) > maxIDPrefix || !utf8.ValidString(*p) || strings.ContainsRune(*p, 0)) {
		return fmt.Errorf("shoal: WithAssignedClientIDPrefix: %.40q is not a prefix; it must be UTF-8 of at most %d bytes without U+0000", *p, maxIDPrefix)
	}
	return nil
}

// validate checks everything that can be checked without I/O, and returns all errors joined.
func (c *config) validate() (endpoints []lifecycle.Endpoint, err error) {
	var errs []error
	if c.isWitness() {
		errs = append(errs, c.validateWitness())
		if len(c.auth) == 0 {
			WithAnonymous()(c) // it refuses all clients in any case
		}
	}
	switch len(c.auth) {
	case 0:
		errs = append(errs, errors.New("shoal: no client could connect: add WithAuthenticator, or WithAnonymous to accept everyone"))
	case 1:
		if c.auth[0] == nil {
			errs = append(errs, errors.New("shoal: WithAuthenticator: nil"))
		}
	default:
		errs = append(errs, fmt.Errorf("shoal: %d authenticators, but only one is possible: combine them with package auth, and remove WithAnonymous", len(c.auth)))
	}
	if len(c.cluster) > 1 {
		errs = append(errs, errors.New("shoal: WithCluster given more than once"))
	}
	for _, cl := range c.cluster {
		if cl == nil {
			errs = append(errs, errors.New("shoal: WithCluster: nil"))
		} else if _, err := cl.Self(); err != nil {
			errs = append(errs, err)
		}
	}
	if len(c.cluster) > 0 && c.storage != nil {
		errs = append(errs, checkSharedStorage(c.storage))
	}
	if len(c.cluster) > 0 && c.storage == nil && clusterapi.StatelessLogOf(c.cluster[0]) != nil {
		errs = append(errs, errors.New("shoal: cluster.Config.Disposable needs a store that all replicas share: add WithStorage, for example with storage/redis"))
	}
	errs = append(errs, c.validateClusterName(), c.validatePlace())
	for _, u := range c.listen {
		e, err := c.endpoint(u)
		if err != nil {
			errs = append(errs, fmt.Errorf("shoal: WithListen %q: %w", u, err))
			continue
		}
		endpoints = append(endpoints, e)
	}
	if err := listen.CheckOrigins(c.origins); err != nil {
		errs = append(errs, fmt.Errorf("shoal: WithWebSocketOrigins: %w", err))
	}
	if _, err := ipnet.ParseSet(c.proxies); err != nil {
		errs = append(errs, fmt.Errorf("shoal: WithTrustedProxies: %w", err))
	}
	for _, l := range c.listeners {
		if l == nil {
			errs = append(errs, errors.New("shoal: WithListener: nil"))
		}
	}
	errs = append(errs, c.limits.validate(), c.validateTotals(),
		validateIDPrefix(c.compat.IDPrefix),
		c.caps.validate(), validateStrategies(c.strategies))
	names := c.listenerNames()
	errs = append(errs, c.flapping.validate(), c.connLimits.validate(names),
		c.rateLimits.validate(names))
	var cl Cluster
	if len(c.cluster) > 0 {
		cl = c.cluster[0]
	}
	errs = append(errs, c.durabilities.validate(names, cl))
	return endpoints, errors.Join(errs...)
}

// validatePlace returns an error if the options promise to keep data, and there is no place for it.
func (c *config) validatePlace() error {
	switch {
	case len(c.cluster) > 0 && (c.cluster[0] == nil || c.storage != nil ||
		clusterapi.StatelessLogOf(c.cluster[0]) != nil):
		return nil // the checks of the cluster and its store have their own errors
	case len(c.cluster) > 0:
		return c.needPlace("WithCluster", "the cluster")
	case len(c.consumers) > 0:
		return c.needPlace("WithSubscription", "the subscription "+c.consumers[0].name)
	case len(c.bridges) > 0:
		return c.needPlace("WithBridge", "a bridge")
	}
	for _, h := range c.hooks {
		if _, keepsMessages := inventory.ExtensionOf(h).(extension); keepsMessages {
			return c.needPlace("WithHook", "a stream")
		}
	}
	return nil
}

// needPlace returns an error of a call unless the broker has a place for the data of something.
func (c *config) needPlace(call, what string) error {
	remedy := c.remedyForNoStore()
	if remedy == "" || c.memoryOnly {
		return nil
	}
	return errs.Invalidf("shoal: %s: %s has nowhere to keep its data, and would lose acknowledged "+
		"messages in a restart: %s, or accept that with WithMemoryOnly", call, what, remedy)
}

// isWitness reports whether the broker is a witness of its cluster.
func (c *config) isWitness() bool {
	if len(c.cluster) == 0 || c.cluster[0] == nil {
		return false
	}
	self, _ := c.cluster[0].Self() // validate reports the error
	return self.Attributes[AttributeSessions] == SessionsNone
}

// validateWitness refuses the options that a witness could not honour.
func (c *config) validateWitness() error {
	var errs []error
	for _, o := range []struct {
		given       bool
		option, why string
	}{
		{len(c.listen) > 0, "WithListen", "serves no clients"},
		{len(c.listeners) > 0, "WithListener", "serves no clients"},
		{len(c.bridges) > 0, "WithBridge", "gets no messages"},
		{c.storage != nil, "WithStorage", "needs no store, even if the other nodes share one"},
	} {
		if o.given {
			errs = append(errs, fmt.Errorf("shoal: %s: this node is a witness, which %s: remove the "+
				"option, or cluster.Config.Witness", o.option, o.why))
		}
	}
	return errors.Join(errs...)
}

// validateClusterName checks the argument of WithClusterName.
func (c *config) validateClusterName() error {
	if c.clusterName == "" {
		return nil
	}
	if err := clusterapi.CheckName(c.clusterName); err != nil {
		return fmt.Errorf("shoal: WithClusterName: %w", err)
	}
	if fenced, ok := c.storage.(FencedStorage); !ok || !fenced.Shared() || len(c.cluster) == 0 {
		return errors.New("shoal: WithClusterName has an effect only on a node with a shared " +
			"store: add WithCluster and WithStorage, or remove it")
	}
	return nil
}
