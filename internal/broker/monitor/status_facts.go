package monitor

import (
	"time"

	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
)

// Facts is what a node knows about its limits at one moment.
type Facts struct {
	Node     string // "" without a cluster
	Accounts *limits.Accounts
	Settings *backpressure.SystemSettings
	Drops    *DropLog

	BacklogBytes, BacklogLimit int64
	DeadLetterLimit            int64
	HoldsBackLarge             bool // large messages are refused, because memory is short
	RefusesQoS2                bool // see limits.CauseShards

	Own, Protected, Long []QueueFacts // each sorted by ClientID
	StillEnding          []string     // the sessions that wait for other members of their groups
	Silent               []SilentMember
	WaitingForMemory     int    // publishers
	AuthFailure          string // the error of an Authenticator that cannot decide
	CheckFailure         string // the same for connected clients
	StoreFailure         string // the error of a store that has failed for some time

	// These ask the whole cluster. GroupNames may return a group twice.
	HasSession func(clientID string) bool
	HasStandby func(group string) bool
	GroupNames func() []string
}

// QueueFacts describes the queue of one session.
type QueueFacts struct {
	ClientID     string
	Size, FullAt limits.Size
	RefusesAll   bool     // it is full, and refuses all its messages
	FullGroups   []string // it refuses those of these groups, in which no member has room

	// These are for the system sessions. Part is the largest of a tenant with a limit.
	Drops            bool // when it is full
	Tenant           string
	Part, PartFullAt limits.Size

	// These are for protected clients.
	IsConnected, IsPersistent, IsShortOfMemory bool
	OldestAge                                  time.Duration
	FilterWithQoS0                             string // of any subscription, or ""
}

// SilentMember is a member of a sticky group that owes an acknowledgement.
type SilentMember struct {
	ClientID, Group string
	Length, Timeout time.Duration
}
