package admin

import (
	"context"
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// NewCollector returns the metrics of a broker for a registry of the application, which then needs
// no [Handler]. They are the metrics of /metrics whose names start with shoal_.
func NewCollector(b *shoal.Broker) (prometheus.Collector, error) {
	h, err := New(Config{Broker: b, NoPage: true})
	if err != nil {
		return nil, err
	}
	return &collector{h: h}, nil
}

// collector gets the metrics from the broker when Prometheus requests them.
type collector struct {
	h *Handler
	// withComqtt adds the names of comqtt. They have no prefix, and may be those of an application.
	withComqtt bool
}

// Describe implements prometheus.Collector. It describes nothing, so Prometheus checks the metrics
// each time.
func (c *collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *collector) Collect(to chan<- prometheus.Metric) {
	emit := func(kind prometheus.ValueType, name, help string, value float64, labels ...string) {
		var names, values []string
		for i := 0; i < len(labels); i += 2 {
			names = append(names, labels[i])
			values = append(values, labels[i+1])
		}
		to <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, names, nil), kind, value,
			values...)
	}
	f := c.h.overall(context.Background())
	if c.withComqtt {
		c.comqtt(f, func(kind prometheus.ValueType, name, help string, value float64) {
			emit(kind, name, help, value)
		})
	}

	const counter, gauge = prometheus.CounterValue, prometheus.GaugeValue
	m := c.h.cfg.Broker.Metrics()
	emit(counter, "shoal_connections_accepted_total", "Connections that were accepted.",
		float64(m.ConnectionsAccepted))
	emit(gauge, "shoal_connections_open", "Connections that are open.", float64(m.ConnectionsOpen))
	emit(counter, "shoal_clients_accepted_total", "Connections whose CONNECT was accepted.",
		float64(m.ClientsAccepted))
	emit(gauge, "shoal_sessions", "Sessions of this node.", float64(m.Sessions))
	emit(gauge, "shoal_sessions_offline", "Sessions without a connection.",
		float64(m.SessionsOffline))
	emit(counter, "shoal_sessions_expired_total",
		"Sessions that ended because their client did not come back.", float64(m.SessionsExpired))
	emit(gauge, "shoal_subscriptions", "Subscriptions of this node, a shared group counted once.",
		float64(m.Subscriptions))
	emit(gauge, "shoal_retained_messages", "Retained messages.", float64(m.RetainedMessages))
	emit(counter, "shoal_publish_bytes_received_total", "Bytes in PUBLISH packets from clients.",
		float64(m.PublishBytesReceived))
	emit(counter, "shoal_publish_bytes_sent_total", "Bytes in PUBLISH packets to clients.",
		float64(m.PublishBytesSent))
	emit(counter, "shoal_messages_delivered_total", "Messages to sessions of this node.",
		float64(m.MessagesDelivered))
	emit(counter, "shoal_messages_forwarded_total", "Messages to other nodes.",
		float64(m.MessagesForwarded))
	emit(counter, "shoal_messages_from_nodes_total", "Messages from other nodes.",
		float64(m.MessagesFromNodes))
	emit(counter, "shoal_messages_held_back_total",
		"Messages whose publishers were answered late because a queue was full.",
		float64(m.MessagesHeldBack))
	emit(gauge, "shoal_held_back", "Messages whose publishers wait because a queue is full.",
		float64(m.HeldBack))
	emit(gauge, "shoal_publishers_waiting",
		"Publishers whose messages wait until they can be accepted.",
		float64(m.WaitingPublishers))
	emit(gauge, "shoal_exchanges_open",
		"QoS 2 messages and wills in a cluster that may still be published again.",
		float64(m.ExchangesOpen))
	emit(gauge, "shoal_queued_bytes", "Bytes that wait in the queues of this node's sessions.",
		float64(m.QueuedBytes))
	emit(gauge, "shoal_backlog_bytes", "Bytes of queued messages that are only on disk.",
		float64(m.BacklogBytes))
	emit(gauge, "shoal_backlog_limit_bytes",
		"Limit for shoal_backlog_bytes, at which messages are refused; 0 if there is none, "+
			"1 while a disk or the store is nearly full.",
		float64(m.BacklogLimit))
	emit(gauge, "shoal_retained_bytes", "Bytes of retained messages.", float64(m.RetainedBytes))
	emit(gauge, "shoal_table_records", "Records in all tables, such as users.",
		float64(m.TableRecords))
	emit(gauge, "shoal_table_bytes", "Bytes of the records in all tables.", float64(m.TableBytes))
	emit(gauge, "shoal_session_subscriptions",
		"Subscriptions of this node's sessions, each counted.", float64(m.SessionSubscriptions))
	emit(gauge, "shoal_memory_used_bytes", "Memory of the process; 0 without a memory limit.",
		float64(m.MemoryUsed))
	emit(gauge, "shoal_memory_limit_bytes",
		"Memory from nine tenths of which on load is refused; 0 for no limit.",
		float64(m.MemoryLimit))
	for limit, n := range m.Refused {
		emit(counter, "shoal_refused_total",
			"What was refused because a limit was reached, by the limit.", float64(n), "limit",
			limit)
	}
	for reason, n := range m.ConnectionsFailed {
		emit(counter, "shoal_connections_failed_total",
			"Connections that have ended by a fault, by reason.", float64(n), "reason", reason)
	}
	emit(counter, "shoal_drop_events_lost_total", "Events of drops that no observer was told of.",
		float64(m.DropEventsLost))
	dropped := make(map[shoal.DropReason]uint64)
	for reason, info := range metrics.Drops {
		if info.Alerts {
			dropped[shoal.DropReason(reason)] = 0
		}
	}
	maps.Copy(dropped, m.Dropped)
	for reason, n := range dropped {
		emit(counter, "shoal_messages_dropped_total", "Messages that were dropped, by reason.",
			float64(n), "reason", string(reason))
	}
	c.h.collectRules(func(name, help string, n uint64, rule string) {
		emit(counter, name, help, float64(n), "rule", rule)
	})
	c.collectBridges(emit)
	c.collectSubscriptions(emit)
	c.collectStreams(emit)
	emit(gauge, "shoal_queued_messages", "Messages in the queues of this node's sessions.",
		float64(m.QueuedMessages))
	emit(gauge, "shoal_longest_queue_messages", "Messages in the longest of these queues.",
		float64(m.LongestQueue))
	emit(gauge, "shoal_fullest_queue_ratio",
		"The greatest share of its limits, in messages or bytes, that a queue uses.", m.FullestQueue)
	emit(gauge, "shoal_queue_limit_messages", "Messages that one queue may have.",
		float64(c.h.cfg.Broker.Limits().QueuedMessages))
	limits := inventory.Of(c.h.cfg.Broker).LimitStatus()
	for limit, ratio := range limits.Used {
		emit(gauge, "shoal_shared_limit_used_ratio",
			"The greatest share that is in use of a limit for many clients, by the kind of limit.",
			ratio, "limit", limit)
	}
	for limit, n := range limits.Lost {
		emit(counter, "shoal_messages_lost_total",
			"Acknowledged messages that were dropped at a limit for many clients, or by access rules.",
			float64(n), "limit", limit)
	}
	collectLatencies(to, &m.Latency)
	c.collectStatus(emit)
	c.collectInventory(emit)
	ready := 1.0
	if c.h.cfg.Ready(context.Background()) != nil {
		ready = 0
	}
	emit(gauge, "shoal_ready", "1 while a client can connect, or a witness has caught up.", ready)
	emit(gauge, "shoal_info", "1, with the version and the node's name.", 1, "version",
		shoal.Version(), "node", c.h.cfg.Self)
	if c.h.cfg.Nodes != nil {
		emit(gauge, "shoal_cluster_nodes", "Nodes that are up, as this one sees them.",
			float64(len(c.h.cfg.Nodes())))
	}
}

// collectSubscriptions emits the state of the application's durable subscriptions on this node.
func (c *collector) collectSubscriptions(emit emitter) {
	const label = "subscription"
	source := inventory.Of(c.h.cfg.Broker)
	for _, q := range source.NamedQueues() {
		emit(prometheus.GaugeValue, "shoal_subscription_queued",
			"Messages that wait for a subscription of the application.", float64(q.Messages), label, q.Name)
		emit(prometheus.GaugeValue, "shoal_subscription_oldest_age_seconds",
			"How long the oldest of these messages has waited.", q.OldestAge.Seconds(), label, q.Name)
	}
	for _, h := range source.Handlers() {
		emit(prometheus.GaugeValue, "shoal_subscription_handler_running_seconds",
			"How long the handler on this node has had its present message; 0 if it has none.",
			h.Running.Seconds(), label, h.Name)
		emit(prometheus.CounterValue, "shoal_subscription_handler_failures_total",
			"Errors and panics of the handler on this node.", float64(h.Failures), label, h.Name)
		collectLetters(emit, h.Letters)
	}
}

// collectLetters emits the dead letters of a bridge, or of a subscription.
func collectLetters(emit emitter, l metrics.Letters) {
	emit(prometheus.GaugeValue, "shoal_bridge_dead_letters",
		"Dead letters that the bridge keeps, if they are here.", float64(l.Kept), "bridge", l.Name)
	emit(prometheus.GaugeValue, "shoal_bridge_dead_letter_bytes",
		"Their size, as it counts against their limit.", float64(l.Bytes), "bridge", l.Name)
	emit(prometheus.CounterValue, "shoal_bridge_set_aside_total",
		"Messages that have become dead letters.", float64(l.SetAside), "bridge", l.Name)
}

// collectBridges emits the state of the bridges on this node.
func (c *collector) collectBridges(emit emitter) {
	bridges := c.h.cfg.Broker.Bridges()
	for _, left := range inventory.Of(c.h.cfg.Broker).LeftLetters() {
		// A bridge that was removed a moment ago is in both lists.
		hasName := func(b shoal.BridgeStatus) bool { return b.Name == left.Name }
		if !slices.ContainsFunc(bridges, hasName) {
			collectLetters(emit, metrics.Letters{
				Name: left.Name, Kept: left.DeadLetters, Bytes: left.DeadLetterBytes,
			})
		}
	}
	for _, br := range bridges {
		gauge := func(name, help string, value float64) {
			emit(prometheus.GaugeValue, name, help, value, "bridge", br.Name)
		}
		counter := func(name, help string, value uint64) {
			emit(prometheus.CounterValue, name, help, float64(value), "bridge", br.Name)
		}
		emit(prometheus.GaugeValue, "shoal_bridge_state",
			"1, with the bridge and what it does at this node.", 1,
			"bridge", br.Name, "state", string(br.State))
		gauge("shoal_bridge_problem",
			"1 while the bridge does not deliver, or makes many dead letters.", oneIf(br.Problem != ""))
		gauge("shoal_bridge_queued",
			"Messages of the bridge that wait or are not acknowledged, if its session is here.",
			float64(br.Queued))
		gauge("shoal_bridge_oldest_age_seconds",
			"Time since the oldest of these has arrived; 0 if there is none.", br.OldestAge.Seconds())
		gauge("shoal_bridge_lag",
			"Records in Kafka that the bridge has yet to publish, on all nodes together.", float64(br.Lag))
		collectLetters(emit, metrics.Letters{
			Name: br.Name, SetAside: br.SetAside, Kept: br.DeadLetters, Bytes: br.DeadLetterBytes,
		})
		counter("shoal_bridge_delivered_total", "Messages that the bridge has delivered.", br.Delivered)
		counter("shoal_bridge_duplicates_total",
			"Delivered messages that the bridge has skipped, because the other system had them already.",
			br.Duplicates)
		counter("shoal_bridge_published_total", "Messages of the bridge that were accepted.",
			br.Published)
		counter("shoal_bridge_failed_total", "Messages of the bridge that were not accepted.",
			br.Failed)
		counter("shoal_bridge_restarts_total", "How often the bridge started again after an error.",
			br.Restarts)
		for _, q := range br.Queues {
			collectBridgeQueue(emit, br.Name, q)
		}
	}
}

// collectBridgeQueue emits the state of one queue of a bridge. The main queue has no name, which
// Prometheus takes for a missing label.
func collectBridgeQueue(emit emitter, bridge string, q shoal.BridgeQueue) {
	const counter, gauge = prometheus.CounterValue, prometheus.GaugeValue
	labels := []string{"bridge", bridge, "queue", q.Name}
	emit(gauge, "shoal_bridge_queue_messages",
		"Messages in one queue of a bridge, if it is here.", float64(q.Queued), labels...)
	emit(gauge, "shoal_bridge_queue_bytes",
		"Their size, as it counts against the queue's limit.", float64(q.QueuedBytes), labels...)
	emit(gauge, "shoal_bridge_queue_oldest_age_seconds",
		"Time since the oldest of these has arrived; 0 if there is none.", q.OldestAge.Seconds(),
		labels...)
	emit(counter, "shoal_bridge_queue_dropped_total",
		"Messages that had no space in the queue, or became too old.", float64(q.Dropped), labels...)
	emit(counter, "shoal_bridge_queue_replaced_total",
		"Messages that a later one of their topic has replaced.", float64(q.Replaced), labels...)
}

// comqtt emits the metrics that comqtt also has, with its names.
func (c *collector) comqtt(f figures, emit func(kind prometheus.ValueType, name, help string,
	value float64),
) {
	const counter, gauge = prometheus.CounterValue, prometheus.GaugeValue
	emit(counter, "bytes_received", "Bytes from clients.", float64(f.BytesReceived))
	emit(counter, "bytes_sent", "Bytes to clients.", float64(f.BytesSent))
	emit(counter, "messages_received", "PUBLISH packets from clients.", float64(f.MessagesReceived))
	emit(counter, "messages_sent", "PUBLISH packets to clients.", float64(f.MessagesSent))
	emit(counter, "messages_dropped", "Messages that were dropped.", float64(f.MessagesDropped))
	emit(counter, "packets_received", "Packets from clients.", float64(f.PacketsReceived))
	emit(counter, "packets_sent", "Packets to clients.", float64(f.PacketsSent))
	emit(gauge, "clients_connected", "Sessions with a connection.", float64(f.ClientsConnected))
	emit(gauge, "clients_disconnected", "Sessions without a connection.",
		float64(f.ClientsDisconnected))
	emit(gauge, "clients_maximum", "The most connections that were open at the same time.",
		float64(f.ClientsMaximum))
	emit(gauge, "clients_total", "Sessions.", float64(f.ClientsTotal))
	emit(gauge, "retained", "Retained messages.", float64(f.Retained))
	emit(gauge, "inflight", "Messages of QoS 1 and 2 that clients have not acknowledged.",
		float64(f.Inflight))
	emit(gauge, "inflight_dropped", "Messages dropped from queues of sessions.",
		float64(f.InflightDropped))
	emit(gauge, "subscriptions", "Subscriptions.", float64(f.Subscriptions))
	emit(gauge, "memory_alloc", "Bytes of heap in use.", float64(f.MemoryAlloc))
	emit(gauge, "threads", "Goroutines.", float64(f.Threads))
}
