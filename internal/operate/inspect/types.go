package inspect

import (
	"net/netip"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

// Package shoal documents the fields of these types.

// Page is the internal form of shoal.Page.
type Page[T any] struct {
	Items      []T
	Next       string
	Unanswered []Unanswered
}

// Paging is the internal form of shoal.Paging.
type Paging struct {
	Cursor string
	Limit  int
}

// Unanswered is the internal form of shoal.Unanswered.
type Unanswered = inventory.Unanswered

// ClientQuery is the internal form of shoal.ClientQuery.
type ClientQuery struct {
	Prefix    string
	Search    string
	User      string
	Address   netip.Prefix
	Node      string
	State     string
	MinQueued int
	Sort      string `json:",omitempty"`
}

// QueueQuery is the internal form of shoal.QueueQuery.
type QueueQuery struct {
	ClientID string
	Payloads bool
}

// SubscriptionQuery is the internal form of shoal.SubscriptionQuery.
type SubscriptionQuery struct {
	Filter   string
	Topic    string
	ClientID string
	Node     string
}

// FilterQuery is the internal form of shoal.FilterQuery.
type FilterQuery struct {
	Prefix string
	Search string
	Node   string
}

// FilterCount is the internal form of shoal.FilterCount.
type FilterCount struct {
	TopicFilter   string
	Subscriptions int
	Nodes         map[string]int
}

// SharedGroup is the internal form of shoal.SharedGroup.
type SharedGroup struct {
	Name         string
	ShareName    string
	TopicFilter  string
	MemberCount  int
	Connected    int
	Backlog      int
	BacklogBytes int
	Members      []monitor.GroupMember
}

// RetainedQuery is the internal form of shoal.RetainedQuery.
type RetainedQuery struct {
	Filter   string
	Payloads bool
}

// RetainedLevel is the internal form of shoal.RetainedLevel.
type RetainedLevel struct {
	Name     string
	Topic    string
	Retained bool
	Children int
	Messages int
	Bytes    int64
}

// ClusterStatus is the internal form of shoal.ClusterStatus.
type ClusterStatus struct {
	Health    string
	Problems  []string
	Warnings  []string
	Clustered bool
	Self      string
	Leader    string
	Majority  int
	Level     int
	Nodes     []NodeStatus
}

// NodeStatus is the internal form of shoal.NodeStatus.
type NodeStatus struct {
	Name            string
	State           string
	Reason          string
	Leader          bool
	Voter           bool
	Witness         bool
	ServerReference string
	Attributes      map[string]string
	MissingSince    time.Time
	Answered        bool
	Version         string
	StartedAt       time.Time
	Time            time.Time
	RoundTrip       time.Duration
	Listeners       []string
	AppliedIndex    uint64
	Lag             uint64
	Disk            membership.Disk
	StoreFailing    bool
	Shards          map[string]string
	Open            bool
	Goroutines      int
	HeapBytes       uint64
	Metrics         metrics.Snapshot
	CPUTime         time.Duration
}

// DisconnectOptions is the internal form of shoal.DisconnectOptions.
type DisconnectOptions struct {
	ReasonCode      packets.ReasonCode
	Reason          string
	ServerReference string
}

// ExplainRequest is the internal form of shoal.ExplainRequest.
type ExplainRequest struct {
	ClientID    string
	Topic       string
	QoS         packets.Optional[packets.QoS]
	Retain      bool
	PayloadSize int
	Publisher   string
}

// Explanation is the internal form of shoal.Explanation.
type Explanation struct {
	Verdict  string
	Cause    string
	Summary  string
	Findings []Finding
	Client   *monitor.Client
	Matching []monitor.ClientSubscription
	Nearest  string
	QoS      packets.QoS
	Drops    []monitor.DropCount
}

// Finding is the internal form of shoal.Finding.
type Finding struct {
	Verdict string
	Cause   string
	Text    string
}
