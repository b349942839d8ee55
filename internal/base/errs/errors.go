package errs

import (
	"errors"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// Package shoal exports these values under the same names, and documents them.
var (
	ErrClosed          = errors.New("shoal: closed")
	ErrNotStarted      = errors.New("shoal: the broker is not started; call Start or Run first")
	ErrStarted         = errors.New("shoal: already started")
	ErrStorageClosed   = errors.New("shoal: storage is closed")
	ErrNotReplicated   = errors.New("shoal: not replicated")
	ErrCommandTooLarge = errors.New("shoal: command too large")
	ErrResultUnknown   = errors.New("shoal: applied with unknown result")
	ErrNodeLost        = errors.New("shoal: node lost")
	ErrNotServing      = errors.New("shoal: node is not serving: no lease from the cluster")
	ErrQueueFull       = errors.New("shoal: queue full")
	ErrTakenOver       = errors.New("shoal: subscription taken over")
	ErrSlowConsumer    = errors.New("shoal: client reads too slowly")

	ErrInvalidArgument = errors.New("shoal: invalid argument")
	ErrNoSession       = errors.New("shoal: the client has no session")
	ErrNotConnected    = errors.New("shoal: the client is not connected")
	ErrUnknownNode     = errors.New("shoal: no such node")
	ErrNodeRunning     = errors.New("shoal: the node cannot be removed while it is running")
)

// Error is the internal form of shoal.Error, which has the documentation.
type Error struct {
	ReasonCode      packets.ReasonCode
	Reason          string
	ServerReference string
	Err             error
}

// Error implements error.
func (e *Error) Error() string {
	switch {
	case e.Reason != "" && e.Err != nil:
		return fmt.Sprintf("%s (0x%02X): %s: %v", e.ReasonCode, byte(e.ReasonCode), e.Reason, e.Err)
	case e.Reason != "":
		return fmt.Sprintf("%s (0x%02X): %s", e.ReasonCode, byte(e.ReasonCode), e.Reason)
	case e.Err != nil:
		return fmt.Sprintf("%s (0x%02X): %v", e.ReasonCode, byte(e.ReasonCode), e.Err)
	}
	return fmt.Sprintf("%s (0x%02X)", e.ReasonCode, byte(e.ReasonCode))
}

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }

// As lets errors.As find e as a shoal.Error.
func (e *Error) As(target any) bool { return asPublic(e, target) }

// ReasonCodeOf returns the reason code in err, or in an error that err wraps. It returns
// otherwise if there is none, or if the code is below 0x80 and so does not stand for a failure.
func ReasonCodeOf(err error, otherwise packets.ReasonCode) packets.ReasonCode {
	if e, ok := As[*Error](err); ok && e.ReasonCode.IsError() {
		return e.ReasonCode
	}
	if p, ok := errors.AsType[*packets.Error](err); ok && p.Code.IsError() {
		return p.Code
	}
	return otherwise
}

// ReasonStringOf returns the Reason String for an MQTT 5 client.
func ReasonStringOf(err error) string {
	if e, ok := As[*Error](err); ok {
		return e.Reason
	}
	if p, ok := errors.AsType[*packets.Error](err); ok {
		return p.Error()
	}
	return ""
}

// ServerReferenceOf returns the Server Reference of err, if code allows one.
func ServerReferenceOf(err error, code packets.ReasonCode) string {
	if code != packets.UseAnotherServer && code != packets.ServerMoved {
		return ""
	}
	if e, ok := As[*Error](err); ok {
		return e.ServerReference
	}
	return ""
}

// HeldBack is the internal form of shoal.HeldBack, which has the documentation.
type HeldBack struct{ For time.Duration }

// Error implements error.
func (e *HeldBack) Error() string { return fmt.Sprintf("accepted; queues are full for %v", e.For) }

// As lets errors.As find e as a shoal.HeldBack.
func (e *HeldBack) As(target any) bool { return asPublic(e, target) }

// WithCode returns an *Error for an error of the embedder's code.
func WithCode(err error, otherwise packets.ReasonCode) error {
	if e, ok := As[*Error](err); ok && e.ReasonCode.IsError() {
		return err
	}
	return &Error{ReasonCode: otherwise, Err: err}
}
