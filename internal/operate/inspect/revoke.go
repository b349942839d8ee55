package inspect

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/state/naming"
)

const revokeName = "revoke"

// Revoke ends the logins of a user on all nodes.
func (in *Inspector) Revoke(ctx context.Context, user string) error {
	var u access.User
	u.Tenant, u.Name = naming.SplitTenant(user)
	if u.Name == "" {
		return invalid("the name of the user is empty")
	}
	if err := checkText("the name of the user", user); err != nil {
		return err
	}
	if err := in.begin(ctx); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	// A node that is evicted closes its connections, and its successors get its wills. So all
	// members are asked again after a node has not answered.
	for {
		err := in.revokeOnMembers(limited, u)
		_, isSilent := errors.AsType[*UnansweredError](err)
		if !isSilent || !syncx.Sleep(limited, answerTimeout) {
			return err
		}
	}
}

func (in *Inspector) revokeOnMembers(ctx context.Context, u access.User) error {
	var silent []Unanswered
	var failures []error
	for _, r := range askEach(ctx, in.members(), in.revoke, u) {
		switch {
		case r.err == nil:
		case isInDoubt(r.err):
			silent = append(silent, unanswered(r.node, r.err))
		default:
			failures = append(failures, r.err)
		}
	}
	if len(silent) > 0 {
		return &UnansweredError{silent}
	}
	return errors.Join(failures...)
}

func (in *Inspector) serveRevoke(ctx context.Context, u access.User) (none, error) {
	return none{}, in.b.Revoke(ctx, u)
}
