// Package backpressure makes publishers wait while a queue that must not drop messages is full. It
// decides whether full queues refuse a message (full_*.go), and calls the waiting publishers in
// order when there is space (lines.go).
package backpressure
