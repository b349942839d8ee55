// Package program has the parts that the programs examples/single and examples/cluster share:
// signals and exit status (run.go), the log (logging.go, log.go, wording.go), listeners
// (listeners.go, places.go), authentication (auth.go), storage (storage.go), the info listener
// (info.go), reloading (reload.go), and starting and stopping a broker (serve.go).
package program
