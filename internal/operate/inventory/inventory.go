// Package inventory has what the dashboard shows beyond the public API: the listeners, bridges,
// settings and counted topic filters of the nodes, and their counters over the last hour. Through
// it, package admin and the server reach these without a public name for each.
//
// The nodes send these types to each other as JSON, so the names of the fields are part of the
// format. Package inspect does that.
package inventory

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/packets"
)

// Broker is a *shoal.Broker or a *shoal.BridgeHost, which embed a Handle. This package cannot name
// those types, because package shoal imports it.
type Broker interface{ inventory() any }

// Of returns the Source of a broker.
func Of(b Broker) Source { return b.inventory().(Source) }

// Handle has the Source of the broker that embeds it. It has no exported method, since that would
// become part of the public API. partsOf in package shoal says why it does not name the type.
type Handle struct{ source any }

// NewHandle returns the Handle for a Source.
func NewHandle(s Source) Handle { return Handle{s} }

func (h *Handle) inventory() any { return h.source }

// Source answers for the cluster of a broker. Its methods may be called at any time.
type Source interface {
	// Inventory describes this node.
	Inventory() Node
	// Inventories describes all nodes, sorted by name.
	Inventories(ctx context.Context) ([]Node, []Unanswered, error)
	// Settings returns the settings of a node; "" is this one.
	Settings(ctx context.Context, node string) ([]Setting, error)
	// SetSettings replaces the function that returns those of this node.
	SetSettings(describe func() []Setting)
	// SetWarnings sets the function that returns warnings of the application, for the
	// status.
	SetWarnings(describe func() []string)
	// Stopped returns a channel that is closed when this broker has stopped, perhaps by itself.
	Stopped() <-chan struct{}
	// SetCommon sets the value of a setting that must be the same on all nodes. The status names it
	// if the nodes that have called this differ, and shows no value.
	SetCommon(setting, value string)
	// Record makes the broker record samples while it runs.
	Record()
	// Timeline returns the samples of the last hour, the oldest first.
	Timeline(ctx context.Context) ([]Sample, error)
	// InvalidateHere is Broker.InvalidateAuthorization for this node alone. It is for changes that
	// each node notices by itself.
	InvalidateHere()
	// AuthorizeDelayed returns an error unless the client with a login may still publish to a
	// topic.
	AuthorizeDelayed(ctx context.Context, l access.StoredLogin, clientID, topic string,
		qos packets.QoS,
		retain bool) error
	// OnRevoke adds a function that Broker.Revoke calls on each node.
	OnRevoke(fn func(context.Context, access.User) error)
	// Kill makes the broker call no code of the application any more; see clustertest.Cluster.Kill.
	Kill()
	// IsLive is for tests. It reports whether a session is live on this node, and not a record.
	IsLive(clientID string) bool
	// Checksums is for tests of clusters; see fsm.Checksums.
	Checksums() map[string]uint64
	// LimitStatus describes the limits that many clients share.
	LimitStatus() metrics.LimitStatus
	// NamedQueues and Handlers describe the application's subscriptions on this node.
	NamedQueues() []metrics.NamedQueue
	Handlers() []metrics.Handler
	// LeftLetters describes the dead letters on this node whose bridge or subscription the node
	// does not have, each as a bridge that is stopped.
	LeftLetters() []Bridge
	// HistoriesPage lists the sessions of streams whose ClientIDs start with prefix. Histories
	// returns all pages, or an error if a node does not answer.
	HistoriesPage(ctx context.Context, prefix, cursor string, limit int) (HistoriesPage, error)
	Histories(ctx context.Context, prefix string) ([]History, error)
	// DeleteOwnSession is Broker.DeleteSession for a system session. The node that has the session
	// refuses while it uses the session.
	DeleteOwnSession(ctx context.Context, clientID string) error
	// BanOf returns a ban that keeps a client out, or nil. address has the form host:port.
	BanOf(clientID, user, address string) *Ban
	// SameBan returns the ban that a new one would replace, or nil.
	SameBan(next Ban) *Ban
	// HasUsers reports whether the broker verifies who its clients are.
	HasUsers() bool
	// Hooks returns the arguments of shoal.WithHook. The caller must not change the list.
	Hooks() []any
	// AwaitCurrent returns nil when this node has the current state of its cluster, and
	// ErrNotServing after a few seconds.
	AwaitCurrent(ctx context.Context) error
	// ExpectConsumer holds clients and publishers back for something that is going to subscribe.
	// The name is for the status.
	ExpectConsumer(name string) Hold
	// AcceptsMessages reports whether this node serves, and is below its limit of memory.
	AcceptsMessages() bool
	// CountExpired counts messages that another system has deleted before a bridge read them.
	CountExpired(n uint64)
	// SetRefusing replaces the names of shoal.WithRefuseWhenFull and WithDropWhenFull on this node.
	SetRefusing(names, dropping []string)
	// CheckFilters returns an error for each filter that CheckOwnFilter refuses.
	CheckFilters(filters ...string) error
	// HasBridge reports whether this node has a bridge with a name.
	HasBridge(name string) bool
	// ChangeFilters is BridgeHost.SetFilters for a bridge that knows the difference. Its cost does
	// not depend on the filters that stay.
	ChangeFilters(ctx context.Context, bridge string, add, remove []string) error
	// CheckProtection returns the warnings about these names for a broker that is not started.
	CheckProtection() []string
	// Tenancy returns what keeps the limits of tenants on this node.
	Tenancy() *limits.Tenants
	// Memory returns the budget of shoal.WithMemoryLimit. Without a limit it refuses nothing.
	Memory() *memory.Budget
}

// Ban is shoal.Ban.
type Ban = bans.Ban

// Hold is an inproc.Hold. It ends by itself unless Begin is called within two seconds.
type Hold interface {
	Begin()
	Release()
}

// RestoreTable has a record for each restore that has started and not ended. Its key says what is
// restored, and its value describes the backup. No backup has this table.
const RestoreTable = "shoal.restore"

// Unanswered is shoal.Unanswered.
type Unanswered struct{ Node, Reason string }

// History describes the session in which a stream has the messages of one tenant, or of none.
type History struct {
	ClientID, Node  string
	Messages, Bytes int
}

// HistoriesPage is a shoal.Page of histories.
type HistoriesPage struct {
	Items      []History
	Next       string
	Unanswered []Unanswered
}

// Node is what a node has.
type Node struct {
	Name      string
	Time      time.Time // when the counters were read
	Listeners []Listener
	Bridges   []Bridge
	Topics    []metrics.TopicCount
}

// Listener describes a listener for clients.
type Listener struct {
	URL, Address   string
	TLS, Accepting bool
	Certificates   []Certificate
}

// Certificate describes a certificate that a listener presents.
type Certificate struct {
	Subject, Issuer string
	Names           []string
	// ExpiresAt is the earliest end in its chain.
	ExpiresAt time.Time
}

// Bridge describes a bridge on one node; see shoal.BridgeStatus.
type Bridge struct {
	Name, State, LastError                 string
	Since, LastErrorAt                     time.Time
	Queued, QueuedBytes                    int
	Restarts, Delivered, Published, Failed uint64

	Problem                      string
	ProblemSince                 time.Time
	OldestAge                    time.Duration
	SetAside                     uint64
	DeadLetters, DeadLetterBytes int
	Queues                       []BridgeQueue `json:",omitempty"`
	Duplicates                   uint64        `json:",omitzero"`
}

// BridgeQueue describes a queue of a bridge; see shoal.BridgeQueue.
type BridgeQueue struct {
	Name                string
	Queued, QueuedBytes int
	OldestAge           time.Duration
	Dropped, Replaced   uint64
}

// Setting is a key with its value in force, without secrets.
type Setting struct {
	Key, Value, Origin string
	NeedsRestart       bool // the configuration has another value by now
}

// Sample has the counters of the nodes that have answered at a time.
type Sample struct {
	Time  time.Time
	Nodes []Counters
}

// Counters is the part of a shoal.NodeStatus that the charts show.
type Counters struct {
	Name                           string
	StartedAt, Time                time.Time
	Connected, QueuedMessages      int
	MessagesReceived, MessagesSent uint64
	BytesReceived, BytesSent       uint64
	Dropped                        map[string]uint64 `json:",omitempty"`
	Acknowledge, Deliver           []uint64
	CPUTime                        time.Duration
}

// The names of the services that this module's packages run on each node.
const (
	PresenceService = "shoal.presence-tracker"
	TenantsService  = "shoal.tenants"
	DelayedService  = "shoal.delayed-schedule"
	RulesService    = "shoal.rules"
)
