package engine

// The Spaces of the sessions of a single broker, and of retained messages.
const (
	spaceSessions = "sessions"
	spaceRetained = "retained"
)

// sessionPrefix and a ClientID are the name of the Space of one session.
const sessionPrefix = "session/"

// spaceWills has the wills of a single broker.
const spaceWills = "wills"

// spaceClientWills has the wills of a cluster.
const spaceClientWills = "client-wills"

// spaceBans has the bans.
const spaceBans = "bans"

// spaceDeliveryLocks has the awards of QoS 2 messages to members of shared groups.
const spaceDeliveryLocks = "awards"

// spaceCluster has the generation of the cluster, under generationKey.
const spaceCluster = "cluster"

var generationKey = []byte("generation")
