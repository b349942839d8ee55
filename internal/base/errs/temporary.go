package errs

import (
	"context"
	"errors"
	"net"

	"github.com/shoalmq/shoal/packets"
)

// ErrTryAgain is shoal.ErrTryAgain.
var ErrTryAgain = errors.New("shoal: try again later")

// IsTemporary reports whether an error of the program means "not now" rather than "no". A reason
// code decides that if there is one. shoal.ErrTryAgain lists the other cases.
func IsTemporary(err error) bool {
	if err == nil { // the checks below allocate
		return false
	}
	if errors.Is(err, ErrTryAgain) {
		return true
	}
	if code := ReasonCodeOf(err, packets.Success); code.IsError() {
		return code == packets.ServerUnavailable || code == packets.ServerBusy
	}
	if e, ok := errors.AsType[*net.OpError](err); ok && e.Op == "dial" {
		return true
	}
	var timed interface{ Timeout() bool }
	return errors.As(err, &timed) && timed.Timeout() || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, context.Canceled) || errors.Is(err, ErrClosed)
}

// FromHook returns the error of a hook or an Authenticator, with the code Server unavailable if it
// is temporary and has no such code.
func FromHook(err error) error {
	if !IsTemporary(err) {
		return err
	}
	switch ReasonCodeOf(err, packets.Success) {
	case packets.ServerUnavailable, packets.ServerBusy:
		return err
	}
	return &Error{ReasonCode: packets.ServerUnavailable, Err: err}
}
