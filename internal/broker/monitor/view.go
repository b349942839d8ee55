package monitor

import (
	"time"

	"github.com/shoalmq/shoal/packets"
)

// This file has the descriptions of sessions and messages that the engine gives to package
// inspect. They are plain values, which share no
// memory that the engine changes. Package shoal documents their fields.
//
// The nodes send them to each other as JSON, so the names of the fields are part of the format.

// The values of State.
const (
	Connected    = "connected"
	Disconnected = "disconnected"
)

// Client is the internal form of shoal.Client.
type Client struct {
	ClientID              string
	Node                  string
	State                 string
	User                  string
	Program               bool
	Address               string
	Listener              string
	Version               packets.Version
	CleanStart            bool
	KeepAlive             uint16
	ConnectedAt           time.Time
	DisconnectedAt        time.Time
	BytesReceived         uint64
	BytesSent             uint64
	MessagesReceived      uint64
	MessagesSent          uint64
	SessionExpiryInterval uint32
	Subscriptions         int
	Queued                int
	InFlight              int
	QueuedBytes           int
	Dropped               uint64
	MessageRate           float64 `json:",omitempty"`
}

// ClientDetail is the internal form of shoal.ClientDetail.
type ClientDetail struct {
	Client
	Connection       *Connection
	DisconnectReason string
	ExpiresAt        time.Time
	Tenant           string
	Subscribed       []ClientSubscription
	Refused          []RefusedSubscription
	QueueLimit       int
	QueueBytesLimit  int
	OldestAge        time.Duration
	Drops            []DropCount
	Will             *MessageInfo
	WillDelay        time.Duration
}

// Connection is the internal form of shoal.Connection.
type Connection struct {
	TLS               bool
	MountPoint        string
	ReceiveMaximum    int
	MaximumPacketSize int
	LastReceivedAt    time.Time
	OutboxBytes       int
	PacketsReceived   uint64
	PacketsSent       uint64
}

// DropCount is the internal form of shoal.DropCount.
type DropCount struct {
	Reason    string
	Count     uint64
	LastTopic string
	LastAt    time.Time
}

// RefusedSubscription is the internal form of shoal.RefusedSubscription.
type RefusedSubscription struct {
	TopicFilter string
	ReasonCode  packets.ReasonCode
	Reason      string
	At          time.Time
}

// MessageInfo is the internal form of shoal.MessageInfo.
type MessageInfo struct {
	TopicName    string
	QoS          packets.QoS
	Retain       bool
	Publisher    string
	User         string
	Size         int
	ExpiresAt    time.Time
	Age          time.Duration
	AgeIsMinimum bool
	Payload      []byte
	Properties   *packets.Properties
}

// QueuedMessage is the internal form of shoal.QueuedMessage.
type QueuedMessage struct {
	MessageInfo
	InFlight bool
	PacketID uint16
	Group    string
}

// ClientSubscription is the internal form of shoal.ClientSubscription.
type ClientSubscription struct {
	ClientID          string
	Node              string
	State             string
	TopicFilter       string
	QoS               packets.QoS
	NoLocal           bool
	RetainAsPublished bool
	RetainHandling    byte
	Identifier        uint32
	Suspended         bool `json:",omitempty"`
}

// GroupMember is the internal form of shoal.GroupMember.
type GroupMember struct {
	ClientID string
	Node     string
	State    string
	QoS      packets.QoS
	Backlog  int
	Active   bool `json:",omitempty"`
}
