package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/packets"
)

// An Authenticator that cannot decide, for example because its database is down, keeps all new
// clients out. So the log and the status name its error. The error of a refusal stays out of both,
// because it may quote what the client has sent.

// authFailureLasts is how long the status names an error if no further client tries to log in.
const authFailureLasts = 2 * time.Minute

// authFailure is the error of an Authenticator that could not decide.
type authFailure struct {
	error
	text string // for operators
	at   time.Time
}

func (f *authFailure) Unwrap() error { return f.error }

// NotAsked marks an error of Access.Authenticate or Access.Begin that does not come from the
// Authenticator.
func NotAsked(err error) error { return notAsked{err} }

type notAsked struct{ error }

func (e notAsked) Unwrap() error { return e.error }

// authResult records the result of an Authenticator, and returns the error for the client.
func (b *Broker) authResult(ctx context.Context, err error) error {
	var refusal error
	if err != nil {
		refusal = errs.WithCode(errs.FromHook(err), packets.NotAuthorized)
	}
	_, wasNotAsked := errors.AsType[notAsked](err)
	hasClientLeft := err != nil && errors.Is(ctx.Err(), context.Canceled)
	switch code := errs.ReasonCodeOf(refusal, packets.Success); {
	case code == packets.ServerBusy, wasNotAsked, hasClientLeft:
		return refusal // none of these says whether the Authenticator works
	case code != packets.ServerUnavailable:
		if b.authFailure.Load() != nil {
			b.authFailure.Store(nil)
		}
		return refusal
	}
	text := redact.Text(redact.For(b.log.Handler(), err.Error()))
	f := &authFailure{refusal, fmt.Sprintf("%.500s", text), time.Now()}
	b.authFailure.Store(f)
	return f
}
