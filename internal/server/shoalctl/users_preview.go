package shoalctl

import (
	"context"
	"net/http"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func dryRunFlag(cmd *cobra.Command, dryRun *bool) {
	cmd.Flags().BoolVar(dryRun, "dry-run", false, "only say how many clients the change would affect")
}

// preview says how many clients a change affects, and reports whether to make it. At a terminal it
// asks first if clients would lose something; a script is not stopped.
func (c *ctl) preview(ctx context.Context, change api.UserChange, dryRun bool) (bool, error) {
	e, err := call[api.UserEffect](ctx, c, http.MethodPost, "/users/preview", change)
	switch {
	case dryRun && err == nil:
		return false, c.done(e, "%s Nothing was changed.", escaped(e.Summary))
	case dryRun:
		return false, err
	case err != nil:
		return true, nil //nolint:nilerr // the server is older, or the change gets the same error
	case e.Clients > 0 || e.Partial:
		c.note("%s", escaped(e.Summary))
	}
	if e.Losing+e.Disconnected > 0 && isTerminal(c.in) {
		err = c.confirm(ctx, "take effect on all nodes at once")
	}
	return err == nil, err
}

// noteDisconnects says how many clients a user has, before a change that disconnects them.
func (c *ctl) noteDisconnects(ctx context.Context, name string) {
	change := api.UserChange{User: &api.NamedUserFields{Name: name}}
	change.User.Disabled = new(true)
	// After an error, the server is older, or the error comes again with the change.
	e, _ := call[api.UserEffect](ctx, c, http.MethodPost, "/users/preview", change)
	if e.Clients > 0 {
		c.note("%s", escaped(e.Summary))
	}
}
