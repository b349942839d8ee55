// Package inproc implements the subscriptions of the application that have a Name, and those of
// bridges. Each is the client of a persistent session, over a connection in memory, so its session
// is stored, moved and limited like any other. In a cluster, an election lets one node at a time
// connect. For a shoal.WithSubscription, that node gives the messages to the handlers of all nodes.
//
// It owns the messages that wait for the application, and reaches its session only through its
// connection.
package inproc
