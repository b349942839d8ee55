package delivery

import (
	"errors"
	"time"

	"github.com/shoalmq/shoal"
)

// Kind says what an error suggests about the messages of a batch.
type Kind int

// The kinds of errors. One that is no [*Error] is Unavailable.
const (
	// Unavailable says nothing about the messages: the system has not looked at them.
	Unavailable Kind = iota
	// Failed is likely to be the fault of the system, but a message may have caused it.
	Failed
	// TimedOut is Failed for a batch that may only be too large.
	TimedOut
	// Refused is likely to be the fault of a message.
	Refused
	// Missing is Refused because the system lacks something for a message, such as a partition.
	Missing
)

// Error is an error of [Sink.Send] with its Kind.
type Error struct {
	Kind Kind
	Err  error
	// TooLarge says that the system has refused the batch for its size.
	TooLarge bool
	// RetryAfter is the pause that the system has asked for, or 0.
	RetryAfter time.Duration
}

// Error implements error.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }

// Refusal returns why a message with this error becomes a dead letter, and when it is sent again.
func (e *Error) Refusal() shoal.Refusal {
	if e.Kind == Missing {
		return shoal.Refusal{Reason: e.Error(), Retry: shoal.RetryAlways}
	}
	return shoal.Refusal{Reason: e.Error(), Retry: shoal.RetryInDoubt}
}

// classify returns err as an *Error.
func classify(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return &Error{Err: err}
}
