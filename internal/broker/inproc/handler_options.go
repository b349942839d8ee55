package inproc

import (
	"errors"
	"fmt"
	"time"
)

// OrderKey says which messages keep their order when several calls run at a time.
type OrderKey uint8

// The values of Key.
const (
	NoKey OrderKey = iota
	ByTopic
	ByPublisher
)

// HandlerOptions are the result of a handler's shoal.HandlerOption values. New makes them.
type HandlerOptions struct {
	Calls int // at a time, on one node
	Key   OrderKey

	BatchSize int // 1 for a function that takes single messages
	BatchWait time.Duration

	Attempts int // 0 for no limit

	QueuedMessages, QueuedBytes int // 0 for the limits of the broker
}

const (
	defaultBatchSize = 500
	defaultBatchWait = 10 * time.Millisecond

	maxCalls     = 1024
	maxBatchSize = 10_000
	maxBatchWait = 10 * time.Second // the status reports a message that waits much longer

	minWindow = 1024
	maxWindow = 16384

	// WindowBytes is HandlerOptions.Window for the size of the messages.
	WindowBytes = 16 << 20
)

// NewHandlerOptions applies options to the defaults, and returns all mistakes joined into one
// error.
func NewHandlerOptions[O ~func(*HandlerOptions)](takesBatches bool, options []O,
) (HandlerOptions, error) {
	o := HandlerOptions{Calls: 1, BatchSize: 1}
	if takesBatches {
		o.BatchSize, o.BatchWait = defaultBatchSize, defaultBatchWait
	}
	var all []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			all = append(all, fmt.Errorf(format, args...))
		}
	}
	for _, apply := range options {
		check(apply != nil, "an option is nil")
		if apply != nil {
			apply(&o)
		}
	}
	check(o.Calls >= 1 && o.Calls <= maxCalls,
		"the number of concurrent calls is %d; give 1 to %d", o.Calls, maxCalls)
	check(takesBatches || o.BatchSize == 1 && o.BatchWait == 0,
		"MaxBatch needs a function that takes batches; use WithBatchSubscription or BatchHandler")
	check(o.BatchSize >= 1 && o.BatchSize <= maxBatchSize,
		"the size of MaxBatch is %d; give 1 to %d", o.BatchSize, maxBatchSize)
	check(o.BatchWait >= 0 && o.BatchWait <= maxBatchWait,
		"the wait of MaxBatch is %v; give 0 to %v", o.BatchWait, maxBatchWait)
	check(o.Attempts >= 0, "MaxAttempts is %d; give 1 or more, or 0 for no limit", o.Attempts)
	check(o.QueuedMessages >= 0 && o.QueuedBytes >= 0,
		"MaxQueued is negative; give 0 for a limit of the broker")
	return o, errors.Join(all...)
}

// IsSerial reports whether a node handles one message after another.
func (o *HandlerOptions) IsSerial() bool { return o.Key == NoKey && o.BatchSize == 1 }

// Window returns how many messages may be on their way to the handler, or in its calls. The window
// is far larger than the calls, because the next messages may all have keys that are busy.
func (o *HandlerOptions) Window() int {
	return min(max(minWindow, o.Calls*max(64, 4*o.BatchSize)), maxWindow)
}
