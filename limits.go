package shoal

import (
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/operate/reshape"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Limits are the limits of each client. A zero field means the default.
type Limits struct {
	// ReceiveMaximum is the number of QoS 1 and 2 messages that a client may have sent and that
	// the broker has not acknowledged yet. MQTT 5 clients are told this limit. Above it, the broker
	// stops reading from the connection. An MQTT 5 client that has more QoS 2 exchanges open is
	// disconnected; see also WithStrictReceiveMaximum. Default 1,024.
	ReceiveMaximum uint16
	// MaximumPacketSize is the largest packet that the broker accepts, in bytes. Default 64
	// MiB. A cluster can lower it, because a message must fit into one entry of the replicated
	// log: with package cluster the maximum is 58 MiB. So can [WithMemoryLimit]. A cluster refuses
	// to retain or to replicate a message of more than 20 MiB, unless this limit is set to more
	// than that, and to less than the cluster's maximum.
	MaximumPacketSize uint32
	// TopicAliasMaximum is the number of topic aliases that an MQTT 5 client may use when it
	// publishes. Default 1,024.
	TopicAliasMaximum uint16
	// OutboundTopicAliases is the number of topic aliases that the broker uses when it sends
	// messages to an MQTT 5 client. The client's own Topic Alias Maximum can lower it. Default
	// 64.
	OutboundTopicAliases uint16
	// InFlight is the number of QoS 1 and 2 messages that the broker sends to a client before it
	// waits for acknowledgements. The Receive Maximum of an MQTT 5 client can lower it. With a low
	// value, a subscriber of hundreds of publishers cannot keep up with them. Default 16,384.
	InFlight uint16
	// InFlightMinimum is the initial size of a connection's window of unacknowledged messages. The
	// window then grows to as many as the client acknowledges in a second, up to InFlight, so that
	// PINGRESP and SUBACK do not wait long behind a backlog. For a client that acknowledges in
	// batches, it grows fourfold with each batch, as long as that makes the client faster. The
	// window is fixed if InFlightMinimum is not less than InFlight, and for an MQTT 5 client that
	// sets a Receive Maximum below 65,535. Default 20.
	InFlightMinimum uint16
	// InFlightBytes limits the total size of the unacknowledged messages in bytes. One message
	// may be in flight whatever its size. Default: no limit.
	InFlightBytes int
	// SessionExpiryMaximum is the longest Session Expiry Interval that a client can get, in
	// seconds. Sessions of MQTT 3 clients that connect with Clean Session 0 are kept for this
	// long after a disconnect. Default: no limit.
	SessionExpiryMaximum uint32
	// MessageExpiryMaximum is the longest Message Expiry Interval, in seconds. A message with a
	// longer one, or with none, gets this one when it is published. That holds for MQTT 3, wills,
	// retained messages, bridges and the application too, and in every queue. A stream keeps the
	// publisher's own interval, because it has its own limits. Default: no limit.
	MessageExpiryMaximum uint32
	// QueuedMessages and QueuedBytes limit the queue of one client, which includes the messages
	// in flight. WhenFull says what happens to a message that does not fit. An empty queue accepts
	// a message of any size.
	//
	// For a queue in memory, the defaults are 100,000 messages and 64 MiB, or MaximumPacketSize if
	// that is larger. By default, a stored queue has no limit on the number of messages. It can use
	// up to a quarter of the available space (a third of what is still free), or 1 GiB if the store
	// does not report its free space. A queue that starts late may still grow to an equal share.
	// Once the queues have used nine tenths of their space, offline clients of the same tenant that
	// use more than that share lose their oldest messages for it. While the client is connected,
	// backpressure on publishers starts at the same size as for a queue in memory.
	QueuedMessages int
	QueuedBytes    int
	WhenFull       QueuePolicy
	// ClientQueuesOnly applies QueuedMessages and QueuedBytes only to clients. The queues of
	// bridges, message rules and durable subscriptions then keep the defaults.
	ClientQueuesOnly bool
	// OutboxBytes and QoS0Bytes limit the data that waits to be written to a connection. Above
	// OutboxBytes, QoS 1 and 2 messages stay in the client's queue. Above QoS0Bytes, QoS 0
	// messages are dropped. Defaults 256 KiB and 4 MiB.
	OutboxBytes int
	QoS0Bytes   int
	// QoS0Wait is how long a QoS 0 message waits for a client that gets them faster than it reads.
	// Then it is dropped, so that the client gets recent ones. Once a burst has ended, its messages
	// wait four times as long. Default 8 s.
	QoS0Wait time.Duration
	// BurstBytes is how far a client that keeps reading may exceed QueuedBytes, with any number of
	// messages, and QoS0Bytes. It does not apply to limits that are set below their defaults, nor
	// to a queue whose policy is to drop. All connections together may exceed QoS0Bytes by eight
	// times BurstBytes. Default 64 MiB; 1 turns it off.
	BurstBytes int
	// ConnectTimeout is the time in which a new connection must have sent its CONNECT and been
	// authenticated. Time spent waiting in line for a TLS handshake, a password hash or the cluster
	// does not count. Default 10 s.
	ConnectTimeout time.Duration
	// WriteTimeout is how long a client may read nothing while data waits for it. Then the
	// broker closes the connection. The default is 30 s, or one and a half times the client's Keep
	// Alive if that is longer. A value that is set applies to all clients.
	WriteTimeout time.Duration
	// StickyTimeout is how long a member of a group with [SharedSticky] may acknowledge nothing
	// while it has messages of the group. Then the broker closes its connection if another member
	// is connected. The status warns after half of this time. Default 30 s.
	StickyTimeout time.Duration
	// KeepAliveMaximum is the longest Keep Alive that a client can have, in seconds. An MQTT 5
	// client that asks for more is told this value as Server Keep Alive. Default: no limit.
	KeepAliveMaximum uint16
	// Subscriptions is the number of subscriptions that one session may have. Default 100,000.
	Subscriptions int
	// TopicLevels and TopicLength limit TopicNames and TopicFilters: the number of levels, and
	// the length in bytes. By default only the protocol limits them.
	//
	// For topics that exceed a limit, the broker refuses a PUBLISH and a CONNECT with such a
	// will with Topic Name invalid (0x90), and a subscription with Topic Filter invalid (0x8F).
	// QoS 0 messages, and all messages of MQTT 3 clients, are dropped with the reason
	// over_limit.
	TopicLevels int
	TopicLength int
	// UserProperties is the number of User Properties that a CONNECT, a will, a PUBLISH or a
	// SUBSCRIBE may have. A packet with more is refused with Quota exceeded (0x97). Default
	// 1,000.
	UserProperties int
}

// QueuePolicy says what the broker does with a QoS 1 or 2 message when the queue of a client is
// full.
type QueuePolicy uint8

// The queue policies.
const (
	// QueueWait applies backpressure to the publishers on all nodes: their acknowledgements are
	// delayed by up to 2 s, so that they publish as fast as the client reads. During that time the
	// queue may grow to twice its limit, or by Limits.BurstBytes. The broker drops the message,
	// with the reason queue_full, if it does not fit even then, or if the client is disconnected or
	// has acknowledged nothing for 2 s. The client is then disconnected with Quota exceeded (0x97),
	// and its next CONNACK has Session Present 0. It keeps its subscriptions and the other
	// messages.
	//
	// A client that returns to a long queue loses nothing while that queue gets shorter. It is not
	// disconnected for further drops until it has caught up.
	//
	// Publishers do not wait for a client that would need more than 2 s to make space. After 3 s
	// they also stop waiting if another subscriber could get the message sooner: one with space on
	// the same node, or any on another node. The log then names the slow client.
	QueueWait QueuePolicy = iota
	// QueueDropNewest drops the new message. As with QueueDropOldest, the client is not told.
	QueueDropNewest
	// QueueDropOldest drops the oldest messages in the queue to make space for the new one. A
	// stored queue stays on the disk, where it exceeds its limit until they have been removed.
	QueueDropOldest
	// QueueWaitAlways is like QueueWait, but publishers wait even if that delays other subscribers.
	QueueWaitAlways
)

// WithLimits sets limits; fields left at zero keep their default.
func WithLimits(l Limits) Option { return func(c *config) { c.limits = l } }

// Limits returns the limits in force on this node, with their defaults. MaximumPacketSize and the
// limits for topic aliases may be lower than configured, because of the cluster or of
// [Capabilities].
func (b *Broker) Limits() Limits {
	return reshape.To[Limits](partsOf(b).engine.Limits())
}

// SetLimits replaces the limits of [WithLimits]. Zero fields mean the default. No client is
// disconnected. All queues get their new limits at once, including those of offline clients,
// bridges and durable subscriptions. A connected client keeps the limits of its connection until it
// connects again: those that the CONNACK told it, InFlight, InFlightMinimum, OutboxBytes,
// WriteTimeout, and a higher limit of Subscriptions. It affects only this node; call it on each.
func (b *Broker) SetLimits(l Limits) error {
	if err := l.validate(); err != nil {
		return errs.Invalid(err)
	}
	partsOf(b).engine.SetLimits(l.toEngine())
	return nil
}

func (l *Limits) validate() error {
	var errs []error
	negative := func(name string, v int64) {
		if v < 0 {
			errs = append(errs, fmt.Errorf("shoal: WithLimits: %s is %d; it must not be negative, 0 means the default", name, v))
		}
	}
	negative("QueuedMessages", int64(l.QueuedMessages))
	negative("QueuedBytes", int64(l.QueuedBytes))
	negative("InFlightBytes", int64(l.InFlightBytes))
	negative("OutboxBytes", int64(l.OutboxBytes))
	negative("QoS0Bytes", int64(l.QoS0Bytes))
	negative("QoS0Wait", int64(l.QoS0Wait))
	negative("BurstBytes", int64(l.BurstBytes))
	negative("ConnectTimeout", int64(l.ConnectTimeout))
	negative("WriteTimeout", int64(l.WriteTimeout))
	negative("StickyTimeout", int64(l.StickyTimeout))
	negative("Subscriptions", int64(l.Subscriptions))
	negative("TopicLevels", int64(l.TopicLevels))
	negative("TopicLength", int64(l.TopicLength))
	negative("UserProperties", int64(l.UserProperties))
	// Only fields that the caller has set are compared with each other, since defaults are
	// adapted.
	atLeast := func(name string, v int64, other string, least int64, keys string) {
		if v > 0 && least > 0 && v < least {
			errs = append(errs, fmt.Errorf("shoal: WithLimits: %s is %d, less than %s, which is %d and so can never be reached; raise the first or lower the second%s", name, v, other, least, keys))
		}
	}
	atLeast("QueuedBytes", int64(l.QueuedBytes), "MaximumPacketSize", int64(l.MaximumPacketSize),
		" (limits.queued-bytes and maximum-packet-size)")
	atLeast("QueuedMessages", int64(l.QueuedMessages), "InFlight", int64(l.InFlight),
		" (limits.queued-messages and in-flight)")
	atLeast("QoS0Bytes", int64(l.QoS0Bytes), "OutboxBytes", int64(l.OutboxBytes), "")
	return errors.Join(errs...)
}

// WithRefuseWhenFull names the clients and shared groups that apply backpressure: when their queue
// is full, publishers wait, and no message is lost. Bridges, message rules and durable
// subscriptions do this by default. All other clients lose messages when their queue is full. The
// option may be used several times. Give all nodes the same names:
//
//   - "client:backend" is the client with the ClientID "backend".
//   - "group:workers" stands for all members of the shared groups "$share/workers/…".
//
// For a tenant's client or group, put [TenantPrefix] after the colon. A group refuses only if none
// of its members has space. The queues of these clients do not count towards the byte limits that
// clients share. Whoever may use such a ClientID or ShareName can block publishers. So name the
// group in an access rule (see package auth/acl), and let the client create a persistent session,
// which then belongs to its user. The status warns of a name that anybody may use, but it cannot
// detect that with a custom [Authorizer].
//
// While such a queue is full, a QoS 1 or 2 message for it is not delivered to any subscriber. The
// broker holds the message, and its publisher waits for the acknowledgement until a tenth of the
// queue is free; see [WithRefusalCodes]. The queue still accepts wills, and the messages that were
// on their way.
//
// A durable subscription also applies backpressure while it is closed, and so does a listed client
// while it is offline. The session of a removed bridge never does.
//
// A queue applies backpressure only for messages that its client may read, and publishers are not
// slowed down before it is full. A sticky group applies it when its active member is full. A member
// with QoS 0 never counts as full. A consumer whose queue is full can still publish its replies,
// for which at least 32 MiB are reserved. At the memory limit, these queues apply backpressure
// where other queues drop messages.
func WithRefuseWhenFull(names ...string) Option {
	return func(c *config) { c.refusing = append(c.refusing, names...) }
}

// WithDropWhenFull names the bridges and durable subscriptions that drop acknowledged messages
// while their queue is full, instead of applying backpressure. The message rules are "shoal.rules".
// Limits.WhenFull says which messages are dropped. Give all nodes the same names.
func WithDropWhenFull(names ...string) Option {
	return func(c *config) { c.dropping = append(c.dropping, names...) }
}

// ClientLimits are limits for a single client, which an [Authenticator] returns in
// [Principal].Limits. A zero field means the limit of the broker.
//
// They apply from the CONNECT on. The limits of the queue also apply while the client is
// disconnected. They are stored with the session, so they survive a restart of the broker and
// move to other nodes with the session.
type ClientLimits struct {
	// Connections is how many clients of this Principal may be connected to all nodes together. A
	// further one is refused with Quota exceeded (0x97); one that replaces its own connection is
	// not. Only clients that have such a limit count, and only on nodes that answer within a
	// second. ConnectionLimits.Principal applies as well. A Principal without a Name is not
	// limited.
	Connections int
	// Rate is how fast the client may publish. It replaces RateLimits.Client. The rate limits of
	// the listener apply as well.
	Rate RateLimit
	// ReceiveMaximum, InFlight, QueuedMessages, QueuedBytes, Subscriptions and
	// KeepAliveMaximum are as in Limits, and may be higher or lower.
	ReceiveMaximum   uint16
	InFlight         uint16
	QueuedMessages   int
	QueuedBytes      int
	Subscriptions    int
	KeepAliveMaximum uint16
	// MaximumPacketSize and SessionExpiryMaximum, in bytes and seconds, can only be lower than
	// in Limits.
	MaximumPacketSize    uint32
	SessionExpiryMaximum uint32
}

// WithMemoryLimit protects the process from running out of memory. When the process uses about
// nine tenths of the given number of bytes, the broker refuses new work: CONNECT with Server
// busy (0x89), new subscriptions and messages with Quota exceeded (0x97).
//
// Before it refuses a message, the broker stops reading from its publisher for up to 2 s, because
// memory may become free in that time. QoS 0 messages are then dropped, with the reason memory.
// Publishers of QoS 1 and 2 get no answer until memory is free; see [WithRefusalCodes]. The broker
// also closes connections that are sending a large packet if there is no memory for the rest of it.
//
// Data that outlives a connection is refused earlier, when live objects take 65 % of the limit: new
// persistent sessions, their new subscriptions, and further retained and delayed messages. The
// broker makes copies of a message, so the default of Limits.MaximumPacketSize falls to 1/32 of the
// limit, but not below 1 MiB. If you set a larger size, one message can exceed the limit.
//
// The memory of the whole process counts, including what the application uses for itself.
//
// The messages that are queued in memory for all clients may take a quarter of the limit, or
// TotalLimits.QueuedBytes if that is more. Beyond that, the clients that hold the most lose
// messages, and may be disconnected. For a session that ends with its connection, the default of
// Limits.QueuedBytes falls to 1/16 of the limit. docs/capacity.md has the steps.
//
// 0 means no limit. The default is all the memory of the container ([ContainerMemoryLimit]) or the
// machine. The application's own heap then matters only when that memory runs short: data that
// outlives a connection is refused from 75 % on, and garbage does not count if the Go runtime has a
// limit.
//
// The broker does not change the memory limit of the Go runtime. Set that a little lower than
// this one, with debug.SetMemoryLimit or GOMEMLIMIT, so that the garbage collector runs before the
// broker refuses work. The buffers for stores and nodes, and password hashes, follow it too.
func WithMemoryLimit(bytes int64) Option { return func(c *config) { c.memoryLimit = &bytes } }

// ContainerMemoryLimit returns the memory limit that the control groups (version 1 or 2) set
// for this process, in bytes, and the file that contains it. It returns 0 if there is no limit.
// The lowest limit counts, also that of a parent group, and memory.high (MemoryHigh of systemd).
func ContainerMemoryLimit() (bytes int64, file string) {
	return memory.ContainerLimit(os.DirFS("/"))
}

// TotalLimits limit what all clients of a broker use together; package tenants limits each tenant.
// A zero field means no limit. In a cluster each node counts its own sessions; retained messages
// are on all nodes. The sessions of bridges, of dead letters and of durable subscriptions do not
// count.
//
// The limits apply to new data only. Data that is restored at the start, or comes from another
// node of the cluster, is counted but never refused. Concurrent requests may exceed a limit
// slightly. [Metrics] has the current values, and counts what was refused.
type TotalLimits struct {
	// Sessions limits the number of sessions, including those of disconnected clients. A client
	// that would need a new session is refused with Quota exceeded (0x97), or Server
	// unavailable in MQTT 3.
	Sessions int
	// Subscriptions limits the number of subscriptions in all sessions. Further ones are
	// refused with Quota exceeded (0x97).
	Subscriptions int
	// QueuedBytes limits the size of all messages in the queues of clients, including those in
	// flight. At the limit, the longest queues lose messages, with the reason broker_full: they get
	// no new ones, and drop unsent ones to make space for shorter queues. A connected client gets
	// new messages as long as its queue has fewer than Limits.InFlight.
	QueuedBytes int64
	// RetainedMessages and RetainedBytes limit the number and the size of retained messages.
	// Further ones are refused with Quota exceeded (0x97). The broker drops them, with the
	// reason broker_full, if they have QoS 0 or come from an MQTT 3 client. It publishes a will
	// without RETAIN if the will cannot be retained.
	RetainedMessages int
	RetainedBytes    int64
}

// WithTotalLimits limits what all clients use together.
func WithTotalLimits(l TotalLimits) Option { return func(c *config) { c.totals = l } }

// SetTotalLimits replaces the limits of [WithTotalLimits]. Existing sessions and messages that
// exceed the new limits are kept. It affects only this node; call it on each.
func (b *Broker) SetTotalLimits(l TotalLimits) error {
	if err := l.validate("SetTotalLimits"); err != nil {
		return errs.Invalid(err)
	}
	partsOf(b).engine.SetTotalLimits(limits.Total(l))
	return nil
}

func (l *TotalLimits) validate(option string) error {
	var errs []error
	for k, n := range (*limits.Total)(l).Quotas() {
		if n < 0 {
			errs = append(errs, fmt.Errorf("shoal: %s: the limit of %s is %d; it must not be negative, 0 means no limit", option, limits.Resource(k), n))
		}
	}
	return errors.Join(errs...)
}

func validateRefusing(name string) error {
	if backpressure.IsName(name) {
		return backpressure.CheckName(name)
	}
	if err := naming.ValidateName(name); err != nil {
		return fmt.Errorf("%w, or %s", err, backpressure.NameUsage)
	}
	return nil
}

func (c *config) validateTotals() error {
	errs := []error{c.totals.validate("WithTotalLimits")}
	for _, name := range c.refusing {
		if err := validateRefusing(name); err != nil {
			errs = append(errs, fmt.Errorf("shoal: WithRefuseWhenFull: the name %q: %w", name, err))
		}
	}
	for _, name := range c.dropping {
		if err := naming.ValidateName(name); err != nil {
			errs = append(errs, fmt.Errorf("shoal: WithDropWhenFull: the name %q: %w", name, err))
		}
	}
	if c.backlogLimit < 0 {
		errs = append(errs, fmt.Errorf("shoal: WithBacklogLimit: %d is negative; 0 means no limit",
			c.backlogLimit))
	}
	if why := c.whyNoBacklogLimit(); c.backlogLimit > 0 && why != "" {
		errs = append(errs, errors.New("shoal: WithBacklogLimit (limits.backlog-bytes) would have no effect: "+why))
	}
	if c.backlogWindow < 0 {
		errs = append(errs, fmt.Errorf("shoal: WithBacklogWindow: %d is negative; 0 is the default",
			c.backlogWindow))
	}
	if c.tableLimit < 0 {
		errs = append(errs, fmt.Errorf("shoal: WithTableLimit: %d is negative; 0 is the default",
			c.tableLimit))
	}
	if l := c.deadLetters; l.Bytes < 0 || l.Age < 0 {
		errs = append(errs, fmt.Errorf("shoal: WithDeadLetterLimits: %d bytes and %v must not be negative; 0 is the default",
			l.Bytes, l.Age))
	}
	if c.memoryLimit != nil && *c.memoryLimit < 0 {
		errs = append(errs, fmt.Errorf("shoal: WithMemoryLimit: %d is negative; 0 means no limit",
			*c.memoryLimit))
	}
	return errors.Join(errs...)
}

// whyNoBacklogLimit returns why the broker cannot limit its backlog, with the remedy, or "".
func (c *config) whyNoBacklogLimit() string {
	const inMemory = "; limit the queues in memory with TotalLimits.QueuedBytes " +
		"(limits.total.queued-bytes) instead"
	_, shared := engineStorage(c.storage, c.logger).(kv.FencedStorage)
	switch {
	case len(c.cluster) == 0 && !isPaged(c.storage):
		return "the broker has no store that keeps backlogs" + inMemory
	case len(c.cluster) == 0:
	case shared:
		return "the nodes share a store, whose size no node knows; set maxmemory in Redis instead"
	case c.cluster[0] != nil && !c.cluster[0].Stable():
		return "the node has no directory" + inMemory
	}
	return ""
}

// WithBacklogLimit limits the size of the queued messages that are on disk and not in memory: in a
// [PagedStorage], or in the directory of a node, which holds the queues of the whole cluster.
// Messages count as for Limits.QueuedBytes, once for each session. Messages that were stored once
// for many offline clients count as one queue. The default, 0, is no limit.
//
// At the limit, a QoS 1 or 2 message for a persistent session that is offline or has fallen behind
// is refused as by a full queue of [WithRefuseWhenFull], and no subscriber gets it. Wills are not
// refused, and clients can still empty their queues. A node does the same, without this option,
// when its disk is nearly full. Where no backlog is on disk, and for nodes that share a store,
// [New] refuses the option.
func WithBacklogLimit(bytes int64) Option { return func(c *config) { c.backlogLimit = bytes } }

// WithBacklogWindow sets how many messages of a backlog are read from the disk at a time. A client
// that has fallen behind keeps about twice as many unsent messages in memory. The default, 0,
// follows the number of messages that the client has in flight. With a value below 16, a node of a
// cluster also writes the smallest backlogs to its disk. No value changes a guarantee.
func WithBacklogWindow(messages int) Option {
	return func(c *config) { c.backlogWindow = messages }
}

// ConnectionLimits limit the number of open connections and the rate of new ones. In a cluster
// each node counts its own connections. By default there are no such limits.
//
// The broker refuses a connection that exceeds a limit with a CONNACK, and closes it. The table
// has the reason codes for MQTT 5; MQTT 3 clients get Server unavailable. At most 256
// connections are refused this way at a time. The broker closes further ones without a CONNACK.
//
//	limit                     Open                      PerSecond
//	Broker, Listener          Server busy (0x89)        Connection rate exceeded (0x9F)
//	Address, Principal        Quota exceeded (0x97)     Connection rate exceeded (0x9F)
type ConnectionLimits struct {
	// Broker limits all connections together, those of Broker.Dial included.
	Broker ConnectionLimit
	// Listener limits the connections of each listener. Listeners overrides it for single
	// listeners. The key is the URL that was given to WithListen, or the address of a
	// net.Listener that was given to WithListener. The connections of Broker.Dial,
	// Broker.ServeConn and Broker.WebSocketHandler belong to the listeners "inprocess",
	// "served-conn" and "websocket-handler".
	Listener  ConnectionLimit
	Listeners map[string]ConnectionLimit
	// Address limits the connections from each remote IP address. All addresses of one IPv6 /64
	// network count as one address. Connections without an IP address, such as those of Unix
	// sockets and of Broker.Dial, are not limited.
	Address ConnectionLimit
	// Principal limits the connections of each Principal, by its Name. Clients whose Principal has
	// no Name are not limited. Open counts ClientIDs, so a client that reconnects while its old
	// connection is still open is not counted twice.
	Principal ConnectionLimit
}

// ConnectionLimit is one limit of ConnectionLimits. A zero field means no limit.
type ConnectionLimit struct {
	Open      int     // connections that are open at the same time
	PerSecond float64 // new connections per second, on average
	Burst     int     // new connections at once; default: as many as in one second
}

// WithConnectionLimits limits the number of open connections and the rate of new ones.
func WithConnectionLimits(l ConnectionLimits) Option { return func(c *config) { c.connLimits = l } }

// SetConnectionLimits replaces the limits of [WithConnectionLimits]. Open connections that exceed
// the new limits stay open. If there was no limit for addresses or for principals before,
// connections that are already open do not count for the new one. Listeners may also name those
// that were added while the broker runs. It affects only this node; call it on each.
func (b *Broker) SetConnectionLimits(l ConnectionLimits) error {
	listeners := append(partsOf(b).cfg.listenerNames(), partsOf(b).engine.Listeners().Names()...)
	if err := l.validate(listeners); err != nil {
		return errs.Invalid(err)
	}
	partsOf(b).engine.SetConnectionLimits(l.toEngine())
	return nil
}

// validate checks the limits against the names of the listeners.
func (l *ConnectionLimits) validate(listeners []string) error {
	errs := []error{
		l.Broker.validate("Broker"), l.Listener.validate("Listener"), l.Address.validate("Address"),
		l.Principal.validate("Principal"),
	}
	for name, limit := range l.Listeners {
		errs = append(errs, limit.validate("Listeners["+name+"]"),
			knownListener("WithConnectionLimits", name, listeners))
	}
	return errors.Join(errs...)
}

func (l *ConnectionLimit) validate(name string) error {
	switch {
	case l.Open < 0 || l.Burst < 0:
		return fmt.Errorf("shoal: WithConnectionLimits: %s: Open is %d and Burst %d; they must not be negative, 0 means no limit", name, l.Open, l.Burst)
	case !validRate(l.PerSecond):
		return fmt.Errorf("shoal: WithConnectionLimits: %s: PerSecond is %v; it must be a number that is not negative, 0 means no limit", name, l.PerSecond)
	case l.Burst > 0 && l.PerSecond == 0:
		return fmt.Errorf("shoal: WithConnectionLimits: %s: Burst without PerSecond limits nothing; set both", name)
	}
	return nil
}

// RateLimits limit how fast clients publish. In a cluster each node applies them to its own
// clients. By default there are no such limits.
type RateLimits struct {
	// Client limits each connection.
	Client RateLimit
	// Listener limits all connections of a listener together. Listeners overrides it for single
	// listeners. The keys are those of ConnectionLimits.Listeners.
	Listener  RateLimit
	Listeners map[string]RateLimit
}

// RateLimit is one limit of RateLimits. It counts PUBLISH packets of every QoS. A zero field
// means no limit.
type RateLimit struct {
	MessagesPerSecond float64
	MessagesBurst     int // messages at once; default: as many as in one second
	BytesPerSecond    float64
	// BytesBurst is the number of bytes allowed in a burst. Default: as many as in one second. A
	// packet that is larger than the burst is accepted after a pause that is long enough for the
	// whole burst.
	BytesBurst int
	Action     RateAction
}

// RateAction is what the broker does with a PUBLISH that exceeds a rate limit.
type RateAction byte

// The actions that a RateLimit can have.
const (
	// RateWait stops reading from the connection until the rate allows the message. No message
	// is lost: a client that goes on sending is slowed down by TCP. The client's other packets
	// wait as well. The Keep Alive timeout does not apply during the pause.
	RateWait RateAction = iota
	// RateRefuse refuses QoS 1 and 2 messages with Quota exceeded (0x97), and drops QoS 0
	// messages with the reason rate_limited. MQTT 3 cannot refuse a message, so clients of MQTT
	// 3 are slowed down as with RateWait.
	RateRefuse
	// RateDisconnect ends the connection with Message rate too high (0x96).
	RateDisconnect
)

// WithRateLimits limits how fast clients publish.
func WithRateLimits(l RateLimits) Option { return func(c *config) { c.rateLimits = l } }

// SetRateLimits replaces the limits of [WithRateLimits]. Connected clients are subject to the new
// limits from their next message on. It does not change rates that an [Authenticator] has set for a
// client. It affects only this node; call it on each.
func (b *Broker) SetRateLimits(l RateLimits) error {
	if err := l.validate(partsOf(b).cfg.listenerNames()); err != nil {
		return errs.Invalid(err)
	}
	partsOf(b).engine.SetRateLimits(l.toEngine())
	return nil
}

func (l *RateLimits) validate(listeners []string) error {
	errs := []error{l.Client.validate("Client"), l.Listener.validate("Listener")}
	for name, limit := range l.Listeners {
		errs = append(errs, limit.validate("Listeners["+name+"]"),
			knownListener("WithRateLimits", name, listeners))
	}
	return errors.Join(errs...)
}

func (l *RateLimit) validate(name string) error {
	switch {
	case !validRate(l.MessagesPerSecond) || !validRate(l.BytesPerSecond):
		return fmt.Errorf("shoal: WithRateLimits: %s: MessagesPerSecond is %v and BytesPerSecond %v; they must be numbers that are not negative, 0 means no limit", name, l.MessagesPerSecond, l.BytesPerSecond)
	case l.MessagesBurst < 0 || l.BytesBurst < 0:
		return fmt.Errorf("shoal: WithRateLimits: %s: MessagesBurst is %d and BytesBurst %d; they must not be negative, 0 means one second's", name, l.MessagesBurst, l.BytesBurst)
	case (l.MessagesBurst > 0 && l.MessagesPerSecond == 0) || (l.BytesBurst > 0 &&
		l.BytesPerSecond == 0):
		return fmt.Errorf("shoal: WithRateLimits: %s: a burst without a rate limits nothing; set both", name)
	case l.Action > RateDisconnect:
		return fmt.Errorf("shoal: WithRateLimits: %s: Action is %d; use RateWait, RateRefuse or RateDisconnect", name, l.Action)
	}
	return nil
}

// validRate reports whether v can be a rate.
func validRate(v float64) bool { return v >= 0 && !math.IsInf(v, 0) && !math.IsNaN(v) }

// Flapping says when clients that reconnect too often are banned; see [WithFlapping].
type Flapping struct {
	// Connections is how many times a ClientID may connect within Window. If it connects once
	// more, the broker refuses it with Banned (0x8A), and bans the ClientID for the duration
	// Ban.
	Connections int
	Window      time.Duration
	Ban         time.Duration
}

// WithFlapping bans clients that connect too often. By default there is no such limit.
//
// Connections are counted after the authentication, so that nobody can cause a ban for somebody
// else's ClientID by guessing passwords. In a cluster each node counts for itself, but a ban is
// in effect on all nodes. The broker counts for up to 100,000 ClientIDs within one Window. If
// there are more, it may forget the counts of those that have not connected for the longest time.
func WithFlapping(f Flapping) Option { return func(c *config) { c.flapping = &f } }

func (f *Flapping) validate() error {
	if f == nil {
		return nil
	}
	if f.Connections < 1 || f.Window <= 0 || f.Ban <= 0 {
		return fmt.Errorf("shoal: WithFlapping: Connections is %d, Window %v, Ban %v; all must be greater than 0", f.Connections, f.Window, f.Ban)
	}
	return nil
}
