package adminapi

import "time"

// RebalanceRequest evens out the clients of the nodes.
type RebalanceRequest struct {
	Rate   uint32 `json:"rate,omitempty" doc:"most connections that are closed per second; default 100"`
	DryRun bool   `json:"dry_run,omitempty" doc:"only return the plan"`
}

// Rebalance describes a rebalance, or the plan for one.
type Rebalance struct {
	Running      bool            `json:"running"`
	Even         bool            `json:"even" doc:"the nodes differ by at most a tenth of the average, or by one client"`
	Summary      string          `json:"summary" doc:"what is planned, how far it is, or why it has ended"`
	Node         string          `json:"node,omitempty" doc:"the node that leads it"`
	StartedAt    time.Time       `json:"started_at,omitzero" doc:"absent in a plan, and if there has been no rebalance"`
	EndedAt      time.Time       `json:"ended_at,omitzero"`
	Rate         int             `json:"rate"`
	Disconnected int             `json:"disconnected"`
	Remaining    int             `json:"remaining" doc:"connections to close, if each client goes where it is sent"`
	Nodes        []RebalanceNode `json:"nodes" doc:"those that take part"`
}

// RebalanceNode has the numbers of connected clients of one node.
type RebalanceNode struct {
	Name         string `json:"name"`
	Before       int    `json:"before"`
	Connected    int    `json:"connected"`
	Target       int    `json:"target"`
	Disconnected int    `json:"disconnected" doc:"by the rebalance"`
}
