// Package websocket has only tests: the table of behaviours on a cluster over WebSocket.
package websocket
