package engine

import (
	"context"
	"crypto/rand"
	"encoding/base32"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/lifecycle"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// Config is the configuration of a Broker. Package shoal makes it from its options, which it has
// checked, and documents the settings. The zero value of a field means the default.
type Config struct {
	Endpoints []lifecycle.Endpoint
	Listeners []net.Listener // those that the program has made
	Storage   kv.Storage     // nil if there is none
	Paged     bool           // backlogs are kept only in Storage; see queue_paging.go
	Sleep     Sleep
	// PageLen is the argument of shoal.WithBacklogWindow.
	PageLen      int
	BacklogLimit int64 // see shoal.WithBacklogLimit
	// Migrate converts the sessions that an earlier release has left in the Storage of a single
	// broker, before they are read. It may be nil.
	Migrate       func(context.Context, kv.Storage) error
	Logger        *slog.Logger
	ConnectionLog bool // see shoal.WithConnectionLog

	Access              access.Funcs
	Hooks               Hooks
	Bridges             Bridges // may be nil
	ResponseInformation func(ClientInfo) string
	// AwaitSubscriptions holds a message of the application or of a bridge until the application's
	// consumers have subscribed. It may be nil.
	AwaitSubscriptions func(ctx context.Context, publisher, topic string) error
	Public             any // the *shoal.Broker; see ContextKey
	// Unwrap returns the topic and the publisher of the message in a dead letter or in the envelope
	// of a bridge. Both are "" for any other message. It may be nil.
	Unwrap func(topic string, payload []byte) (innerTopic, publisher string)
	// ServerReferenceOf is the argument of shoal.WithServerReferences, or nil.
	ServerReferenceOf func(listener string, other membership.Node) string

	// Clock has the common time of a cluster, and MaxCommand the size of the largest entry of
	// its replicated log. Both may be zero.
	Clock      clock.Source
	MaxCommand func() int
	// ClusterName and SecretFingerprints are recorded in a shared store. Both may be zero.
	ClusterName        string
	SecretFingerprints func() []string

	Capabilities    limits.Capabilities
	Compatibility   Compatibility
	Durabilities    ack.Durabilities
	Strategies      map[string]sharing.Strategy // by ShareName, "" for all others
	PerSubscription bool                        // deliver a copy for each matching subscription
	AnyPrincipal    bool                        // a client may resume another principal's session
	SysInterval     time.Duration
	WriteDelay      time.Duration

	Limits           limits.Limits
	ConnectionLimits limits.ConnectionLimits
	RateLimits       limits.RateLimits
	Flapping         *bans.Flapping
	Totals           limits.Total
	MemoryLimit      int64
	DeadLetterBytes  int64 // the limit for each bridge, for the status
	FileReserve      limits.FileReserve
}

// ContextKey is the key of Config.Public in the contexts that the application
// gets.
type ContextKey struct{}

// Bridges are the bridges of a broker. They start before it accepts clients, and are the first to
// stop.
type Bridges interface {
	// Start starts the bridges. They stop at the latest when life ends.
	Start(life context.Context)
	// Stop stops the bridges, and waits for them until ctx ends. It may be called repeatedly, and
	// without Start.
	Stop(ctx context.Context)
}

// Compatibility has deviations from the specification that an application can choose, because
// clients of other brokers rely on them. The options of package shoal that set them say what they
// do.
type Compatibility struct {
	UpgradeQoS       bool
	QueueQoS0        bool
	NoWillOnTakeover bool
	RetainedRights   bool
	IDPrefix         *string // nil: the default
	TenantBridges    []string

	RefusalCodes               bool
	StrictReceiveMaximum       bool
	KeepSessionsOfDeletedUsers bool
	EndDeniedSubscriptions     bool
	ReadOnlySys                bool
	TransportKeepAlive         bool
}

// outgoing returns the QoS with which a message goes to a subscriber.
func (c *Compatibility) outgoing(subscribed, published packets.QoS) packets.QoS {
	if c.UpgradeQoS {
		return subscribed
	}
	return min(subscribed, published)
}

func (c *Compatibility) newClientID() string {
	var b [10]byte
	_, _ = rand.Read(b[:]) // never fails
	prefix := "auto-"
	if c.IDPrefix != nil {
		prefix = *c.IDPrefix
	}
	return prefix + strings.ToLower(base32.StdEncoding.EncodeToString(b[:]))
}

// NewOption returns a shoal.Option that changes the Config, for the fields that only tests set.
// Package shoal sets it.
var NewOption func(change func(*Config)) any
