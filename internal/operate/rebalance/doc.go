// Package rebalance evens out the numbers of clients on the nodes of a cluster. It implements
// Broker.Rebalance of package shoal, and reaches the nodes through the interface Cluster.
//
// A broker cannot move a connection. It can only close it, and the client or its load balancer
// decides where the next one goes. So the node that was asked works in rounds:
//
//  1. It counts the clients of all nodes, and calculates their targets.
//  2. It tells the nodes that have too many to close connections, at the rate, for up to ten
//     seconds.
//  3. It waits until those clients are back, for up to ten seconds.
//
// Only connections that are older than the rebalance are closed, so it always ends. It ends sooner
// if rounds do not help, as behind a load balancer that chooses the node by the client's address.
//
// The other nodes keep nothing. If the leading node fails, no further connection is closed.
package rebalance
