package access

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/packets"
)

// An Authenticator that cannot decide, for example because its database is down, keeps all new
// clients out. So the log and the status name its error. The error of a refusal stays out of both,
// because it may quote what the client has sent.

// CheckFailure is the error of an Authenticator that could not decide.
type CheckFailure struct {
	error
	text string // for operators
	at   time.Time
}

// Text returns the error of the Authenticator, without secrets.
func (f *CheckFailure) Text() string { return f.text }

func (f *CheckFailure) Unwrap() error { return f.error }

// NotAsked marks an error of Access.Authenticate or Access.Begin that does not come from the
// Authenticator.
func NotAsked(err error) error { return notAsked{err} }

type notAsked struct{ error }

func (e notAsked) Unwrap() error { return e.error }

// checkTracker knows whether the Authenticator works. The broker has another one for the
// Authorizer, and one for the Reviewer.
type checkTracker struct {
	failure atomic.Pointer[CheckFailure] // nil while it does
}

// Result records the result of an Authenticator, and returns the error for the client.
func (l *checkTracker) Result(ctx context.Context, err error, log *slog.Logger) error {
	var refusal error
	if err != nil {
		refusal = errs.WithCode(errs.FromAuth(err), packets.NotAuthorized)
	}
	_, wasNotAsked := errors.AsType[notAsked](err)
	hasClientLeft := err != nil && errors.Is(ctx.Err(), context.Canceled)
	switch code := errs.ReasonCodeOf(refusal, packets.Success); {
	case code == packets.ServerBusy, wasNotAsked, hasClientLeft:
		return refusal // none of these says whether the Authenticator works
	case code != packets.ServerUnavailable:
		if l.failure.Load() != nil {
			l.failure.Store(nil)
		}
		return refusal
	}
	f := &CheckFailure{refusal, FailureText(err, log), time.Now()}
	l.failure.Store(f)
	return f
}

// FailureText returns an error for operators, without secrets.
func FailureText(err error, log *slog.Logger) string {
	return fmt.Sprintf("%.500s", redact.Text(redact.For(log.Handler(), err.Error())))
}

// Failure returns the error that keeps clients out, or nil.
func (l *checkTracker) Failure() *CheckFailure {
	if f := l.failure.Load(); f != nil && time.Since(f.at) < FailureLasts {
		return f
	}
	return nil
}
