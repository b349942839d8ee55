package engine

import (
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/broker/checks"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/packets"
)

// warnRefused counts a refused CONNECT for the log, unless it is malformed or the client is only
// sent to another node. Of the error it logs the Reason String, which is meant for the client and
// so has no secret.
func (c *Conn) warnRefused(code packets.ReasonCode, err error) {
	if _, malformed := errors.AsType[*packets.Error](err); malformed ||
		code == packets.UseAnotherServer || code == packets.ServerMoved ||
		code == packets.ServerShuttingDown {
		return
	}
	if c.local != nil && errors.Is(err, ErrSuperseded) {
		return // the nodes compete for the session of a bridge, and those that lose stand by
	}
	c.b.refusalWarnings.Add(code.String(), c.clientID, c.refusalDetail(err))
}

// refusalDetail returns the client's address, why it was refused, and the remedy if there is one.
func (c *Conn) refusalDetail(err error) string {
	detail := fmt.Sprint(c.remote)
	if reason := errs.ReasonStringOf(err); reason != "" {
		detail += ": " + reason
	}
	if failure, ok := errors.AsType[*checks.Failure](err); ok {
		detail += "; the Authenticator fails: " + failure.Text()
	}
	if outside, ok := errors.AsType[*ipnet.OutsideError](err); ok {
		detail += "; in fact, " + outside.Error()
	}
	switch remains, ok := errors.AsType[*creatorRemains](err); {
	case ok:
		detail += "; " + remains.remedy
	case errors.Is(err, ErrOtherPrincipal):
		detail += "; use another ClientID, or delete the session"
	case errors.Is(err, limits.ErrNoMemory):
		detail += "; see " + health.MemorySetting
	case errors.Is(err, admission.ErrNoFiles):
		detail += "; " + admission.FileLimitRemedy()
	}
	return detail
}
