package admin

import (
	"context"
	"runtime"
	"strconv"
	"time"

	"github.com/shoalmq/shoal"
)

// figures are the values of comqtt's API, with its names.
type figures struct {
	Version             string `json:"version"`
	Started             int64  `json:"started"`
	Time                int64  `json:"time"`
	Uptime              int64  `json:"uptime"`
	BytesReceived       uint64 `json:"bytes_received"`
	BytesSent           uint64 `json:"bytes_sent"`
	ClientsConnected    int    `json:"clients_connected"`
	ClientsDisconnected int    `json:"clients_disconnected"`
	ClientsMaximum      int    `json:"clients_maximum"`
	ClientsTotal        int    `json:"clients_total"`
	MessagesReceived    uint64 `json:"messages_received"`
	MessagesSent        uint64 `json:"messages_sent"`
	MessagesDropped     uint64 `json:"messages_dropped"`
	Retained            int    `json:"retained"`
	Inflight            int    `json:"inflight"`
	InflightDropped     uint64 `json:"inflight_dropped"`
	Subscriptions       int    `json:"subscriptions"`
	PacketsReceived     uint64 `json:"packets_received"`
	PacketsSent         uint64 `json:"packets_sent"`
	MemoryAlloc         uint64 `json:"memory_alloc"`
	Threads             int    `json:"threads"`
}

func online(m shoal.Metrics) int { return m.Sessions - m.SessionsOffline }

// overall returns the figures of this node.
func (h *Handler) overall(ctx context.Context) figures {
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	f := figuresOf(&shoal.NodeStatus{
		Version: shoal.Version(), StartedAt: h.started, Time: time.Now(),
		Metrics: h.cfg.Broker.Metrics(), HeapBytes: memory.HeapInuse,
		Goroutines: runtime.NumGoroutine(),
	})
	f.Inflight = h.inFlight(ctx)
	return f
}

func figuresOf(n *shoal.NodeStatus) figures {
	m := n.Metrics
	f := figures{
		Version: n.Version, Started: n.StartedAt.Unix(), Time: n.Time.Unix(),
		Uptime:        int64(n.Time.Sub(n.StartedAt).Seconds()),
		BytesReceived: m.BytesReceived, BytesSent: m.BytesSent,
		ClientsConnected: online(m), ClientsDisconnected: m.SessionsOffline,
		ClientsMaximum: m.ConnectionsMaximum, ClientsTotal: m.Sessions,
		MessagesReceived: m.MessagesReceived, MessagesSent: m.PublishesSent,
		Retained: m.RetainedMessages, Subscriptions: m.Subscriptions,
		PacketsReceived: m.PacketsReceived, PacketsSent: m.PacketsSent,
		Inflight: m.QueuedMessages, MemoryAlloc: n.HeapBytes, Threads: n.Goroutines,
	}
	for reason, n := range m.Dropped {
		f.MessagesDropped += n
		if reason == shoal.DropQueueFull || reason == shoal.DropSessionEnded ||
			reason == shoal.DropRefused {
			f.InflightDropped += n
		}
	}
	return f
}

// inFlight returns the value of a $SYS topic, which the broker calculates for each subscription. It
// returns 0 if these topics are turned off.
func (h *Handler) inFlight(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	s, err := h.cfg.Broker.Subscribe(ctx, []string{"$SYS/broker/messages/inflight"},
		shoal.SubscribeOptions{})
	if err != nil {
		return 0
	}
	defer func() { _ = s.Close() }()
	message, err := s.Next(ctx)
	if err != nil {
		return 0
	}
	n, err := strconv.Atoi(string(message.Payload))
	if err != nil {
		return 0
	}
	return n
}
