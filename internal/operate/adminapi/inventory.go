package adminapi

import "time"

// Listener is a listener for clients on one node.
type Listener struct {
	Node         string        `json:"node"`
	URL          string        `json:"url,omitempty" doc:"absent for a listener that an embedding application has made"`
	Address      string        `json:"address" doc:"to which it is bound"`
	TLS          bool          `json:"tls" doc:"false also if that is unknown"`
	Accepting    bool          `json:"accepting" doc:"false while the node is drained, or the listener fails"`
	Certificates []Certificate `json:"certificates" doc:"those that it presents now"`
}

// Certificate is a certificate of a listener.
type Certificate struct {
	Subject   string    `json:"subject"`
	Issuer    string    `json:"issuer"`
	Names     []string  `json:"names,omitempty" doc:"host names and IP addresses"`
	ExpiresAt time.Time `json:"expires_at" doc:"the earliest end in its chain"`
}

// Bridge is a bridge on one node.
type Bridge struct {
	Name        string    `json:"name"`
	Node        string    `json:"node"`
	State       string    `json:"state" enum:"waiting standby running failed stopped" doc:"a running bridge may have a problem; a removed one is listed as stopped while it has dead letters"`
	Since       time.Time `json:"since,omitzero"`
	Queued      int       `json:"queued" doc:"messages that wait or are not acknowledged"`
	QueuedBytes int       `json:"queued_bytes"`
	Delivered   uint64    `json:"delivered" doc:"messages that the bridge has delivered to the other system"`
	Duplicates  uint64    `json:"duplicates" doc:"the delivered messages that it has skipped, because the other system had them already"`
	Published   uint64    `json:"published" doc:"messages from the bridge that were accepted"`
	Failed      uint64    `json:"failed" doc:"messages from the bridge that were not accepted"`
	Restarts    uint64    `json:"restarts"`
	LastError   string    `json:"last_error,omitempty" doc:"its last warning, which may be over"`
	LastErrorAt time.Time `json:"last_error_at,omitzero"`

	Problem         string    `json:"problem,omitempty" doc:"why it does not deliver at present, or makes many dead letters"`
	ProblemSince    time.Time `json:"problem_since,omitzero"`
	OldestAge       float64   `json:"oldest_age" doc:"seconds since the oldest queued message has arrived"`
	SetAside        uint64    `json:"set_aside" doc:"dead letters that it has made on this node"`
	DeadLetters     int       `json:"dead_letters" doc:"those that are kept, if they are on this node"`
	DeadLetterBytes int       `json:"dead_letter_bytes"`

	Queues []BridgeQueue `json:"queues,omitempty" doc:"those that are on this node"`
}

// BridgeQueue is one queue of a bridge.
type BridgeQueue struct {
	Name        string  `json:"name" doc:"empty for the main queue"`
	Queued      int     `json:"queued" doc:"messages that wait or are not acknowledged"`
	QueuedBytes int     `json:"queued_bytes"`
	OldestAge   float64 `json:"oldest_age" doc:"seconds since the oldest queued message has arrived"`
	Dropped     uint64  `json:"dropped" doc:"messages that had no space or became too old, since the queue came to this node"`
	Replaced    uint64  `json:"replaced" doc:"messages that a later one of their topic has replaced, in the same time"`
}

// SettingsQuery names the node whose settings are wanted.
type SettingsQuery struct {
	Node string `json:"node,omitempty" doc:"default: the node that is asked"`
}

// Setting is a key with its value in force.
type Setting struct {
	Key          string `json:"key"`
	Value        string `json:"value" doc:"without secrets"`
	Origin       string `json:"origin,omitempty" doc:"the file, flag or variable that has set it; absent for a default"`
	NeedsRestart bool   `json:"needs_restart,omitempty" doc:"a reload has found another value, which needs a restart"`
}

// TopicMetric counts the messages that match a topic filter.
type TopicMetric struct {
	Filter   string       `json:"filter"`
	Messages uint64       `json:"messages" doc:"sum of the nodes"`
	Bytes    uint64       `json:"bytes" doc:"of the payloads"`
	Nodes    []TopicCount `json:"nodes"`
}

// TopicCount counts what was published on one node, since its start or the choice of the filter.
type TopicCount struct {
	Node     string    `json:"node"`
	Time     time.Time `json:"time" doc:"when the counters were read"`
	Messages uint64    `json:"messages"`
	Bytes    uint64    `json:"bytes"`
}

// History has the counters of the last hour.
type History struct {
	Samples []Sample `json:"samples" doc:"one every ten seconds, the oldest first"`
}

// Sample has the counters of the nodes that have answered at a time.
type Sample struct {
	Time  time.Time  `json:"time"`
	Nodes []Counters `json:"nodes"`
}

// Counters is a part of a [Report].
type Counters struct {
	Name             string            `json:"name"`
	StartedAt        time.Time         `json:"started_at"`
	Time             time.Time         `json:"time"`
	Connected        int               `json:"connected"`
	QueuedMessages   int               `json:"queued_messages"`
	MessagesReceived uint64            `json:"messages_received"`
	MessagesSent     uint64            `json:"messages_sent"`
	BytesReceived    uint64            `json:"bytes_received"`
	BytesSent        uint64            `json:"bytes_sent"`
	Dropped          map[string]uint64 `json:"dropped,omitempty"`
	Acknowledge      []uint64          `json:"acknowledge" doc:"buckets of the latency"`
	Deliver          []uint64          `json:"deliver"`
	CPUSeconds       float64           `json:"cpu_seconds,omitempty"`
}
