package sparkplug

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/topics"
)

const (
	namespace = "spBv1.0/"
	// rootLevel is the first level of certificates, and innerLevel replaces it behind a prefix.
	rootLevel  = "$sparkplug"
	innerLevel = "_sparkplug"

	nodeBirths   = namespace + "+/NBIRTH/+"
	deviceBirths = namespace + "+/DBIRTH/+/+"
	nodeDeaths   = namespace + "+/NDEATH/+"

	// bridgePrefix starts the Publisher of a bridge's messages.
	bridgePrefix = "$shoal/bridge/"
	// retainTimeout limits how long a certificate keeps the publisher of its birth waiting.
	retainTimeout = 10 * time.Second
	// Births of bridges have QoS 0, so they cannot be slowed down. The buffer takes those of a
	// whole plant that reconnects.
	bufferedBirths, bufferedBytes = 100_000, 64 << 20
)

// Config is the configuration of a [Hook]. The zero value does what the specification requires.
type Config struct {
	// Prefixes are mount points, or prefixes that bridges add, below which births are retained too,
	// such as "acme" or "sites/+". A level may be the wildcard "+".
	Prefixes []string
	// AllTenants retains the births of each tenant too, within that tenant.
	AllTenants bool
	// StampDeaths sets the timestamp of an NDEATH to the time at which the broker publishes it as a
	// will. The edge node can only state when it has connected. Other deaths stay as they are.
	StampDeaths bool
}

// Hook retains the births of one broker. Create it with [New], and pass it to [shoal.WithHook].
type Hook struct {
	prefixes    []string // each ends with a slash, except for the first, which is empty
	stampDeaths bool

	bind   sync.Once
	bound  chan struct{} // closed when broker is set
	broker *shoal.Broker
}

// New returns a hook, or an error if a prefix is invalid.
func New(c Config) (*Hook, error) {
	h := &Hook{prefixes: []string{""}, stampDeaths: c.StampDeaths, bound: make(chan struct{})}
	for _, p := range c.Prefixes {
		prefix := strings.TrimSuffix(p, "/") + "/"
		if prefix == "/" || prefix[0] == '$' || topics.ValidateFilter(prefix+nodeBirths) != nil {
			return nil, fmt.Errorf("sparkplug: the prefix %q is invalid; give the first levels of a "+
				`topic, such as "acme" or "sites/+", without "#" and without "$" at the start`, p)
		}
		h.prefixes = append(h.prefixes, prefix)
	}
	if c.AllTenants {
		for _, prefix := range slices.Clone(h.prefixes) {
			h.prefixes = append(h.prefixes, shoal.TenantPrefix("+")+prefix)
		}
	}
	slices.Sort(h.prefixes)
	h.prefixes = slices.Compact(h.prefixes)
	return h, nil
}

// split returns the prefix of a topic whose rest matches one of the filters.
func (h *Hook) split(topic string, filters ...string) (prefix string, ok bool) {
	for _, pattern := range h.prefixes {
		rest := topic
		for range strings.Count(pattern, "/") {
			_, rest, _ = strings.Cut(rest, "/")
		}
		matches := func(filter string) bool {
			return topics.Match(filter, rest) && topics.Match(pattern+filter, topic)
		}
		if slices.ContainsFunc(filters, matches) {
			return strings.TrimSuffix(topic, rest), true
		}
	}
	return "", false
}

// certificateOf returns the topic of the certificate, or "" if the topic is that of no birth.
func (h *Hook) certificateOf(topic string) string {
	if !strings.Contains(topic, "BIRTH/") {
		return ""
	}
	prefix, isBirth := h.split(topic, nodeBirths, deviceBirths)
	if !isBirth || strings.HasSuffix(prefix, "/"+innerLevel+"/certificates/") {
		return ""
	}
	return prefix + levelsAfter(prefix) + topic[len(prefix):]
}

// levelsAfter returns the levels that the topic of a certificate has after a prefix.
func levelsAfter(prefix string) string {
	if prefix == "" {
		return rootLevel + "/certificates/"
	}
	return innerLevel + "/certificates/"
}

// ReservedTopics implements [shoal.TopicReserver].
func (*Hook) ReservedTopics() []string { return []string{rootLevel} }

// Published implements [shoal.PublishObserver]. It runs on the publisher's node, so that the
// failure of no other node can lose a birth, which has QoS 0.
func (h *Hook) Published(e shoal.PublishedEvent) { h.retain(&e.Message) }

// retain publishes the certificate of a message that is a birth.
func (h *Hook) retain(birth *shoal.Message) {
	topic := h.certificateOf(birth.TopicName)
	if topic == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), retainTimeout)
	defer cancel()
	select {
	case <-h.bound:
	case <-ctx.Done():
		return
	}
	err := h.broker.Publish(ctx, shoal.Message{
		TopicName: topic, Payload: birth.Payload, QoS: birth.QoS, Retain: true,
		Properties: birth.Properties,
	})
	if err != nil { // the broker has counted and logged the refusal
		_, _ = h.broker.DeleteRetained(ctx, topic) // it fails only if this node does not serve
	}
}

// Services implements [shoal.ServiceHook].
func (h *Hook) Services() []shoal.Service {
	return []shoal.Service{{Name: "shoal.sparkplug", HoldClients: true, Run: h.followBridges}}
}

var errOtherBroker = errors.New("sparkplug: another broker has this Hook; call New for each one")

// followBridges retains the births that bridges of this node publish, because no observer is called
// for those.
func (h *Hook) followBridges(ctx context.Context, b *shoal.Broker, report func(error)) error {
	h.bind.Do(func() {
		h.broker = b
		close(h.bound)
	})
	if h.broker != b {
		return errOtherBroker
	}
	var filters []string
	for _, prefix := range h.prefixes {
		filters = append(filters, prefix+nodeBirths, prefix+deviceBirths)
	}
	births, err := b.Subscribe(ctx, filters, shoal.SubscribeOptions{
		QoS: 1, RetainHandling: 2, Buffer: bufferedBirths, BufferBytes: bufferedBytes,
	})
	if err != nil {
		return err
	}
	defer func() { _ = births.Close() }() // an error means that it has ended already
	report(nil)
	for {
		m, err := births.Next(ctx)
		switch {
		case errors.Is(err, shoal.ErrQueueFull): // the broker has counted and logged the drop
		case err != nil:
			return err
		case isOfLocalBridge(b, m.Publisher):
			h.retain(&m)
		}
	}
}

func isOfLocalBridge(b *shoal.Broker, publisher string) bool {
	name, isBridge := strings.CutPrefix(publisher, bridgePrefix)
	name, _, _ = strings.Cut(name, "@") // a bridge that runs on all nodes has a session on each
	return isBridge && !slices.ContainsFunc(b.Bridges(), func(s shoal.BridgeStatus) bool {
		return s.Name == name && s.State == shoal.BridgeStandby
	})
}

// OptionalHooks implements [shoal.OptionalHooks].
func (h *Hook) OptionalHooks() (hooks []any) {
	for _, prefix := range h.prefixes { // a certificate needs the permission for its birth
		hooks = append(hooks, access.Copies{
			Prefix: prefix, Levels: levelsAfter(prefix),
			Filters: []string{nodeBirths, deviceBirths},
		})
	}
	if len(h.prefixes) > 1 {
		hooks = append(hooks, prefixed{h})
	}
	if h.stampDeaths {
		hooks = append(hooks, deaths{h})
	}
	return hooks
}
