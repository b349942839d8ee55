package mqtt

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"regexp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// route is a Rule, or a part of one, as the side sees it from which its messages come.
type route struct {
	rule *Rule
	// filter matches the topics on this side, and otherFilter those on the other side.
	filter, otherFilter string
	prefix, otherPrefix string
	// isInTenants says that the prefixes follow that of any tenant; see Rule.AllTenants.
	isInTenants bool
	// tenant is the tenant that otherFilter names, or "", or delivery.AnyTenant.
	tenant   string
	priority Priority // only outwards
}

// router has the routes of one direction. The first one that matches applies.
type router struct {
	routes []route
	index  filterlist.Index
}

func newRouter(routes []route) router {
	index := filterlist.New(len(routes), func(i int) string { return routes[i].filter })
	return router{routes, index}
}

// find returns the topic of a message on the other side, and its route, which is nil if none
// matches.
func (r *router) find(topic string) (there string, _ *route) {
	for i := range r.index.For(topic) {
		w := &r.routes[i]
		own := topic
		if w.isInTenants {
			_, own = shoal.SplitTenant(topic)
		}
		rest, hasPrefix := strings.CutPrefix(own, w.prefix)
		if hasPrefix && topics.Match(w.filter, topic) {
			return topic[:len(topic)-len(own)] + w.otherPrefix + rest, w
		}
	}
	return "", nil
}

// routesOf returns the routes of a rule for the side with prefix.
func routesOf(rule *Rule, prefix, otherPrefix string) []route {
	w := route{
		rule: rule, filter: prefix + rule.Filter, otherFilter: otherPrefix + rule.Filter,
		prefix: prefix, otherPrefix: otherPrefix,
	}
	w.tenant, _ = shoal.SplitTenant(w.otherFilter)
	all := shoal.TenantPrefix(delivery.AnyTenant)
	if w.otherFilter == strings.TrimSuffix(all, "+/")+"#" {
		w.tenant = delivery.AnyTenant
	}
	if !rule.AllTenants {
		return []route{w}
	}
	inTenants := w
	inTenants.filter, inTenants.otherFilter = all+w.filter, all+w.otherFilter
	inTenants.isInTenants = true
	inTenants.tenant = delivery.AnyTenant
	return []route{w, inTenants}
}

func inwardRoutes(cfg *Config) (routes []route) {
	for i := range cfg.In {
		rule := &cfg.In[i]
		routes = append(routes, routesOf(rule, rule.RemotePrefix, rule.LocalPrefix)...)
	}
	return routes
}

// outwardRoutes also decides the priorities that the rules leave open; see Rule.Priority.
func outwardRoutes(cfg *Config) (routes []route) {
	for i := range cfg.Out {
		rule := &cfg.Out[i]
		for _, w := range routesOf(rule, rule.LocalPrefix, rule.RemotePrefix) {
			w.priority = cmp.Or(rule.Priority, Normal)
			tenant, _ := shoal.SplitTenant(w.filter)
			responses := shoal.TenantPrefix(tenant) + session.ResponsePrefix + "+"
			switch {
			case rule.Priority != "":
			case slices.ContainsFunc(strings.Split(w.filter, "/"), namesResponses):
				w.priority = Urgent
			case len(cfg.In) > 0 && !rule.discards() && topics.Covers(w.filter, responses):
				part := w
				part.filter, part.priority = responses, Urgent
				routes = append(routes, part)
			}
			routes = append(routes, w)
		}
	}
	return routes
}

func namesResponses(level string) bool {
	return slices.Contains([]string{"response", "responses", "reply", "replies"}, level)
}

var notInAName = regexp.MustCompile(`[^A-Za-z0-9]+`)

// queue returns the name of the queue in which the messages of an outward route wait. The names are
// stored, and a queue whose name changes is drained and deleted.
func (w *route) queue() string {
	switch rule := w.rule; {
	case rule.isRing(): // it has its own limits, and so its own queue
		words := strings.Trim(notInAName.ReplaceAllString(rule.local(), "-"), "-")
		return fmt.Sprintf("%s-ring-%.24s-%08x", w.priority, cmp.Or(words, "all"),
			crc32.ChecksumIEEE([]byte(rule.local())))
	case rule.LatestOnly:
		return string(w.priority) + "-latest"
	case w.priority == Normal:
		return mainQueue
	}
	return string(w.priority)
}

// mainQueue is the queue that each bridge has. Releases up to 0.10 had no other.
const mainQueue = ""

// queuePlan is a queue of the bridge in this broker.
type queuePlan struct {
	shoal.BridgeSubscription
	priority Priority
}

// queues returns the queues for the outward routes, by falling priority. Each message enters only
// the queue of its first route. The former queues get no more messages.
func (r *router) queues(cfg *Config, former []string) []queuePlan {
	plain := shoal.BridgeSubscription{
		QoS: 2, Buffer: cfg.Buffer, BufferBytes: cfg.BufferBytes, RetainAsPublished: true,
	}
	plans := []queuePlan{{plain, Normal}}
	plans[0].Inbox = true
	places := map[string]int{mainQueue: 0}
	names := make([]string, len(r.routes))
	seen := make(map[string]bool)
	for i := range r.routes {
		w := &r.routes[i]
		names[i] = w.queue()
		if seen[w.filter] {
			continue
		}
		seen[w.filter] = true
		if _, exists := places[names[i]]; !exists {
			places[names[i]] = len(plans)
			p := queuePlan{plain, w.priority}
			p.Queue, p.LatestOnly = names[i], w.rule.LatestOnly
			p.RingBytes, p.RingAge = w.rule.RingBytes, w.rule.RingAge
			plans = append(plans, p)
		}
		p := &plans[places[names[i]]]
		p.Filters = append(p.Filters, w.filter)
		for k := range r.index.For(w.filter) {
			earlier := r.routes[k].filter
			if k < i && names[k] != names[i] && topics.Overlap(earlier, w.filter) {
				p.except(w.filter, earlier)
			}
		}
	}
	for _, name := range former {
		plans = append(plans, queuePlan{plain, Normal})
		plans[len(plans)-1].Queue = name
	}
	slices.SortStableFunc(plans, func(a, b queuePlan) int {
		return cmp.Compare(costs[a.priority], costs[b.priority])
	})
	return plans
}

func (p *queuePlan) except(filter, other string) {
	if p.Except == nil {
		p.Except = make(map[string][]string)
	}
	p.Except[filter] = append(p.Except[filter], other)
}
