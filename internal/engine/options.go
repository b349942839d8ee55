package engine

import (
	"context"
	"log/slog"
	"math"
	"net"
	"time"
)

// Config is the configuration of a Broker. Package shoal makes it from its options, which it has
// checked, and documents the settings. The zero value of a field means the default.
type Config struct {
	Endpoints []Endpoint
	Listeners []net.Listener // those that the program has made
	Storage   Storage        // nil if there is none
	Logger    *slog.Logger

	Access              Access
	Hooks               Hooks
	Bridges             Bridges // may be nil
	ResponseInformation func(ClientInfo) string
	TenantOf            func(principal string) string

	// Clock returns the common time of a cluster, and MaxCommand the size of the largest entry of
	// its replicated log. Both may be nil.
	Clock      func() time.Time
	MaxCommand func() int

	Capabilities    Capabilities
	Compatibility   Compatibility
	Durabilities    Durabilities
	Strategies      map[string]SharedStrategy // by ShareName, "" for all others
	PerSubscription bool                      // deliver a copy for each matching subscription
	AnyPrincipal    bool                      // a client may resume a session of another principal
	SysInterval     time.Duration

	Limits               Limits
	ConnectionLimits     ConnectionLimits
	RateLimits           RateLimits
	Flapping             *Flapping
	Totals, TenantTotals TotalLimits
	MemoryLimit          int64
}

// Bridges are the bridges of a broker. They start before it accepts clients, and are the first to
// stop.
type Bridges interface {
	// Start starts the bridges. They stop at the latest when life ends.
	Start(life context.Context)
	// Stop stops the bridges, and waits for them until ctx ends. It may be called repeatedly, and
	// without Start.
	Stop(ctx context.Context)
}

// QueuePolicy is the internal form of shoal.QueuePolicy, which has the documentation.
type QueuePolicy uint8

// The values of QueuePolicy, which are those of package shoal.
const (
	QueueWait QueuePolicy = iota
	QueueDropNewest
	QueueDropOldest
)

// Limits is the internal form of shoal.Limits, which has the documentation.
type Limits struct {
	ReceiveMaximum       uint16
	MaximumPacketSize    uint32
	TopicAliasMaximum    uint16
	OutboundTopicAliases uint16
	InFlight             uint16
	InFlightBytes        int
	SessionExpiryMaximum uint32
	QueuedMessages       int
	QueuedBytes          int
	WhenFull             QueuePolicy
	OutboxBytes          int
	QoS0Bytes            int
	ConnectTimeout       time.Duration
	WriteTimeout         time.Duration
	KeepAliveMaximum     uint16
	Subscriptions        int
	TopicLevels          int
	TopicLength          int
	UserProperties       int
}

// besidesMessage is the room that a command of the replicated log needs in addition to its
// largest message, for smaller messages and headers.
const besidesMessage = 2 << 20

// SetDefaults replaces the fields that are zero by their defaults.
func (l *Limits) SetDefaults() {
	set(&l.ReceiveMaximum, 1024)
	set(&l.MaximumPacketSize, 64<<20)
	set(&l.TopicAliasMaximum, 1024)
	set(&l.OutboundTopicAliases, 64)
	set(&l.InFlight, 16384)
	set(&l.SessionExpiryMaximum, neverExpires)
	set(&l.QueuedMessages, 100_000)
	set(&l.QueuedBytes, max(64<<20, int(l.MaximumPacketSize)))
	set(&l.OutboxBytes, 256<<10)
	set(&l.QoS0Bytes, 4<<20)
	set(&l.ConnectTimeout, 10*time.Second)
	set(&l.WriteTimeout, 30*time.Second)
	set(&l.Subscriptions, 100_000)
	set(&l.TopicLevels, math.MaxUint16+1)
	set(&l.TopicLength, math.MaxUint16)
	set(&l.UserProperties, 1000)
}

// neverExpires is the Session Expiry Interval that means never.
const neverExpires = 0xFFFFFFFF

func set[T comparable](p *T, def T) {
	var zero T
	if *p == zero {
		*p = def
	}
}
