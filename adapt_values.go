package shoal

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/operate/bridges"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/operate/services"
	"github.com/shoalmq/shoal/internal/operate/wiring"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Public types are declared in this package, so that their documentation shows their fields. The
// internal packages have their own types, and the functions here convert between the two where a
// Go conversion cannot. TestConversionsCopyEveryField fails if one of them forgets a field.

// engineConfig converts the options, except for those that call code of the program.
func engineConfig(c *config) engine.Config {
	_, anonymous := c.auth[0].(anonymous)
	log := cmp.Or(c.logger, slog.New(slog.DiscardHandler))
	cfg := engine.Config{
		Listeners:        c.listeners,
		Storage:          engineStorage(c.storage, log),
		Paged:            c.cluster == nil && isPaged(c.storage),
		ClusterName:      c.clusterName,
		PageLen:          c.backlogWindow,
		BacklogLimit:     c.backlogLimit,
		Logger:           log,
		Capabilities:     limits.Capabilities(c.caps),
		Compatibility:    c.compat,
		ConnectionLog:    c.connectionLog,
		Durabilities:     c.durabilities.toEngine(),
		PerSubscription:  c.perSubscription,
		AnyPrincipal:     c.anyPrincipal || anonymous,
		SysInterval:      c.sysInterval,
		Limits:           c.limits.toEngine(),
		ConnectionLimits: c.connLimits.toEngine(),
		RateLimits:       c.rateLimits.toEngine(),
		Flapping:         (*admission.Flapping)(c.flapping),
		Totals:           limits.Total(c.totals),
		Unwrap:           bridges.Unwrap,
		DeadLetterBytes:  cmp.Or(c.deadLetters.Bytes, deadletters.DefaultBytes),
		MemoryLimit:      memory.Default,
		FileReserve:      admission.FileReserve(c.fileReserve),
		WriteDelay:       c.writeDelay,
		Strategies: convertValues(c.strategies, func(s SharedStrategy) sharing.Strategy {
			return sharing.Strategy(s)
		}),
	}
	if c.memoryLimit != nil {
		cfg.MemoryLimit = *c.memoryLimit
	}
	if fn := c.responseInformation; fn != nil {
		cfg.ResponseInformation = func(c engine.ClientInfo) string { return fn(publicClient(&c)) }
	}
	if change, ok := c.forTests.(func(*engine.Config)); ok {
		change(&cfg)
	}
	return cfg
}

func init() {
	engine.NewOption = func(change func(*engine.Config)) any {
		return Option(func(c *config) { c.forTests = change })
	}
}

func (m *Message) toEngine() engine.Message {
	return engine.Message{
		TopicName:  m.TopicName,
		Payload:    m.Payload,
		QoS:        m.QoS,
		Retain:     m.Retain,
		Properties: m.Properties,
		Publisher:  m.Publisher,
		Durability: ack.Durability(m.Durability),
	}
}

// publicMessage converts a message that sessions share into a Message.
func publicMessage(m *engine.Message) Message {
	return Message{
		TopicName:  m.TopicName,
		Payload:    m.Payload,
		QoS:        m.QoS,
		Retain:     m.Retain,
		Properties: m.Properties,
		Publisher:  m.Publisher,
		Durability: Durability(m.Durability),
	}
}

func (d *Durabilities) toEngine() ack.Durabilities {
	convert := func(d Durability) ack.Durability { return ack.Durability(d) }
	return ack.Durabilities{
		Broker:    convert(d.Broker),
		Listeners: convertValues(d.Listeners, convert),
		Topics:    convertValues(d.Topics, convert),
	}
}

func (l *Limits) toEngine() limits.Limits {
	return limits.Limits{
		ReceiveMaximum:       l.ReceiveMaximum,
		MaximumPacketSize:    l.MaximumPacketSize,
		TopicAliasMaximum:    l.TopicAliasMaximum,
		OutboundTopicAliases: l.OutboundTopicAliases,
		InFlight:             l.InFlight,
		InFlightMinimum:      l.InFlightMinimum,
		InFlightBytes:        l.InFlightBytes,
		SessionExpiryMaximum: l.SessionExpiryMaximum,
		MessageExpiryMaximum: l.MessageExpiryMaximum,
		QueuedMessages:       l.QueuedMessages,
		QueuedBytes:          l.QueuedBytes,
		ClientQueuesOnly:     l.ClientQueuesOnly,
		WhenFull:             limits.QueuePolicy(l.WhenFull),
		OutboxBytes:          l.OutboxBytes,
		QoS0Bytes:            l.QoS0Bytes,
		QoS0Wait:             l.QoS0Wait,
		BurstBytes:           l.BurstBytes,
		ConnectTimeout:       l.ConnectTimeout,
		WriteTimeout:         l.WriteTimeout,
		StickyTimeout:        l.StickyTimeout,
		KeepAliveMaximum:     l.KeepAliveMaximum,
		Subscriptions:        l.Subscriptions,
		TopicLevels:          l.TopicLevels,
		TopicLength:          l.TopicLength,
		UserProperties:       l.UserProperties,
	}
}

func publicLimits(l limits.Limits) Limits {
	return Limits{
		ReceiveMaximum:       l.ReceiveMaximum,
		MaximumPacketSize:    l.MaximumPacketSize,
		TopicAliasMaximum:    l.TopicAliasMaximum,
		OutboundTopicAliases: l.OutboundTopicAliases,
		InFlight:             l.InFlight,
		InFlightMinimum:      l.InFlightMinimum,
		InFlightBytes:        l.InFlightBytes,
		SessionExpiryMaximum: l.SessionExpiryMaximum,
		MessageExpiryMaximum: l.MessageExpiryMaximum,
		QueuedMessages:       l.QueuedMessages,
		QueuedBytes:          l.QueuedBytes,
		ClientQueuesOnly:     l.ClientQueuesOnly,
		WhenFull:             QueuePolicy(l.WhenFull),
		OutboxBytes:          l.OutboxBytes,
		QoS0Bytes:            l.QoS0Bytes,
		QoS0Wait:             l.QoS0Wait,
		BurstBytes:           l.BurstBytes,
		ConnectTimeout:       l.ConnectTimeout,
		WriteTimeout:         l.WriteTimeout,
		StickyTimeout:        l.StickyTimeout,
		KeepAliveMaximum:     l.KeepAliveMaximum,
		Subscriptions:        l.Subscriptions,
		TopicLevels:          l.TopicLevels,
		TopicLength:          l.TopicLength,
		UserProperties:       l.UserProperties,
	}
}

// toEngine treats an invalid Rate as none. l may be nil.
func (l *ClientLimits) toEngine() *limits.Client {
	if l == nil {
		return nil
	}
	limits := &limits.Client{
		Connections:          l.Connections,
		ReceiveMaximum:       l.ReceiveMaximum,
		InFlight:             l.InFlight,
		QueuedMessages:       l.QueuedMessages,
		QueuedBytes:          l.QueuedBytes,
		Subscriptions:        l.Subscriptions,
		KeepAliveMaximum:     l.KeepAliveMaximum,
		MaximumPacketSize:    l.MaximumPacketSize,
		SessionExpiryMaximum: l.SessionExpiryMaximum,
	}
	if l.Rate.validate("") == nil {
		limits.Rate = l.Rate.toEngine()
	}
	return limits
}

func (l *ConnectionLimits) toEngine() admission.ConnectionLimits {
	convert := func(l ConnectionLimit) admission.ConnectionLimit {
		return admission.ConnectionLimit(l)
	}
	return admission.ConnectionLimits{
		Broker:    convert(l.Broker),
		Listener:  convert(l.Listener),
		Listeners: convertValues(l.Listeners, convert),
		Address:   convert(l.Address),
		Principal: convert(l.Principal),
	}
}

func (l *RateLimits) toEngine() admission.RateLimits {
	convert := func(l RateLimit) admission.RateLimit { return l.toEngine() }
	return admission.RateLimits{
		Client:    convert(l.Client),
		Listener:  convert(l.Listener),
		Listeners: convertValues(l.Listeners, convert),
	}
}

func (l *RateLimit) toEngine() admission.RateLimit {
	return admission.RateLimit{
		MessagesPerSecond: l.MessagesPerSecond,
		MessagesBurst:     l.MessagesBurst,
		BytesPerSecond:    l.BytesPerSecond,
		BytesBurst:        l.BytesBurst,
		Action:            admission.RateAction(l.Action),
	}
}

func publicDrops(counts map[metrics.DropReason]uint64) map[DropReason]uint64 {
	if counts == nil {
		return nil
	}
	public := make(map[DropReason]uint64, len(counts))
	for reason, n := range counts {
		public[DropReason(reason)] = n
	}
	return public
}

func publicMetrics(m metrics.Snapshot) Metrics {
	return Metrics{
		ConnectionsAccepted:  m.ConnectionsAccepted,
		ConnectionsOpen:      m.ConnectionsOpen,
		ConnectionsMaximum:   m.ConnectionsMaximum,
		ClientsAccepted:      m.ClientsAccepted,
		Sessions:             m.Sessions,
		SessionsOffline:      m.SessionsOffline,
		SessionsExpired:      m.SessionsExpired,
		SessionSubscriptions: m.SessionSubscriptions,
		Subscriptions:        m.Subscriptions,
		QueuedBytes:          m.QueuedBytes,
		BacklogBytes:         m.BacklogBytes,
		BacklogLimit:         m.BacklogLimit,
		TableRecords:         m.TableRecords,
		TableBytes:           m.TableBytes,
		RetainedMessages:     m.RetainedMessages,
		RetainedBytes:        m.RetainedBytes,
		PacketsReceived:      m.PacketsReceived,
		PacketsSent:          m.PacketsSent,
		BytesReceived:        m.BytesReceived,
		BytesSent:            m.BytesSent,
		MessagesReceived:     m.MessagesReceived,
		PublishesSent:        m.PublishesSent,
		PublishBytesReceived: m.PublishBytesReceived,
		PublishBytesSent:     m.PublishBytesSent,
		MessagesDelivered:    m.MessagesDelivered,
		MessagesForwarded:    m.MessagesForwarded,
		MessagesFromNodes:    m.MessagesFromNodes,
		MessagesHeldBack:     m.MessagesHeldBack,
		HeldBack:             m.HeldBack,
		WaitingPublishers:    m.WaitingPublishers,
		ExchangesOpen:        m.ExchangesOpen,
		Dropped:              publicDrops(m.Dropped),
		PublishesRefused:     publicDrops(m.PublishesRefused),
		DropEventsLost:       m.DropEventsLost,
		MemoryUsed:           m.MemoryUsed,
		MemoryLimit:          m.MemoryLimit,
		Refused:              m.Refused,
		ConnectionsFailed:    m.ConnectionsFailed,
		QueuedMessages:       m.QueuedMessages,
		LongestQueue:         m.LongestQueue,
		FullestQueue:         m.FullestQueue,
		Latency: Latencies{
			Acknowledge: Histogram(m.Latency.Acknowledge), Deliver: Histogram(m.Latency.Deliver),
			Commit: Histogram(m.Latency.Commit), Login: Histogram(m.Latency.Login),
		},
	}
}

// convertAll converts the elements of a slice. The result is nil if list is.
func convertAll[From, To any](list []From, convert func(From) To) []To {
	if list == nil {
		return nil
	}
	converted := make([]To, len(list))
	for i, v := range list {
		converted[i] = convert(v)
	}
	return converted
}

// convertValues converts the values of a map.
func convertValues[From, To any](m map[string]From, convert func(From) To) map[string]To {
	converted := make(map[string]To, len(m))
	for k, v := range m {
		converted[k] = convert(v)
	}
	return converted
}

// inventoryHandle gives the embedded field of Broker a name that is not exported.
type inventoryHandle = inventory.Handle

func publicBridgeStatus(s bridges.Status) BridgeStatus {
	return BridgeStatus{
		Name: s.Name, State: BridgeState(s.State), Since: s.Since, Err: s.Err, Restarts: s.Restarts,
		Queued: s.Queued, QueuedBytes: s.QueuedBytes, OldestAge: s.OldestAge,
		Delivered: s.Delivered, Published: s.Published, Failed: s.Failed, Lag: s.Lag,
		Problem: s.Problem, ProblemSince: s.ProblemSince,
		SetAside: s.SetAside, DeadLetters: s.DeadLetters, DeadLetterBytes: s.DeadLetterBytes,
	}
}

func (r Refusal) toEngine() deadletters.Refusal {
	return deadletters.Refusal{
		Reason: r.Reason, Rule: r.Rule, Key: r.Key, Retry: deadletters.Retry(r.Retry),
	}
}

// programConfig converts the options that give the broker code of the program to run.
func programConfig(b *Broker) wiring.Config {
	p := partsOf(b)
	c := &p.cfg
	authorizer, _ := c.auth[0].(Authorizer)
	toService := func(s Service) services.Config { return adaptService(b, s) }
	toBridge := func(br Bridge) bridges.Bridge { return adaptBridge(b, br) }
	return wiring.Config{
		Services:  convertAll(slices.Concat(p.hooks.services, c.services), toService),
		Consumers: convertAll(c.consumers, adaptConsumer),
		Bridges:   convertAll(c.bridges, toBridge),
		Handlers:  convertAll(c.handlers, func(h handler) string { return h.name }),
		BridgeChanged: func(name string, state bridges.State, err error) {
			e := BridgeEvent{Bridge: name, State: BridgeState(state), Err: err}
			for _, o := range p.hooks.bridge {
				p.engine.Guard().Call(func() { o.BridgeChanged(e) })
			}
		},
		DeadLetters: deadletters.Limits{
			Bytes: cmp.Or(c.deadLetters.Bytes, deadletters.DefaultBytes),
			Age:   cmp.Or(c.deadLetters.Age, deadletters.DefaultAge),
		},
		Refusing:   c.refusing,
		Dropping:   c.dropping,
		IsWitness:  c.isWitness(),
		HasStreams: p.hooks.hasStreams(),
		Hooks:      c.hooks,
		Settings: map[string]string{
			"WithBacklogLimit (limits.backlog-bytes)":      fmt.Sprint(c.backlogLimit),
			"WithSharedStrategy (shared-strategy)":         c.describeStrategies(),
			"WithQueuedQoS0 (customs.queue-qos0-messages)": fmt.Sprint(c.compat.QueueQoS0),
		},
		Authorizer:             authorizer,
		SessionsBelongToNobody: func() bool { return c.anyPrincipal || !c.hasUsers() },
		HasUsers:               c.hasUsers,
		RemedyForNoStore:       c.remedyForNoStore,
		StoreWarnings:          adaptStorage(c.storage, p.engine.Logger()).Warnings,
		PublicError:            inspectError,
	}
}

// hasUsers reports whether the Authenticator verifies who its clients are.
func (c *config) hasUsers() bool {
	switch a := c.auth[0].(type) {
	case anonymous:
		return false
	case interface{ SessionsBelongToNobody() bool }: // that of the server
		return !a.SessionsBelongToNobody()
	}
	return true
}

// remedyForNoStore says how to keep sessions over a restart, or returns "" if the broker does.
func (c *config) remedyForNoStore() string {
	_, shared := engineStorage(c.storage, c.logger).(kv.FencedStorage)
	switch {
	case len(c.cluster) == 0 && c.storage == nil:
		return "add WithStorage"
	case len(c.cluster) > 0 && !shared && !c.cluster[0].Stable():
		return "set cluster.Config.Dir on each node"
	}
	return ""
}

// describeStrategies returns the same text for options that have the same effect.
func (c *config) describeStrategies() string {
	all := map[string]SharedStrategy{"": SharedRoundRobin}
	maps.Copy(all, c.strategies)
	return fmt.Sprint(all)
}

// describeLimits returns the settings of an embedded broker. The server replaces them with its
// keys.
func (b *Broker) describeLimits() (list []inventory.Setting) {
	for field, value := range reflect.ValueOf(b.Limits()).Fields() {
		list = append(list, inventory.Setting{Key: "Limits." + field.Name, Value: fmt.Sprint(value)})
	}
	return list
}
