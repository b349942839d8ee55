package shoalctl

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) bans() *cobra.Command {
	cmd := c.withList("bans", "List, add and remove bans", c.listBans, c.addBan(), c.removeBan())
	cmd.Example = `  shoalctl bans add --client sensor-17 --for 1h --reason "sends too much"
  shoalctl bans add --address 192.0.2.0/24
  shoalctl bans remove --client sensor-17`
	return cmd
}

// banned returns the kind and the name of those whom a ban excludes.
func banned(b api.BanRef) (kind, name string) {
	return flags(map[string]bool{
		"client": b.ClientID != "", "user": b.User != "", "address": b.Address != "",
	}), word(b.ClientID + b.User + b.Address)
}

func ends(b api.Ban) string {
	if b.Until.IsZero() {
		return "never"
	}
	return moment(b.Until)
}

// terms says how long a ban lasts, and why.
func terms(b *api.Ban) string {
	text := "permanently"
	if !b.Until.IsZero() {
		text = "until " + moment(b.Until)
	}
	if b.Reason != "" {
		text += ": " + sentence(b.Reason)
	}
	return text
}

// noteExisting says so if a new ban meets an existing one.
func (c *ctl) noteExisting(e *api.BanEffect, replaces bool) {
	switch {
	case e.Existing == nil || c.json:
	case replaces:
		c.note("This replaces a ban that was set %s.", terms(e.Existing))
	default:
		c.note("It was already banned %s. Only --replace can shorten that ban.",
			terms(e.Existing))
	}
}

func (c *ctl) listBans(name string) *cobra.Command {
	var q api.BanQuery
	cmd := c.command(name+" [SEARCH]", "List the bans", func(ctx context.Context, args []string) error {
		q.Search = args[0]
		return listing[api.Ban]{
			"/bans", &q, &q.Paging, "bans", "KIND NAME ENDS REASON", func(b api.Ban) []any {
				kind, name := banned(b.BanRef)
				return []any{kind, name, ends(b), sentence(cmp.Or(b.Reason, "-"))}
			},
		}.write(ctx, c)
	})
	limitFlag(cmd, &q.Paging)
	return cmd
}

func (c *ctl) banFlags(cmd *cobra.Command, b *api.BanRef) {
	cmd.Flags().StringVar(&b.ClientID, "client", "", "a `ClientID`")
	cmd.Flags().StringVar(&b.User, "user", "", "the `name` of a user")
	cmd.Flags().StringVar(&b.Address, "address", "", "an IP `address` or a network")
	cmd.MarkFlagsOneRequired("client", "user", "address")
	cmd.MarkFlagsMutuallyExclusive("client", "user", "address")
	completeFlag(cmd, "client", c.complete("CLIENT"))
	c.inTenant(cmd)
	cmd.MarkFlagsMutuallyExclusive("tenant", "user", "address") // these bans hold in all tenants
}

// seconds converts the duration of a flag. It rounds up, because 0 means a default.
func seconds(flag string, d time.Duration) (int, error) {
	if d < 0 || d.Seconds() > math.MaxInt32 {
		return 0, exitf(statusUsage, "%s must be from 0 to 68 years", flag)
	}
	return int(math.Ceil(d.Seconds())), nil
}

func (c *ctl) addBan() *cobra.Command {
	var r api.BanRequest
	var duration time.Duration
	var dryRun bool
	cmd := c.command("add", "Disconnect and refuse a ClientID, a user or a network",
		func(ctx context.Context, _ []string) error {
			n, err := seconds("--for", duration)
			if err != nil {
				return err
			}
			r.Seconds = uint32(n) //nolint:gosec // seconds has checked it
			if dryRun {
				return c.previewBan(ctx, &r)
			}
			told, err := c.confirmBan(ctx, &r)
			if err != nil {
				return err
			}
			ban, err := call[api.AddedBan](ctx, c, http.MethodPost, "/bans", r)
			if err != nil {
				return err
			}
			if !told && !c.json && ban.Effect.Summary != "" {
				c.note("%s", sentence(ban.Effect.Summary))
				c.noteExisting(&ban.Effect, r.Replace)
			}
			kind, name := banned(ban.BanRef)
			if ban.Until.IsZero() {
				return c.done(ban, "Banned the %s %s permanently.", kind, name)
			}
			return c.done(ban, "Banned the %s %s until %s.", kind, name, moment(ban.Until))
		})
	c.banFlags(cmd, &r.BanRef)
	cmd.Flags().DurationVar(&duration, "for", 0, "how long, such as 30m (default: until it is removed)")
	cmd.Flags().StringVar(&r.Reason, "reason", "", "`text` for the list, and for MQTT 5 clients")
	cmd.Flags().BoolVar(&r.Replace, "replace", false, "replace an existing ban, even a longer one")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only say which clients the ban would hit")
	return cmd
}

func (c *ctl) previewBan(ctx context.Context, r *api.BanRequest) error {
	e, err := get[api.BanEffect](ctx, c, "/bans/preview", r.BanRef)
	if err != nil {
		return err
	}
	c.noteExisting(&e, r.Replace)
	return c.done(e, "%s Nothing was changed.", sentence(e.Summary))
}

// confirmBan says at a terminal whom a ban hits, and asks whether to add it. A script is not
// stopped. told reports whether the user has seen the clients.
func (c *ctl) confirmBan(ctx context.Context, r *api.BanRequest) (told bool, _ error) {
	if c.yes || !isTerminal(c.in) {
		return false, nil
	}
	e, err := get[api.BanEffect](ctx, c, "/bans/preview", r.BanRef)
	if err != nil {
		return false, nil //nolint:nilerr // the server is older, or the ban gets the same error
	}
	c.note("%s", sentence(e.Summary))
	c.noteExisting(&e, r.Replace)
	kind, name := banned(r.BanRef)
	return true, c.confirm(ctx, "ban the %s %s", kind, name)
}

func (c *ctl) removeBan() *cobra.Command {
	var ref api.BanRef
	cmd := c.command("remove", "Remove a ban", func(ctx context.Context, _ []string) error {
		kind, name := banned(ref)
		if err := c.confirm(ctx, "remove the ban of the %s %s", kind, name); err != nil {
			return err
		}
		return c.act(ctx, http.MethodDelete, "/bans", ref, "Removed the ban of the %s %s.", kind, name)
	})
	cmd.Aliases = []string{"delete", "rm"}
	c.banFlags(cmd, &ref)
	return cmd
}
