package recipienttest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/streams"
)

const (
	noDeadLetters cannotApply = "Only a bridge, a rule and a handler can set a message aside."

	workers    = "$share/workers/t/#"
	allTenants = "$shoal/tenant/+/t/#"
)

func subscribing(filter string) func(*mqtttest.Client) {
	return func(c *mqtttest.Client) { c.Subscribe(1, filter) }
}

func protectingConsumer(_ *scene, n *node) []shoal.Option {
	return n.protecting("client", "consumer")
}

var subscription = &recipient{
	name: "a subscription", session: "consumer", subscribe: subscribing("t/#"),
	api: []string{"shoal.Broker.SubscribeClient"},
	cells: map[column]cell{
		rightTaken:        losesRight("consumer", false),
		rightFiltered:     losesRight("consumer", true),
		rightWhileFull:    losesRightWhileFull,
		prefixForgotten:   topicLacksPrefix("t/1", "u/#"),
		greedyTenant:      besideGreedyTenant(),
		queuedMessages:    atLimit(queuedMessages, drops),
		queuedBytes:       atLimit(queuedBytes, drops),
		totalBytes:        atLimit(totalBytes, drops),
		tenantBytes:       atLimit(tenantBytes, drops),
		backlogBytes:      atLimit(backlogBytes, refuses),
		deadLetterBytes:   noDeadLetters,
		placesTaken:       whilePlacesAreTaken,
		packetSize:        tooLargeForConsumer(drops),
		settingsRolled:    rolledForward,
		rollTakenBack:     rolledBack,
		consumerHangs:     listNames(true),
		consumerIsSlow:    listNames(false),
		inExplain:         explained(drops),
		inLists:           queueListed("consumer"),
		inMetrics:         shown("/metrics", `shoal_longest_queue_messages 3`),
		emptyArguments:    refusesFilters(""),
		impossibleFilters: refusesFilters("t/#/1", "$shoal/bridge/#", "$shoal/tenant/acme/t", "$stream/missing/#"),
	},
}

var member = &recipient{
	name: "a member of a group", session: "consumer", subscribe: subscribing(workers),
	cells: map[column]cell{
		rightTaken:        losesRight("consumer", false),
		rightFiltered:     losesRight("consumer", true),
		rightWhileFull:    losesRightWhileFull,
		prefixForgotten:   topicLacksPrefix("t/1", "$share/workers/u/#"),
		greedyTenant:      besideGreedyTenant(),
		queuedMessages:    atLimit(queuedMessages, drops),
		queuedBytes:       atLimit(queuedBytes, drops),
		totalBytes:        atLimit(totalBytes, drops),
		tenantBytes:       atLimit(tenantBytes, drops),
		backlogBytes:      atLimit(backlogBytes, refuses),
		deadLetterBytes:   noDeadLetters,
		placesTaken:       whilePlacesAreTaken,
		packetSize:        tooLargeForConsumer(drops),
		settingsRolled:    rolledForward,
		rollTakenBack:     rolledBack,
		consumerHangs:     listNames(true),
		consumerIsSlow:    listNames(false),
		inExplain:         explained(drops),
		inLists:           queueListed("consumer", "/api/v2/groups", `"backlog":3`),
		inMetrics:         shown("/metrics", `shoal_longest_queue_messages 3`),
		emptyArguments:    refusesFilters("$share//t", "$share/workers/"),
		impossibleFilters: refusesFilters("$share/+/t", "$share/g/$shoal/#", "$share/g/$stream/history/#"),
	},
}

var protectedClient = &recipient{
	name: "a protected client", session: "consumer", subscribe: subscribing("t/#"), options: protectingConsumer,
	cells: map[column]cell{
		rightTaken:        losesRight("consumer", false),
		rightFiltered:     losesRight("consumer", true),
		rightWhileFull:    losesRightWhileFull,
		prefixForgotten:   nameLacksPrefix("client:consumer"),
		greedyTenant:      besideGreedyTenant(),
		queuedMessages:    atLimit(queuedMessages, refuses),
		queuedBytes:       atLimit(queuedBytes, refuses),
		totalBytes:        atLimit(totalBytes, noEffect),
		tenantBytes:       atLimit(tenantBytes, noEffect),
		backlogBytes:      atLimit(backlogBytes, refuses),
		deadLetterBytes:   noDeadLetters,
		placesTaken:       whilePlacesAreTaken,
		packetSize:        tooLargeForConsumer(drops),
		settingsRolled:    rolledForward,
		rollTakenBack:     rolledBack,
		consumerHangs:     statusNamesHung(`the client "consumer"`),
		consumerIsSlow:    statusNamesSlow(`the client "consumer"`),
		inExplain:         explained(refuses),
		inLists:           queueListed("consumer"),
		inMetrics:         shown("/metrics", `shoal_shared_limit_used_ratio{limit="bridge_or_subscription"} [1-9]`),
		emptyArguments:    refusesNames("", "client:", "client:$shoal/tenant/acme/"),
		impossibleFilters: refusesNames("client:$shoal/bridge/sink", "client:$shoal/tenant//c", "client:$shoal/tenant/+/c"),
	},
}

var protectedGroup = &recipient{
	name: "a protected group", session: "consumer", subscribe: subscribing(workers),
	options: func(_ *scene, n *node) []shoal.Option { return n.protecting("group", "workers") },
	cells: map[column]cell{
		rightTaken:        losesRight("consumer", false),
		rightFiltered:     losesRight("consumer", true),
		rightWhileFull:    losesRightWhileFull,
		prefixForgotten:   nameLacksPrefix("group:workers"),
		greedyTenant:      besideGreedyTenant(),
		queuedMessages:    atLimit(queuedMessages, refuses),
		queuedBytes:       atLimit(queuedBytes, refuses),
		totalBytes:        atLimit(totalBytes, noEffect),
		tenantBytes:       atLimit(tenantBytes, noEffect),
		backlogBytes:      atLimit(backlogBytes, refuses),
		deadLetterBytes:   noDeadLetters,
		placesTaken:       whilePlacesAreTaken,
		packetSize:        tooLargeForConsumer(drops),
		settingsRolled:    rolledForward,
		rollTakenBack:     rolledBack,
		consumerHangs:     statusNamesHung(`the client "consumer"`),
		consumerIsSlow:    statusNamesSlow(`the client "consumer"`),
		inExplain:         explained(refuses),
		inLists:           queueListed("consumer", "/api/v2/groups", `"backlog":3`),
		inMetrics:         shown("/metrics", `shoal_shared_limit_used_ratio{limit="bridge_or_subscription"} [1-9]`),
		emptyArguments:    refusesNames("group:", "group:$shoal/tenant/acme/"),
		impossibleFilters: refusesNames("group:"+workers, "group:+", "group:$shoal/tenant/+/workers"),
	},
}

// send gives a QoS 1 message to a client, and waits for a second.
func (s *scene) send(clientID, topic, payload string) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
	defer cancel()
	return s.broker().Send(ctx, clientID, shoal.Message{TopicName: topic, QoS: 1, Payload: []byte(payload)})
}

var sent = &recipient{
	name: "Send", session: "consumer", subscribe: func(*mqtttest.Client) {},
	api: []string{"shoal.Broker.Send"},
	give: func(s *scene, tenant, topic, payload string) error {
		prefix := shoal.TenantPrefix(tenant)
		return s.send(prefix+"consumer", prefix+topic, payload)
	},
	cells: map[column]cell{
		rightTaken:     losesRight("consumer", false),
		rightFiltered:  losesRight("consumer", true),
		rightWhileFull: losesRightWhileFull,
		prefixForgotten: testCase(func(t *testing.T, r *recipient) {
			s := start(t, r, settings{tenant: "acme"})
			for range 2 { // the second time, the client is away
				require.ErrorIs(t, s.send("consumer", shoal.TenantPrefix("acme")+"t/1", ""), shoal.ErrNoSession)
				require.ErrorContains(t, s.send(s.sessionID(), "t/1", ""), "TenantPrefix")
				require.ErrorContains(t, s.send(s.sessionID(), shoal.TenantPrefix("beta")+"t/1", ""), "TenantPrefix")
				s.detach()
			}
		}),
		greedyTenant:    besideGreedyTenant(),
		queuedMessages:  atLimit(queuedMessages, refuses),
		queuedBytes:     atLimit(queuedBytes, refuses),
		totalBytes:      atLimit(totalBytes, refuses),
		tenantBytes:     atLimit(tenantBytes, refuses),
		backlogBytes:    atLimit(backlogBytes, refuses),
		deadLetterBytes: noDeadLetters,
		placesTaken:     whilePlacesAreTaken,
		packetSize:      tooLargeForConsumer(refuses),
		settingsRolled:  rolledForward,
		rollTakenBack:   rolledBack,
		consumerHangs:   listNames(true),
		consumerIsSlow:  listNames(false),
		inExplain:       cannotApply("Explain is about a message that is published, and Send returns its own reason."),
		inLists:         queueListed("consumer"),
		inMetrics:       shown("/metrics", `shoal_longest_queue_messages 3`),
		emptyArguments: testCase(func(t *testing.T, r *recipient) {
			s := start(t, r, settings{})
			require.ErrorIs(t, s.send("", "t/1", ""), shoal.ErrInvalidArgument)
			require.Error(t, s.send("consumer", "", ""))
			s.works()
		}),
		impossibleFilters: testCase(func(t *testing.T, r *recipient) {
			s := start(t, r, settings{})
			for _, topic := range []string{"t/#", "$shoal/bridge/sink", "$shoal/tenant/acme/t"} {
				require.Error(t, s.send("consumer", topic, ""), topic)
			}
			require.Error(t, s.send("$shoal/stream/history", "t/1", ""))
			require.Error(t, s.broker().Send(t.Context(), "consumer", shoal.Message{TopicName: "t/1", QoS: 2}))
			s.works()
		}),
	},
}

// reading returns the run of a recipient that calls Subscribe, again whenever that has ended.
func reading(name string) func(context.Context, *scene, *node) error {
	return func(ctx context.Context, s *scene, n *node) error {
		o := shoal.SubscribeOptions{Name: name, QoS: 1, AcknowledgeByHand: name != ""}
		o.Buffer = 2
		if name == "" { // the buffer is its queue
			o.Buffer = n.limits.QueuedMessages
			o.BufferBytes = n.limits.QueuedBytes
		}
		for ctx.Err() == nil {
			if sub, err := n.b.Subscribe(ctx, n.ownFilters(), o); err == nil {
				_ = sub.Each(ctx, func(m shoal.Message) {
					if _, err := s.take(ctx, &m); err == nil {
						m.Acknowledge()
					}
				})
				_ = sub.Close()
			}
			syncx.Sleep(ctx, 100*time.Millisecond)
		}
		return nil
	}
}

// subscribeAs returns a function that calls Subscribe with a Name, which may be empty.
func subscribeAs(name string) func(*scene, []string) error {
	return func(s *scene, filters []string) error {
		sub, err := s.broker().Subscribe(s.t.Context(), filters, shoal.SubscribeOptions{Name: name})
		if err != nil {
			return err
		}
		return sub.Remove()
	}
}

var unnamed = &recipient{
	name: "Subscribe", run: reading(""),
	api: []string{
		"shoal.Broker.Subscribe", "shoal.Subscription.Next", "shoal.Subscription.All", "shoal.Subscription.Each",
		"shoal.Broker.Request", "shoal.Broker.RequestMatching",
	},
	cells: map[column]cell{
		rightTaken:      losesRight("publisher", false),
		rightFiltered:   losesRight("publisher", true),
		rightWhileFull:  keepsAccepted,
		prefixForgotten: filterLacksPrefix(`the subscription to "t/#"`),
		greedyTenant:    besideGreedyTenant(), // one for all tenants has no session in which their limits count
		queuedMessages:  atLimit(queuedMessages, drops),
		queuedBytes:     atLimit(queuedBytes, drops),
		totalBytes:      atLimit(totalBytes, noEffect),
		tenantBytes:     atLimit(tenantBytes, noEffect),
		backlogBytes:    atLimit(backlogBytes, noEffect),
		deadLetterBytes: noDeadLetters,
		placesTaken:     whilePlacesAreTaken,
		packetSize:      tooLargeForBroker,
		settingsRolled:  rolledForward,
		rollTakenBack:   rolledBack,
		consumerHangs:   statusNamesHung(`the subscription to "t/#"`),
		consumerIsSlow:  statusNamesSlow(`the subscription to "t/#"`),
		inExplain:       cannotApply("Explain needs a ClientID, and without a Name there is no session."),
		inLists: testCase(func(t *testing.T, r *recipient) {
			assert.Contains(t, start(t, r, settings{}).show("/api/v2/filters"), `"t/#"`)
		}),
		inMetrics: testCase(func(t *testing.T, r *recipient) {
			s := start(t, r, settings{limits: fewMessages})
			s.hang()
			s.give("t/1", flood)
			assert.Regexp(t, `shoal_messages_dropped_total{reason="queue_full"} [1-9]`, s.show("/metrics"))
		}),
		emptyArguments: testCase(func(t *testing.T, r *recipient) {
			refusesEmptyFilters(t, start(t, r, settings{}), subscribeAs(""))
		}),
		impossibleFilters: testCase(func(t *testing.T, r *recipient) {
			refusesNeverMatching(subscribeAs(""))(t, r)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := start(t, r, settings{}).broker().RequestMatching(ctx, shoal.Message{TopicName: "ask"},
				"$stream/history/#", func(shoal.Message) bool { return true })
			require.ErrorIs(t, err, shoal.ErrInvalidArgument)

			plain, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(),
				shoal.WithSubscription("s", []string{"$stream/#"},
					func(context.Context, shoal.Message) error { return nil }))
			require.NoError(t, err, "without streams, these are ordinary topics")
			require.NoError(t, plain.Shutdown(t.Context()))
		}),
	},
}

var named = &recipient{
	name: "Subscribe with a Name", session: "$shoal/reader", run: reading("reader"),
	cells: map[column]cell{
		rightTaken:      losesRight("publisher", false),
		rightFiltered:   losesRight("publisher", true),
		rightWhileFull:  keepsAccepted,
		prefixForgotten: filterLacksPrefix("the subscription reader"),
		greedyTenant:    besideGreedyTenant(allTenants),
		queuedMessages:  atLimit(queuedMessages, refuses),
		queuedBytes:     atLimit(queuedBytes, refuses),
		totalBytes:      atLimit(totalBytes, noEffect),
		tenantBytes:     atLimit(tenantBytes, refuses),
		backlogBytes:    atLimit(backlogBytes, refuses),
		deadLetterBytes: noDeadLetters,
		placesTaken:     whilePlacesAreTaken,
		packetSize:      tooLargeForBroker,
		settingsRolled:  rolledForward,
		rollTakenBack:   rolledBack,
		consumerHangs:   statusNamesHung("the subscription reader"),
		consumerIsSlow:  statusNamesSlow("the subscription reader"),
		inExplain:       explained(refuses),
		inLists:         queueListed("$shoal/reader"),
		inMetrics:       shown("/metrics", `shoal_subscription_queued{.*"reader"} 3`),
		emptyArguments: testCase(func(t *testing.T, r *recipient) {
			refusesEmptyFilters(t, start(t, r, settings{}), subscribeAs("second"))
		}),
		impossibleFilters: refusesNeverMatching(subscribeAs("second")),
	},
}

// declare creates a broker with streams and a WithSubscription.
func declare(s *scene, filters []string) error {
	history, err := streams.New(streams.Config{Streams: []streams.Stream{{Name: "history", Filters: []string{"h/#"}}}})
	require.NoError(s.t, err)
	_, err = shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(),
		shoal.WithSubscription("s", filters, func(context.Context, shoal.Message) error { return nil }),
		shoal.WithHook(history))
	return err
}

var declared = &recipient{
	name: "WithSubscription", session: "$shoal/handler",
	api: []string{"shoal.WithSubscription"},
	options: func(s *scene, n *node) []shoal.Option {
		return []shoal.Option{shoal.WithSubscription("handler", n.ownFilters(), s.handle)}
	},
	cells: map[column]cell{
		rightTaken:      losesRight("publisher", false),
		rightFiltered:   losesRight("publisher", true),
		rightWhileFull:  keepsAccepted,
		prefixForgotten: filterLacksPrefix("the subscription handler"),
		greedyTenant:    besideGreedyTenant(allTenants),
		queuedMessages:  atLimit(queuedMessages, refuses),
		queuedBytes:     atLimit(queuedBytes, refuses),
		totalBytes:      atLimit(totalBytes, noEffect),
		tenantBytes:     atLimit(tenantBytes, refuses),
		backlogBytes:    atLimitWith(1200, backlogBytes, refuses), // 1,024 are in flight
		deadLetterBytes: atDeadLetterLimit("subscription/handler"),
		placesTaken:     whilePlacesAreTaken,
		packetSize:      tooLargeForBroker,
		settingsRolled:  rolledForward,
		rollTakenBack:   rolledBack,
		consumerHangs:   statusNamesHung("the subscription handler has not returned"),
		consumerIsSlow:  statusNamesSlow("the subscription handler"),
		inExplain:       explained(refuses),
		inLists:         queueListed("$shoal/handler"),
		inMetrics:       shown("/metrics", `shoal_subscription_queued{.*"handler"} 3`),
		emptyArguments: testCase(func(t *testing.T, r *recipient) {
			refusesEmptyFilters(t, emptyIDsSelectNothing(t, r, "subscription/handler"), declare)
		}),
		impossibleFilters: refusesNeverMatching(declare),
	},
}

// batched has limits of its own in place of those of the broker, and limited attempts.
var batched = declared.variant(&recipient{
	name: "WithBatchSubscription and options", api: []string{"shoal.WithBatchSubscription"},
	options: func(s *scene, n *node) []shoal.Option {
		own := shoal.MaxQueued(n.limits.QueuedMessages, n.limits.QueuedBytes)
		general := n.limits
		general.QueuedMessages, general.QueuedBytes = 0, 0
		return []shoal.Option{
			shoal.WithLimits(general),
			shoal.WithBatchSubscription("handler", n.ownFilters(), s.handleBatch, append(batchOptions, own)...),
		}
	},
})

var batchOptions = []shoal.HandlerOption{shoal.ConcurrentByTopic(4), shoal.MaxBatch(2, time.Millisecond), shoal.MaxAttempts(3)}

// sink is a bridge that gives its messages to a scene.
type sink struct {
	s       *scene
	name    string
	filters []string
}

func (k *sink) Name() string         { return k.name }
func (*sink) Bind(*shoal.BridgeHost) {}

func (k *sink) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: k.filters, QoS: 1, Buffer: 2})
	if err != nil {
		return err
	}
	return sub.Each(ctx, func(m shoal.Message) {
		keep, err := k.s.take(ctx, &m)
		if err != nil {
			return
		}
		if !keep {
			h.SetAside(&m, shoal.Refusal{Reason: "bad"})
		}
		m.Acknowledge()
	})
}

// addBridge adds a second bridge for a moment, and returns its error.
func addBridge(s *scene, filters []string) error {
	b := s.broker()
	require.NoError(s.t, b.AddBridge(&sink{s, "second", filters}))
	time.Sleep(time.Second)
	err := b.Bridges()[1].Err
	require.NoError(s.t, b.RemoveBridge(s.t.Context(), "second"))
	return err
}

var bridged = &recipient{
	name: "a bridge", session: "$shoal/bridge/sink",
	api: []string{
		"shoal.Bridge.Bind", "shoal.Bridge.Run", "shoal.BridgeHost.Forward",
		"shoal.BridgeHost.Subscribe", "shoal.BridgeHost.SubscribeQueues", // the first calls the second
	},
	options: func(s *scene, n *node) []shoal.Option {
		return []shoal.Option{shoal.WithBridge(&sink{s, "sink", n.ownFilters()})}
	},
	cells: map[column]cell{
		rightTaken:      losesRight("publisher", false),
		rightFiltered:   losesRight("publisher", true),
		rightWhileFull:  keepsAccepted,
		prefixForgotten: filterLacksPrefix("the bridge sink"),
		greedyTenant:    besideGreedyTenant(allTenants),
		queuedMessages:  atLimit(queuedMessages, refuses),
		queuedBytes:     atLimit(queuedBytes, refuses),
		totalBytes:      atLimit(totalBytes, noEffect),
		tenantBytes:     atLimit(tenantBytes, refuses),
		backlogBytes:    atLimit(backlogBytes, refuses),
		deadLetterBytes: atDeadLetterLimit("sink"),
		placesTaken:     whilePlacesAreTaken,
		packetSize:      tooLargeForBroker,
		settingsRolled:  rolledForward,
		rollTakenBack:   rolledBack,
		consumerHangs:   statusNamesHung("bridge sink.*stopped delivering"),
		consumerIsSlow:  statusNamesSlow("bridge sink"),
		inExplain:       explained(refuses),
		inLists:         queueListed("$shoal/bridge/sink", "/api/v2/bridges", `"queued":3`),
		inMetrics:       shown("/metrics", `shoal_bridge_queued{bridge="sink"} 3`),
		emptyArguments: testCase(func(t *testing.T, r *recipient) {
			s := emptyIDsSelectNothing(t, r, "sink")
			require.Error(t, addBridge(s, []string{""}))
			require.Error(t, s.broker().AddBridge(&sink{s, "", nil}))
			require.NoError(t, addBridge(s, []string{}), "such a bridge only publishes")
			s.works()
		}),
		impossibleFilters: refusesNeverMatching(addBridge),
	},
}

// ruleFor returns a rule that publishes to "out" in a tenant, and fails for the topic t/aside.
func ruleFor(name, tenant string, filters []string) spec.Rule {
	out := "out"
	if tenant != "" {
		out = "$shoal/tenant/{levels[2]}/out"
	}
	return spec.Rule{
		Name: name, Filters: filters, If: `topic != "t/aside" || int(payload) > 0`, Actions: []spec.Action{{Topic: out}},
	}
}

// putRule stores a second rule for a moment.
func putRule(s *scene, filters []string) error {
	_, err := s.node().rules.Put(s.t.Context(), ruleFor("second", "", filters))
	if err != nil {
		return err
	}
	return s.node().rules.Delete(s.t.Context(), "second")
}

// whenConsumerIsFull lets the messages wait before a consumer that refuses after few of them.
func whenConsumerIsFull(hangs bool, text string) testCase {
	return fallsBehind(hangs, settings{consumerRoom: 4}, (*scene).status, text)
}

// The results of the rule go to a protected client, so that the rule waits for it.
var ruled = &recipient{
	name: "a rule", session: "$shoal/bridge/shoal.rules", subscribe: subscribing("out"), options: protectingConsumer,
	api: []string{"rules.New"},
	run: func(ctx context.Context, _ *scene, n *node) (err error) {
		n.rules, err = rules.New(n.b, rules.Config{
			Rules: []spec.Rule{ruleFor("r", n.tenant, n.ownFilters())}, QueuedBytes: n.limits.QueuedBytes, Logger: quiet,
		})
		if err == nil {
			n.rules.Run(ctx)
		}
		return err
	},
	cells: map[column]cell{
		rightTaken:      losesRight("publisher", false),
		rightFiltered:   losesRight("publisher", true),
		rightWhileFull:  keepsAccepted,
		prefixForgotten: filterLacksPrefix("shoal.rules"),
		greedyTenant:    besideGreedyTenant(allTenants),
		queuedMessages:  atLimit(queuedMessages, noEffect),
		queuedBytes:     atLimit(queuedBytes, refuses),
		totalBytes:      atLimit(totalBytes, noEffect),
		tenantBytes:     atLimit(tenantBytes, noEffect),
		backlogBytes:    atLimit(backlogBytes, refuses),
		deadLetterBytes: atDeadLetterLimit("shoal.rules"),
		placesTaken:     whilePlacesAreTaken,
		packetSize:      tooLargeForConsumer(drops),
		settingsRolled:  rolledForward,
		rollTakenBack:   rolledBack,
		consumerHangs:   whenConsumerIsFull(true, "shoal.rules"),
		consumerIsSlow:  whenConsumerIsFull(false, "shoal.rules"),
		inExplain:       explained(refuses),
		inLists: testCase(func(t *testing.T, r *recipient) {
			s := start(t, r, settings{})
			s.works()
			assert.Contains(t, s.show("/api/v2/rules"), `"matched":1`)
			assert.Contains(t, s.show("/api/v2/rules/explain?topic=t/1"), `"r"`)
		}),
		inMetrics: testCase(func(t *testing.T, r *recipient) {
			s := start(t, r, settings{})
			s.works()
			assert.Contains(t, s.show("/metrics"), `shoal_rule_passed_total{rule="r"} 1`)
		}),
		emptyArguments: testCase(func(t *testing.T, r *recipient) {
			refusesEmptyFilters(t, emptyIDsSelectNothing(t, r, "shoal.rules"), putRule)
		}),
		impossibleFilters: refusesNeverMatching(putRule),
	},
}

// The messages go to a protected client, so that they stay delayed while that is full.
var postponed = &recipient{
	name: "a delayed message", session: "consumer", subscribe: subscribing("t/#"), options: protectingConsumer,
	api: []string{"delayed.Publisher.Handle", "shoal.WithPublishHandler"},
	give: func(s *scene, tenant, topic, payload string) error {
		return s.publish(tenant, "$delayed/1/"+topic, payload)
	},
	cells: map[column]cell{
		rightTaken:      losesRight("publisher", false),
		rightFiltered:   losesRight("consumer", true),
		rightWhileFull:  losesRightWhileFull,
		prefixForgotten: topicLacksPrefix("$delayed/1/t/1", "u/#"),
		greedyTenant:    besideGreedyTenant(),
		queuedMessages:  atLimit(queuedMessages, refuses),
		queuedBytes:     atLimit(queuedBytes, refuses),
		totalBytes:      atLimit(totalBytes, noEffect),
		tenantBytes:     atLimit(tenantBytes, noEffect),
		backlogBytes:    atLimit(backlogBytes, noEffect),
		deadLetterBytes: noDeadLetters,
		placesTaken:     whilePlacesAreTaken,
		packetSize:      tooLargeForConsumer(drops),
		settingsRolled:  rolledForward,
		rollTakenBack:   rolledBack,
		consumerHangs:   whenConsumerIsFull(true, "delayed message"),
		consumerIsSlow:  whenConsumerIsFull(false, "delayed message"),
		inExplain: testCase(func(t *testing.T, r *recipient) {
			s := start(t, r, settings{})
			x, err := s.broker().Explain(t.Context(), shoal.ExplainRequest{ClientID: "consumer", Topic: "$delayed/1/t/1"})
			require.NoError(t, err)
			assert.Equal(t, shoal.VerdictMaybe, x.Verdict, x.Summary)
			assert.Contains(t, x.Summary, `"t/1"`)
			s.works()
		}),
		inLists:   shown("/api/v2/delayed", `(?s)("topic":"t/1".*){3}`),
		inMetrics: shown("/metrics", `shoal_table_records 5\n`), // with two users,
		emptyArguments: testCase(func(t *testing.T, r *recipient) {
			s := start(t, r, settings{})
			for _, topic := range []string{"$delayed", "$delayed//t/1", "$delayed/1/", "$delayed/1:/t/1", "$delayed/cancel:/t/1"} {
				require.Error(t, s.publish("", topic, "x"), topic)
			}
			given := s.give("t/1", 1)
			found, _ := s.node().later.Cancel(t.Context(), "")
			require.False(t, found)
			require.Equal(t, given, s.received())
		}),
		impossibleFilters: testCase(func(t *testing.T, r *recipient) {
			s := start(t, r, settings{})
			for _, rest := range []string{
				"-1/t/1", "1.5/t/1", "99999999999/t/1", "1/$delayed/1/t/1", "1/$SYS/t", "1/$stream/history/t",
				"1/$shoal/tenant/acme/t/1",
			} {
				require.Error(t, s.publish("", "$delayed/"+rest, "x"), rest)
			}
			err := s.broker().Publish(t.Context(), shoal.Message{TopicName: "$shoal/tenant/acme/$delayed/1/t/1", QoS: 1})
			require.ErrorContains(t, err, "$delayed", "the prefix of the tenant belongs behind the delay")
			s.works()
		}),
	},
}
