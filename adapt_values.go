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
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/operate/reshape"
	"github.com/shoalmq/shoal/internal/operate/wiring"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Public types are declared in this package, so that their documentation shows their fields. The
// internal packages have their own types, and the functions here convert between the two where a
// Go conversion cannot. Settings and figures are converted by package reshape, which needs the same
// fields in the same order. What each message or login needs is written out, because that is
// faster. The tests in adapt_test.go fail if a type lacks a field, or a function forgets one.

// engineConfig converts the options, except for those that call code of the application.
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
		Flapping:         (*bans.Flapping)(c.flapping),
		Totals:           limits.Total(c.totals),
		Unwrap:           wiring.UnwrapBridge,
		DeadLetterBytes:  cmp.Or(c.deadLetters.Bytes, deadletters.DefaultBytes),
		MemoryLimit:      memory.Default,
		FileReserve:      limits.FileReserve(c.fileReserve),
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
	inventory.ReadOptions = func(options any) inventory.Given {
		var c config
		for _, o := range options.([]Option) {
			if o != nil { // New reports that
				o(&c)
			}
		}
		return inventory.Given{
			Authenticator: len(c.auth) > 0, Logger: c.logger != nil,
			Storage: c.storage != nil || len(c.cluster) > 0, TLS: c.tls,
		}
	}
}

// toEngine leaves out the user, so that the application cannot publish in somebody's name.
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

// toPublish is toEngine for Publish. A key that has come with a received message is never published
// again, because it would collide with the keys of other clients, and with itself in equal parts of
// that message. It is replaced if the ID of the received message is known, and otherwise removed.
func (m *Message) toPublish() engine.Message {
	converted := m.toEngine()
	if list := m.Properties.UserProperties; session.IsReceived(list) {
		var key string
		if m.ID() != [16]byte{} {
			key = deliveryOf(m).KeyForPart(m.TopicName, m.Payload, list)
		}
		converted.Properties.UserProperties = session.WithKey(list, key)
	}
	return converted
}

// receivedToEngine is toEngine for a message that the broker has given to a bridge.
func (m *Message) receivedToEngine() engine.Message {
	converted := m.toEngine()
	converted.User = m.User
	return converted
}

// publicMessage converts a message that sessions share into a Message.
func publicMessage(m *engine.Message) Message {
	public := Message{
		TopicName:  m.TopicName,
		Payload:    m.Payload,
		QoS:        m.QoS,
		Retain:     m.Retain,
		Properties: m.Properties,
		Publisher:  m.Publisher,
		User:       m.User,
		Durability: Durability(m.Durability),
	}
	public.Properties.UserProperties = session.MarkReceived(m.Properties.UserProperties)
	return public
}

func (d *Durabilities) toEngine() ack.Durabilities { return reshape.To[ack.Durabilities](*d) }

func (l *Limits) toEngine() limits.Limits { return reshape.To[limits.Limits](*l) }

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

func (l *ConnectionLimits) toEngine() limits.ConnectionLimits {
	return reshape.To[limits.ConnectionLimits](*l)
}

func (l *RateLimits) toEngine() limits.RateLimits { return reshape.To[limits.RateLimits](*l) }

func (l *RateLimit) toEngine() limits.RateLimit {
	return limits.RateLimit{
		MessagesPerSecond: l.MessagesPerSecond,
		MessagesBurst:     l.MessagesBurst,
		BytesPerSecond:    l.BytesPerSecond,
		BytesBurst:        l.BytesBurst,
		Action:            limits.RateAction(l.Action),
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

func (r Refusal) toEngine() deadletters.Refusal {
	return deadletters.Refusal{
		Reason: r.Reason, Rule: r.Rule, Key: r.Key, Retry: deadletters.Retry(r.Retry),
	}
}

// programConfig converts the options that give the broker code of the application to run.
func programConfig(b *Broker) wiring.Config {
	p := partsOf(b)
	c := &p.cfg
	authorizer, _ := c.auth[0].(Authorizer)
	toService := func(s Service) wiring.ServiceConfig { return adaptService(b, s) }
	toBridge := func(br Bridge) wiring.Bridge { return adaptBridge(b, br) }
	return wiring.Config{
		Services:  convertAll(slices.Concat(p.hooks.services, c.services), toService),
		Consumers: convertAll(c.consumers, adaptConsumer),
		Bridges:   convertAll(c.bridges, toBridge),
		Handlers:  convertAll(c.handlers, func(h handler) string { return h.name }),
		BridgeChanged: func(name string, state wiring.BridgeState, err error) {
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
