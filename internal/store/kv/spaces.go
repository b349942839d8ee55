package kv

// The Spaces of the sessions of a single broker, and of retained messages.
const (
	SpaceSessions = "sessions"
	SpaceRetained = "retained"
)

// SessionPrefix and a ClientID are the name of the Space of one session.
const SessionPrefix = "session/"

// SpaceWills has the wills of a single broker.
const SpaceWills = "wills"

// SpaceClientWills has the wills of a cluster.
const SpaceClientWills = "client-wills"

// SpaceBans has the bans.
const SpaceBans = "bans"

// SpaceTables has the records of all tables, from level 4 on.
const SpaceTables = "tables"

// SpaceDeliveryLocks has the delivery locks of QoS 2 messages for shared groups. Its value is part
// of the stored format, so it cannot follow the name.
const SpaceDeliveryLocks = "awards"

// SpaceCluster has the generation of the cluster, under GenerationKey, and its lease; see package
// lease.
const SpaceCluster = "cluster"

// GenerationKey is the key of the cluster's generation in SpaceCluster.
var GenerationKey = []byte("generation")

// SpaceBroadcasts has the list of a single broker, from level 9 on; see package fanout.
const SpaceBroadcasts = "broadcasts"

// SpaceBodies has the payloads for which several sessions of a single broker wait.
const SpaceBodies = "bodies"

// CanaryPrefix and the name of a node are the name of the Space of its first canary.
const CanaryPrefix = "sign/"
