package shoal

import (
	"errors"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// Errors of this package and of drivers match these values with errors.Is.
var (
	// ErrClosed means that the broker, or the object that was called, has been closed.
	ErrClosed = errs.ErrClosed
	// ErrNotStarted means that the broker has not been started.
	ErrNotStarted = errs.ErrNotStarted
	// ErrStarted means that Start or Run was called a second time.
	ErrStarted = errs.ErrStarted
	// ErrStorageClosed means that Commit or Scan was called after Close.
	ErrStorageClosed = errs.ErrStorageClosed
	// ErrNotReplicated means that a command was not committed to the replicated log.
	ErrNotReplicated = errs.ErrNotReplicated
	// ErrCommandTooLarge means that a command exceeds the size limit of the replicated log, so
	// that repeating it is useless. The error also matches ErrNotReplicated.
	ErrCommandTooLarge = errs.ErrCommandTooLarge
	// ErrResultUnknown means that a command was committed and applied, but its result is
	// unknown, because this node received it as part of a snapshot. The error also matches
	// ErrNotReplicated.
	ErrResultUnknown = errs.ErrResultUnknown
	// ErrNodeLost means that the cluster has evicted the node to which a message was sent.
	ErrNodeLost = errs.ErrNodeLost
	// ErrNotServing means that this node has no lease, because it cannot reach the majority of
	// its cluster.
	ErrNotServing = errs.ErrNotServing
	// ErrQueueFull means that a non-durable Subscription has missed messages, because its buffer
	// was full.
	ErrQueueFull = errs.ErrQueueFull
	// ErrTakenOver means that another Subscription with the same Name, on this or another node,
	// has taken over the session. Subscribe again to wait until the session is free.
	ErrTakenOver = errs.ErrTakenOver
	// ErrTryAgain is what a hook, an Authenticator or an Authorizer returns, or wraps, if it cannot
	// decide or finish now, for example because its database is down. The broker then acknowledges
	// and drops nothing; each interface says what happens instead.
	//
	// These errors count as ErrTryAgain too: the reason codes Server unavailable (0x88) and Server
	// busy (0x89), and, without a reason code, timeouts, a cancelled context, ErrClosed, errors of
	// the network or of an HTTP request, a broken connection to a database, and the SQLSTATE
	// classes 08, 53, 57 and 58. Any other I/O error, such as io.EOF or a missing file, also counts
	// if it comes from an Authenticator, one of its optional interfaces or a ConnectInterceptor.
	ErrTryAgain = errs.ErrTryAgain
	// ErrSlowConsumer means that a client did not read the data that was sent to it in time.
	ErrSlowConsumer = errs.ErrSlowConsumer
)

// Error is an error with an MQTT reason code. Authenticators, authorizers and interceptors
// return it to choose the code that the client gets. Other errors become a code that depends on
// the interface.
type Error struct {
	ReasonCode packets.ReasonCode
	// Reason is the Reason String for an MQTT 5 client. It should say what to correct. It may
	// be empty, and is not sent to clients that have asked for no Reason Strings.
	Reason string
	// ServerReference is the address of another server for an MQTT 5 client: "host:port", or
	// several of them separated by spaces. It is sent only with the codes Use another server
	// (0x9C) and Server moved (0x9D), in a CONNACK or DISCONNECT.
	ServerReference string
	// Err is the cause, for the log. It is not sent to the client, and may be nil.
	Err error
}

// Error implements error.
func (e *Error) Error() string {
	return (*errs.Error)(e).Error()
}

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }

// ReasonCodeOf returns the reason code in err, or in an error that err wraps. It returns the
// argument otherwise if there is none, or if the code is below 0x80 and so does not stand for a
// failure.
func ReasonCodeOf(err error, otherwise packets.ReasonCode) packets.ReasonCode {
	return errs.ReasonCodeOf(err, otherwise)
}

// The internal packages have their own Error and HeldBack, with the same fields. From here on,
// each matches its counterpart in errors.As, however deeply it is wrapped.
func init() { errs.RegisterPublic(publicError, asInternal) }

// publicError converts an error that has an internal type. It does not unwrap err.
func publicError(err error) error {
	switch e := err.(type) { //nolint:errorlint // wrapped errors convert in errors.As
	case *errs.Error:
		return (*Error)(e)
	case *errs.HeldBack:
		return (*HeldBack)(e)
	}
	return err
}

// asInternal is errors.As for a target of an internal type. It finds public errors too.
func asInternal(err error, target any) (found bool) {
	switch target := target.(type) {
	case **errs.Error:
		e, found := errors.AsType[*Error](err)
		*target = (*errs.Error)(e)
		return found
	case **errs.HeldBack:
		e, found := errors.AsType[*HeldBack](err)
		*target = (*errs.HeldBack)(e)
		return found
	}
	return false
}

// ErrInvalidArgument means that an argument or an option is wrong, so that repeating the call is
// useless. It is wrapped, and the text says what to change.
var ErrInvalidArgument = errs.ErrInvalidArgument

// The errors of the methods that inspect and change clients and nodes. They are wrapped.
var (
	// ErrNoSession means that no node has a session with the ClientID.
	ErrNoSession = errs.ErrNoSession
	// ErrNotConnected means that the client has a session, but no connection.
	ErrNotConnected = errs.ErrNotConnected
	// ErrUnknownNode means that the cluster has no node with the name.
	ErrUnknownNode = errs.ErrUnknownNode
	// ErrNodeRunning means that a node cannot be removed, because it is running.
	ErrNodeRunning = errs.ErrNodeRunning
)
