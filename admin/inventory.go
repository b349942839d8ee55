package admin

import (
	"context"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

func (h *Handler) inventoryRoutes() {
	handle(h, reads("/listeners", "List the listeners of all nodes, with their certificates"),
		h.listeners)
	handle(h, reads("/bridges", "List the bridges of all nodes, sorted by name"), h.bridges)
	handle(h, route{
		pattern: "GET " + api.Prefix + "/settings", role: RoleRead,
		summary: "List the settings that are in force on a node, without secrets",
	}, h.settings)
	history := reads("/history", "Get the counters of all nodes over the last hour")
	history.statistics = true
	handle(h, history, h.history)
}

// inventories returns those of all nodes, and an empty page that names the nodes without one.
func inventories[T any](ctx context.Context, h *Handler) ([]inventory.Node, api.Page[T], error) {
	nodes, silent, err := inventory.Of(h.cfg.Broker).Inventories(ctx)
	return nodes, api.Page[T]{
		Items:      []T{},
		Unanswered: unansweredOf(silent),
	}, err
}

func (h *Handler) listeners(ctx context.Context, _ *call, _ nothing,
) (api.Page[api.Listener], error) {
	nodes, page, err := inventories[api.Listener](ctx, h)
	for _, n := range nodes {
		for _, l := range n.Listeners {
			page.Items = append(page.Items, api.Listener{
				Node: n.Name, URL: l.URL, Address: l.Address, TLS: l.TLS, Accepting: l.Accepting,
				Certificates: each(l.Certificates, func(c inventory.Certificate) api.Certificate {
					return api.Certificate(c)
				}),
			})
		}
	}
	return page, err
}

func (h *Handler) bridges(ctx context.Context, _ *call, _ nothing) (api.Page[api.Bridge], error) {
	nodes, page, err := inventories[api.Bridge](ctx, h)
	for _, n := range nodes {
		for i := range n.Bridges {
			b := &n.Bridges[i]
			page.Items = append(page.Items, api.Bridge{
				Name: b.Name, Node: n.Name, State: b.State, Since: b.Since, Queued: b.Queued,
				QueuedBytes: b.QueuedBytes, Delivered: b.Delivered, Published: b.Published,
				Failed: b.Failed, Restarts: b.Restarts, LastError: b.LastError,
				LastErrorAt: b.LastErrorAt, Problem: b.Problem,
				ProblemSince: b.ProblemSince, OldestAge: b.OldestAge.Seconds(),
				SetAside: b.SetAside, Duplicates: b.Duplicates,
				DeadLetters: b.DeadLetters, DeadLetterBytes: b.DeadLetterBytes,
				Queues: each(b.Queues, bridgeQueueOf),
			})
		}
	}
	slices.SortStableFunc(page.Items, func(a, b api.Bridge) int {
		return strings.Compare(a.Name, b.Name)
	})
	return page, err
}

func bridgeQueueOf(q inventory.BridgeQueue) api.BridgeQueue {
	return api.BridgeQueue{
		Name: q.Name, Queued: q.Queued, QueuedBytes: q.QueuedBytes,
		OldestAge: q.OldestAge.Seconds(), Dropped: q.Dropped, Replaced: q.Replaced,
	}
}

func (h *Handler) settings(ctx context.Context, _ *call, in api.SettingsQuery,
) (api.Page[api.Setting], error) {
	list, err := inventory.Of(h.cfg.Broker).Settings(ctx, in.Node)
	return api.Page[api.Setting]{
		Items: each(list, func(s inventory.Setting) api.Setting { return api.Setting(s) }),
	}, err
}

func (h *Handler) history(ctx context.Context, _ *call, _ nothing) (api.History, error) {
	samples, err := inventory.Of(h.cfg.Broker).Timeline(ctx)
	return api.History{Samples: each(samples, func(s inventory.Sample) api.Sample {
		return api.Sample{Time: s.Time, Nodes: each(s.Nodes, countersOf)}
	})}, err
}

func countersOf(c inventory.Counters) api.Counters {
	return api.Counters{
		Name: c.Name, StartedAt: c.StartedAt, Time: c.Time, Connected: c.Connected,
		QueuedMessages: c.QueuedMessages, MessagesReceived: c.MessagesReceived,
		MessagesSent: c.MessagesSent, BytesReceived: c.BytesReceived, BytesSent: c.BytesSent,
		Dropped: c.Dropped, Acknowledge: c.Acknowledge, Deliver: c.Deliver,
		CPUSeconds: c.CPUTime.Seconds(),
	}
}

// collectInventory emits the counts of the chosen topic filters, and the ends of certificates.
func (c *collector) collectInventory(emit emitter) {
	own := inventory.Of(c.h.cfg.Broker).Inventory()
	for _, t := range own.Topics {
		emit(prometheus.CounterValue, "shoal_topic_messages_total",
			"Messages that were published on this node, by chosen topic filter.",
			float64(t.Messages), "filter", t.Filter)
		emit(prometheus.CounterValue, "shoal_topic_bytes_total", "Bytes in their payloads.",
			float64(t.Bytes), "filter", t.Filter)
	}
	ends := make(map[string]int64) // TCP and QUIC may have the same address
	for _, l := range own.Listeners {
		for _, cert := range l.Certificates {
			if end, ok := ends[l.Address]; !ok || cert.ExpiresAt.Unix() < end {
				ends[l.Address] = cert.ExpiresAt.Unix()
			}
		}
	}
	for address, end := range ends {
		emit(prometheus.GaugeValue, "shoal_certificate_expiry_timestamp_seconds",
			"When the first certificate of a listener expires.", float64(end), "address", address)
	}
}
