package metrics

import "time"

// Stream describes a stream on one node.
type Stream struct {
	Name string
	// Bytes and OldestAge are those of the histories that this node has.
	Bytes     int64
	OldestAge time.Duration
	Readers   int64  // that follow the stream on this node
	Read      uint64 // messages that readers on this node have read
	Gaps      uint64 // how often such a reader has found its position gone
}
