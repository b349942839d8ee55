// Package inspect lets an operator see and change the clients of a whole cluster from any node. It
// implements the methods in the files inspect.go and explain.go of package shoal, which documents
// them.
//
//	call      requests to a node, and to the owner node of a session
//	page      lists: the parts of all nodes are merged into one page
//	pace      pauses between pages, which protect the traffic of clients
//	clients, subscriptions, retained, status, actions
//	deadletters the dead letters of bridges
//	ranked    clients sorted by their queues, drops or rates
//	rebalance evens out the clients of the nodes; rebalancer* has the plan and its rounds
//	inventory listeners, bridges, settings and counted topic filters, for package admin
//	timeline  the counters of the last hour, for the charts of the dashboard
//	history   what the nodes remember of sessions that have ended or moved
//	explain   why a message would not arrive; nearest finds a filter with a typing error
//	trace     collects the events of package monitor from all nodes
//
// Each operation has two halves: one runs on the node that was asked, and the other, whose name
// starts with serve, on each node that has the data. Without a cluster, and for the node itself,
// the first calls the second directly. Between nodes they use named requests (package membership)
// with JSON, so the names of the fields are part of the format.
//
// The package keeps no state about sessions. It reads and changes them only through the methods in
// the engine's files inspect*.go and drain.go.
package inspect
