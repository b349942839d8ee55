package errs

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/url"
	"slices"
	"strings"
	"syscall"

	"github.com/shoalmq/shoal/packets"
)

// ErrTryAgain is shoal.ErrTryAgain.
var ErrTryAgain = errors.New("shoal: try again later")

// ErrAmbiguous marks a temporary error of an Authorizer or a Reviewer that may also mean a denial,
// such as the status 404. Unlike after an outage, earlier decisions do not stay in force.
var ErrAmbiguous = errors.New("the user may have been deleted")

// IsTemporary reports whether an error of the application means "not now" rather than "no". A
// reason code decides that if there is one. shoal.ErrTryAgain lists the other cases.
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
	var timed interface{ Timeout() bool }
	return errors.As(err, &timed) && timed.Timeout() || isOfNetwork(err) || isOfDatabase(err) ||
		isAny(err, context.DeadlineExceeded, context.Canceled, ErrClosed)
}

func isOfNetwork(err error) bool {
	request, isOfHTTP := errors.AsType[*url.Error](err)
	return isOfHTTP && request.Op != "parse" || has[*net.OpError](err) || has[*net.DNSError](err) ||
		isAny(err, net.ErrClosed, syscall.ECONNRESET, syscall.ECONNREFUSED, syscall.EPIPE)
}

// isOfDatabase recognises a broken connection, and the classes of SQLSTATE for that, for a lack of
// resources, a shutdown and an I/O error.
func isOfDatabase(err error) bool {
	var answer interface{ SQLState() string }
	return errors.Is(err, driver.ErrBadConn) || errors.As(err, &answer) &&
		slices.ContainsFunc([]string{"08", "53", "57", "58"},
			func(class string) bool { return strings.HasPrefix(answer.SQLState(), class) })
}

// IsUndecided is IsTemporary for the answer to a question about a client. Any I/O error counts
// there. It does not for a hook that gets a message, because a decoder returns io.EOF for a bad
// payload, which would then be repeated forever.
func IsUndecided(err error) bool {
	if err == nil || IsTemporary(err) {
		return err != nil
	}
	return !ReasonCodeOf(err, packets.Success).IsError() &&
		(has[*fs.PathError](err) || has[syscall.Errno](err) ||
			isAny(err, io.EOF, io.ErrUnexpectedEOF, io.ErrClosedPipe))
}

func has[T error](err error) bool {
	_, ok := errors.AsType[T](err)
	return ok
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// FromHook returns the error of a hook, with the code Server unavailable if it is temporary and has
// no such code.
func FromHook(err error) error {
	if !IsTemporary(err) {
		return err
	}
	return unavailable(err)
}

// FromAuth is FromHook for the answer to a question about a client; see IsUndecided.
func FromAuth(err error) error {
	if !IsUndecided(err) {
		return err
	}
	return unavailable(err)
}

func unavailable(err error) error {
	switch ReasonCodeOf(err, packets.Success) {
	case packets.ServerUnavailable, packets.ServerBusy:
		return err
	}
	return &Error{ReasonCode: packets.ServerUnavailable, Err: err}
}
