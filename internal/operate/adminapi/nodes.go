package adminapi

import "time"

// Status is the state of all nodes. A single broker reports one node, whose name is empty.
type Status struct {
	Health        string    `json:"health" enum:"ok degraded down"`
	Problems      []string  `json:"problems" doc:"why the health is not ok, and what to do"`
	Warnings      []string  `json:"warnings,omitempty" doc:"what is unsafe or needs attention, although it does not affect the health"`
	Clustered     bool      `json:"clustered"`
	Self          string    `json:"self" doc:"the node that was asked"`
	Leader        string    `json:"leader"`
	Majority      int       `json:"majority" doc:"how many voters the cluster needs"`
	Level         int       `json:"level" doc:"the format level of the cluster"`
	Nodes         []Node    `json:"nodes"`
	LatencyBounds []float64 `json:"latency_bounds" doc:"upper bounds of the buckets in seconds; the last bucket has none"`
}

// Node is the state of one node.
type Node struct {
	Name            string    `json:"name"`
	State           string    `json:"state" enum:"serving draining not_serving unreachable missing witnessing"`
	Reason          string    `json:"reason,omitempty" doc:"why it is not serving"`
	Leader          bool      `json:"leader"`
	Voter           bool      `json:"voter"`
	Witness         bool      `json:"witness,omitempty" doc:"it only votes and keeps the log"`
	ServerReference string    `json:"server_reference,omitempty" doc:"its address for MQTT clients"`
	URL             string    `json:"url,omitempty" doc:"of its HTTP API and dashboard"`
	MissingSince    time.Time `json:"missing_since,omitzero"`
	Report          *Report   `json:"report,omitempty" doc:"absent if the node has not answered"`
}

// Report is what a node says of itself. Its counters start at started_at.
type Report struct {
	Version      string            `json:"version"`
	StartedAt    time.Time         `json:"started_at"`
	Time         time.Time         `json:"time" doc:"when the counters were read"`
	RoundTrip    float64           `json:"round_trip" doc:"seconds"`
	Listeners    []string          `json:"listeners"`
	AppliedIndex uint64            `json:"applied_index"`
	Lag          uint64            `json:"lag" doc:"entries of the replicated log behind the node that is furthest ahead"`
	DiskBytes    uint64            `json:"disk_bytes" doc:"0 if unknown"`
	DiskFree     uint64            `json:"disk_free_bytes"`
	DiskFault    string            `json:"disk_fault,omitempty"`
	StoreFailing bool              `json:"store_failing"`
	Shards       map[string]string `json:"shards,omitempty" doc:"of a Redis Cluster, each with its problem: failing, full, slow, or empty for none"`
	Goroutines   int               `json:"goroutines"`
	HeapBytes    uint64            `json:"heap_bytes"`
	CPUSeconds   float64           `json:"cpu_seconds,omitempty" doc:"that the process has used"`

	Connected        int               `json:"connected" doc:"sessions with a connection"`
	Sessions         int               `json:"sessions"`
	Subscriptions    int               `json:"subscriptions"`
	QueuedMessages   int               `json:"queued_messages"`
	QueuedBytes      int64             `json:"queued_bytes"`
	RetainedMessages int               `json:"retained_messages" doc:"the same on all nodes"`
	RetainedBytes    int64             `json:"retained_bytes"`
	MessagesReceived uint64            `json:"messages_received"`
	MessagesSent     uint64            `json:"messages_sent"`
	BytesReceived    uint64            `json:"bytes_received"`
	BytesSent        uint64            `json:"bytes_sent"`
	Dropped          map[string]uint64 `json:"dropped" doc:"messages, by reason"`
	Refused          map[string]uint64 `json:"refused,omitempty" doc:"the part of dropped that publishers were told of, and can send again; each attempt counts"`
	Latency          Latency           `json:"latency"`
}

// Latency has histograms of samples, each as the counts of its buckets.
type Latency struct {
	Acknowledge []uint64 `json:"acknowledge"`
	Deliver     []uint64 `json:"deliver"`
	Commit      []uint64 `json:"commit"`
	Login       []uint64 `json:"login"`
}

// NodeRef names a node.
type NodeRef struct {
	Node string `json:"node"`
}

// DrainRequest sends the clients of a node to the other nodes.
type DrainRequest struct {
	Node string `json:"node"`
	Rate uint32 `json:"rate,omitempty" doc:"connections that are closed per second"`
}

// Backup says what a backup contains.
type Backup struct {
	Began         time.Time `json:"began"`
	Sessions      int       `json:"sessions"`
	Subscriptions int       `json:"subscriptions"`
	Messages      int       `json:"messages" doc:"queued and in flight"`
	Wills         int       `json:"wills"`
	Retained      int       `json:"retained"`
	Bans          int       `json:"bans"`
	Records       int       `json:"records" doc:"of tables, such as users"`
	Bytes         int64     `json:"bytes" doc:"of the file"`
	Origin        string    `json:"origin,omitempty" doc:"where it was made; an old backup may not say"`
	Users         int       `json:"users" doc:"built-in ones"`
	Rules         int       `json:"rules" doc:"stored ones"`
	Names         string    `json:"names,omitempty" doc:"its users, groups, rules and sessions, with the first names, in plain English"`
	Others        string    `json:"others,omitempty" doc:"the same for what the broker had besides; it is still there, unless replace has deleted it"`
	Resumed       string    `json:"resumed,omitempty" doc:"the same for the tenants that were suspended or deleted, and are active again"`
}

// RestoreRequest has the options of a restore. The backup is the body.
type RestoreRequest struct {
	Only    string `json:"only,omitempty" enum:"users rules" doc:"take only the built-in users with their groups and policy, or the stored rules; the broker may then have data and clients"`
	Replace bool   `json:"replace,omitempty" doc:"delete what the backup does not have"`
}
