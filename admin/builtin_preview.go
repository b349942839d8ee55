package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/auth/builtin"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c usersCall) preview(ctx context.Context, in api.UserChange) (api.UserEffect, error) {
	var change builtin.Change
	var errs [3]error
	if in.User != nil {
		u, err := c.users.Get(ctx, in.User.Name)
		if err != nil {
			return api.UserEffect{}, err
		}
		change.User = &u
		errs[0] = setUserFields(&u, &in.User.UserFields)
	}
	if in.Group != nil {
		change.Group = new(builtin.Group)
		*change.Group, errs[1] = c.changedGroup(ctx, in.Group)
	}
	if in.Policy != nil {
		change.Policy = new(builtin.Policy)
		*change.Policy, errs[2] = policyOf(in.Policy)
	}
	if err := errors.Join(errs[:]...); err != nil {
		return api.UserEffect{}, err
	}
	e, err := c.users.Preview(ctx, change)
	return api.UserEffect{
		Clients: e.Clients, Disconnected: e.Disconnected, Losing: e.Losing, Partial: e.Partial,
		Summary: effectText(e),
	}, err
}

func effectText(e builtin.Effect) string {
	text := "This affects "
	if e.Partial {
		text += "at least "
	}
	text += fmt.Sprint(e.Clients, " client")
	if e.Clients != 1 {
		text += "s"
	}
	if e.Disconnected > 0 {
		text += fmt.Sprintf("; %d would be disconnected", e.Disconnected)
	}
	if e.Losing > 0 {
		text += fmt.Sprintf("; %d would have a subscription that is no longer allowed", e.Losing)
	}
	return text + "."
}
