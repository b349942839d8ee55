package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// RuleEngine has the rules of a broker. The Engine of package bridge/rules implements it, and
// describes the methods.
type RuleEngine interface {
	List(ctx context.Context) (spec.List, error)
	Put(ctx context.Context, r spec.Rule) (spec.Rule, error)
	Delete(ctx context.Context, name string) error
	Tester(r spec.Rule) (func(*shoal.Message) spec.Trial, error)
	Matching(topic string) []string
	Counters() map[string]spec.Counters
}

func (h *Handler) ruleRoutes() {
	handle(h, reads("/rules", "List the rules, with their counters and last errors"),
		withRules(h, allRules))
	handle(h, changes("POST", "/rules", "save rule",
		"Store a rule for the cluster, in place of one with its name"), withRules(h, saveRule))
	handle(h, changes("DELETE", "/rules", "delete rule", "Delete a rule"), withRules(h, deleteRule))
	// These two change nothing, but they run the caller's expressions.
	handle(h, changes("POST", "/rules/try", "try rule",
		"Say what a rule would do with a message"), withRules(h, tryRule))
	handle(h, route{
		pattern: "GET " + api.Prefix + "/rules/watch", role: RoleOperate, action: "try rule",
		long: true, looks: watching, produces: lines,
		summary: "Say what a rule would do with each message that is published",
	}, withRules(h, h.watchRule))
	handle(h, reads("/rules/explain", "Name the rules and the bridges that would take a message"),
		func(ctx context.Context, _ *call, in api.TopicRef) (api.Takers, error) {
			if err := topics.ValidateName(in.Topic); err != nil {
				return api.Takers{}, badRequestf("topic: %v", err)
			}
			if err := inventory.Of(h.cfg.Broker).AwaitCurrent(ctx); err != nil {
				return api.Takers{}, err
			}
			return h.takers(ctx, in.Topic), nil
		})
}

// withRules refuses a request if the application has no rules.
func withRules[In, Out any](h *Handler,
	fn func(context.Context, *call, RuleEngine, In) (Out, error),
) func(context.Context, *call, In) (Out, error) {
	return func(ctx context.Context, c *call, in In) (none Out, _ error) {
		if h.cfg.Rules == nil {
			return none, failf(http.StatusNotImplemented,
				"this program has no rules; they need admin.Config.Rules")
		}
		return fn(ctx, c, h.cfg.Rules, in)
	}
}

func allRules(ctx context.Context, _ *call, e RuleEngine, _ nothing) (spec.List, error) {
	return e.List(ctx)
}

func saveRule(ctx context.Context, _ *call, e RuleEngine, in spec.Rule) (spec.Rule, error) {
	return e.Put(ctx, in)
}

func deleteRule(ctx context.Context, _ *call, e RuleEngine, in api.RuleRef) (nothing, error) {
	return nothing{}, e.Delete(ctx, in.Name)
}

func tryRule(_ context.Context, _ *call, e RuleEngine, in api.Try[spec.Rule],
) (none spec.Trial, _ error) {
	try, err := e.Tester(in.Rule)
	if err != nil {
		return none, err
	}
	if err := topics.ValidateName(in.Topic); err != nil {
		return none, badRequestf("topic: %v", err)
	}
	if in.QoS > 2 {
		return none, badRequestf("qos is %d; it must be 0, 1 or 2", in.QoS)
	}
	return try(&shoal.Message{
		TopicName: in.Topic, Payload: in.Data(), QoS: packets.QoS(in.QoS), Retain: in.Retain,
		Publisher: in.Publisher, User: in.User, Properties: packets.Properties{
			ContentType: optional(in.ContentType), ResponseTopic: optional(in.ResponseTopic),
			CorrelationData: in.CorrelationData,
			UserProperties: each(in.UserProperties, func(u api.UserProperty) packets.UserProperty {
				return packets.UserProperty{Key: u.Name, Value: u.Value}
			}),
		},
	}), nil
}

func (h *Handler) watchRule(ctx context.Context, c *call, e RuleEngine, in api.RuleWatchRequest,
) (none api.Line[spec.Trial], _ error) {
	var r spec.Rule
	if err := decode(strings.NewReader(in.Rule), &r, true); err != nil {
		return none, badRequestf("rule: %v", err)
	}
	try, err := e.Tester(r)
	if err != nil {
		return none, err
	}
	duration := min(cmp.Or(time.Duration(in.Seconds)*time.Second, maxWatch), maxWatch)
	ctx, cancel := context.WithTimeout(ctx, duration)
	defer cancel()
	s, err := h.cfg.Broker.Subscribe(ctx, r.Filters, shoal.SubscribeOptions{
		QoS: 2, SkipWhenFull: true, RetainHandling: 2, RetainAsPublished: true,
	})
	if err != nil {
		return none, err
	}
	defer func() { _ = s.Close() }() // an error means that it has ended already
	return none, stream(ctx, c, s.Next, s.Skipped,
		func(m shoal.Message) spec.Trial { return try(&m) })
}

// takers returns the rules and the bridges whose filters match a topic. It leaves out a bridge
// whose node does not answer.
func (h *Handler) takers(ctx context.Context, topic string) (t api.Takers) {
	if h.cfg.Rules != nil {
		t.Rules = h.cfg.Rules.Matching(topic)
	}
	for _, br := range h.cfg.Broker.Bridges() {
		self, _ := h.self(ctx) // for a bridge with a session on each node
		id := "$shoal/bridge/" + br.Name
		if br.Name != "shoal.rules" && slices.ContainsFunc([]string{id, id + "@" + self}, func(id string) bool {
			p, _ := h.cfg.Broker.SubscriptionsPage(ctx,
				shoal.SubscriptionQuery{ClientID: id, Topic: topic}, shoal.Paging{})
			return len(p.Items) > 0
		}) {
			t.Bridges = append(t.Bridges, br.Name)
		}
	}
	return t
}

// collectRules emits the counters of the rules on this node.
func (h *Handler) collectRules(emit func(name, help string, n uint64, rule string)) {
	if h.cfg.Rules == nil {
		return
	}
	for rule, c := range h.cfg.Rules.Counters() {
		emit("shoal_rule_matched_total", "Messages that have matched a filter of the rule.",
			c.Matched, rule)
		emit("shoal_rule_passed_total", "Messages for which the actions of the rule have run.",
			c.Passed, rule)
		emit("shoal_rule_failed_total", "Dead letters of the rule.", c.Failed, rule)
	}
}
