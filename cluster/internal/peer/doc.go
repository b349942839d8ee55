// Package peer connects the nodes of a cluster over gRPC, with an ordered link between each pair of
// nodes, calls, and tunnels for raft.
//
// # Links
//
// Forward sends batches to another node on one stream for each direction. Each batch has a sequence
// number. Several batches share a frame of about 256 KiB, and a larger batch has its own frame. The
// receiver passes the batches to Handler.Receive in order, from one goroutine for each sending
// node, and acknowledges them when they are accepted. The sender keeps a batch until then. After a
// broken connection, it sends a Hello with the name of its sequence, and the answer tells it which
// batches have arrived. So no batch is lost, repeated or reordered. A receiver that has restarted
// gets all batches again that its last run has not acknowledged. Acknowledgements continue while
// Handler.Receive waits, also on a new stream, so Receive may wait until the sender has one.
//
// A link exists from the NodeUp of the other node to its NodeDown. Batches in the queue at the
// NodeDown fail with ErrNodeLost. If a NodeUp with a new incarnation follows without a NodeDown,
// the queue remains. The queue has no limit, so the caller of Forward must limit the number of
// outstanding batches. At most 64 MiB are sent without an acknowledgement.
//
// # Connections
//
// There are two connections to each node: one for the link and the calls of the broker, and one for
// the cluster itself (renewals of leases, proposals, and the tunnels of raft). So a large batch
// does not cost a node its lease. Both reconnect after 50 ms to 1 s. An idle connection is healthy,
// and keep-alive pings detect a dead one. After ten minutes without a call or a link, a connection
// is closed until the next call, so that nodes that are gone are not called forever.
//
// If a node cannot be reached directly for three seconds, another node relays the connection for
// the broker until it can (relay.go).
//
// The wire format is peerpb/peer.proto. Frames are encoded and decoded by own code in the same
// format, which avoids copies.
package peer
