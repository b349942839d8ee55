package devicetopics

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Config has the rules, at most 1,000 of each kind.
type Config struct {
	Rewrites      []Rewrite // of a client's rules, the first that matches a topic applies
	Subscriptions []Subscription
	Logger        *slog.Logger // may be nil
}

// Clients chooses the clients of a rule. A client must be in each list that is not empty.
type Clients struct {
	Listeners []string // as in shoal.ClientInfo
	Users     []string
	Groups    []string
}

// Rewrite translates topics in both directions; [topics.NewRewrite] describes the two templates.
type Rewrite struct {
	Client string // as the device spells its topics
	Broker string // as everybody else does
	For    Clients
}

// Subscription is one that the broker makes at each CONNECT of a client.
type Subscription struct {
	Filter string
	QoS    packets.QoS
	For    Clients
}

const maxRules = 1000

// Hook is a [shoal.ConnectInterceptor].
type Hook struct{ rules atomic.Pointer[rules] }

type rules struct {
	Config
	// shared has the rewrites that are the same for all clients, and nil for the others.
	shared []*topics.Rewrite
	// rewritesFor and subscriptionsFor have the clients of each rule.
	rewritesFor, subscriptionsFor []chosen
}

// chosen has the lists of Clients as sets, since a rule may name a whole fleet.
type chosen struct{ listeners, users, groups map[string]bool }

// New returns a Hook, or all mistakes in c.
func New(c Config) (*Hook, error) {
	h := new(Hook)
	if err := h.Set(c); err != nil {
		return nil, err
	}
	return h, nil
}

// Set replaces the rules for the clients that connect from now on, unless c has a mistake.
func (h *Hook) Set(c Config) error {
	if max(len(c.Rewrites), len(c.Subscriptions)) > maxRules {
		return fmt.Errorf("devicetopics: there are %d rewrites and %d subscriptions; there may be %d "+
			"rules of each kind, so use wildcards, %%c or %%u",
			len(c.Rewrites), len(c.Subscriptions), maxRules)
	}
	c.Rewrites, c.Subscriptions = slices.Clone(c.Rewrites), slices.Clone(c.Subscriptions)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	next := &rules{Config: c, shared: make([]*topics.Rewrite, len(c.Rewrites))}
	sample := &shoal.ClientInfo{ClientID: "%c", Principal: &shoal.Principal{Name: "%u"}}
	var mistakes []error
	for i, rule := range c.Rewrites {
		next.rewritesFor = append(next.rewritesFor, rule.For.chosen())
		r, err := rule.of(sample)
		if err != nil {
			mistakes = append(mistakes, fmt.Errorf("devicetopics: rewrites[%d]: %w", i, err))
		} else if !strings.Contains(rule.Client+rule.Broker, "%") {
			next.shared[i] = r
		}
	}
	for i, rule := range c.Subscriptions {
		next.subscriptionsFor = append(next.subscriptionsFor, rule.For.chosen())
		if _, err := rule.of(sample); err != nil {
			mistakes = append(mistakes, fmt.Errorf("devicetopics: subscriptions[%d]: %w", i, err))
		}
	}
	if len(mistakes) == 0 {
		h.rules.Store(next)
	}
	return errors.Join(mistakes...)
}

// InterceptConnect implements [shoal.ConnectInterceptor].
func (h *Hook) InterceptConnect(_ context.Context, e *shoal.ConnectEvent) error {
	all := h.rules.Load()
	var skipped error
	for i, rule := range all.Rewrites {
		if !all.rewritesFor[i].has(&e.Client) {
			continue
		}
		r := all.shared[i]
		var err error
		if r == nil {
			r, err = rule.of(&e.Client)
		}
		skipped = cmp.Or(skipped, err)
		if err == nil {
			e.Rewrites = append(e.Rewrites, r)
		}
	}
	for i, rule := range all.Subscriptions {
		if !all.subscriptionsFor[i].has(&e.Client) {
			continue
		}
		sub, err := rule.of(&e.Client)
		skipped = cmp.Or(skipped, err)
		if err == nil {
			e.Subscriptions = append(e.Subscriptions, sub)
		}
	}
	if skipped != nil {
		all.Logger.Warn("a rewrite or a subscription is skipped for a client",
			"client_id", e.Client.ClientID, "error", skipped)
	}
	return nil
}

func (c *Clients) chosen() chosen {
	setOf := func(names []string) map[string]bool {
		set := make(map[string]bool, len(names))
		for _, name := range names {
			set[name] = true
		}
		return set
	}
	return chosen{setOf(c.Listeners), setOf(c.Users), setOf(c.Groups)}
}

func (c *chosen) has(client *shoal.ClientInfo) bool {
	allows := func(set map[string]bool, names ...string) bool {
		return len(set) == 0 || slices.ContainsFunc(names, func(n string) bool { return set[n] })
	}
	return allows(c.listeners, client.Listener) && allows(c.users, client.Principal.Name) &&
		allows(c.groups, client.Principal.Groups...)
}

func (r *Rewrite) of(client *shoal.ClientInfo) (*topics.Rewrite, error) {
	ours, err1 := expand(r.Client, client)
	theirs, err2 := expand(r.Broker, client)
	if err := cmp.Or(err1, err2); err != nil {
		return nil, err
	}
	return topics.NewRewrite(ours, theirs)
}

func (s *Subscription) of(client *shoal.ClientInfo) (packets.Subscription, error) {
	filter, err := expand(s.Filter, client)
	if err == nil && s.QoS > 2 {
		err = fmt.Errorf("the QoS is %d; use 0, 1 or 2", s.QoS)
	}
	if invalid := topics.ValidateFilter(filter); err == nil && invalid != nil {
		err = fmt.Errorf("%w, in %q", invalid, s.Filter)
	}
	// A session that is resumed has had its retained messages.
	return packets.Subscription{TopicFilter: filter, QoS: s.QoS, RetainHandling: 1}, err
}

// expand inserts the names of a client into a template.
func expand(template string, client *shoal.ClientInfo) (string, error) {
	var out strings.Builder
	for rest := template; ; rest = rest[1:] {
		var before, name string
		var found bool
		before, rest, found = strings.Cut(rest, "%")
		out.WriteString(before)
		if !found {
			return out.String(), nil
		}
		switch rest[:min(1, len(rest))] {
		case "%":
			name = "%"
		case "c":
			name = client.OwnID()
		case "u":
			name = client.Principal.Name
		default:
			return "", fmt.Errorf("%q has a percent sign that is not one of %%c, %%u and %%%%", template)
		}
		if name == "" || name[0] == '$' || strings.ContainsAny(name, "/+#") {
			return "", fmt.Errorf("the name %.80q cannot be a level of %q", name, template)
		}
		out.WriteString(name)
	}
}
