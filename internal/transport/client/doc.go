// Package client implements the client's side of MQTT, for a bridge to another broker. A Client
// outlives its connections. The caller opens them, one at a time.
//
// Each connection has a reader (link.go, inbound.go) and a writer. The writer takes messages only
// when the connection has capacity for them (outbound.go, window.go), so the caller can decide
// until then which message goes next. Packets that are ready together share one write, and packets
// that arrive together share one wake-up of the writer.
package client
