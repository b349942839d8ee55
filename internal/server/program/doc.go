// Package program is the server cmd/shoal: a single broker (single.go) or a node (node.go), signals
// and exit status (run.go), the log (logging.go, log.go, wording.go), listeners (listeners.go,
// places.go), authentication (authenticator.go), storage (storage.go), the info listener (info.go,
// tokens.go), reloading (reload.go), and starting and stopping a broker (serve.go).
package program
