package metrics

import "time"

// NamedQueue describes the queue of a durable subscription, on the node that has its session.
type NamedQueue struct {
	Name      string
	Open      bool // the program reads it
	Messages  int
	OldestAge time.Duration
}

// Handler describes the function of a shoal.WithSubscription on one node.
type Handler struct {
	Name     string
	Running  time.Duration // of the present call; 0 if there is none
	Failures uint64
	Letters  Letters
}

// Letters describes the dead letters of a bridge or a subscription on one node.
type Letters struct {
	Name        string // by which they are asked for
	SetAside    uint64 // on this node
	Kept, Bytes int    // if they are on this node
}

// StallTime is how long the messages of a consumer may wait before the status names it.
const StallTime = 30 * time.Second
