package shoalctl

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal/internal/base/syncx"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) rebalance() *cobra.Command {
	var r api.RebalanceRequest
	var detach bool
	cmd := c.command("rebalance", "Even out the clients of the nodes, as after a restart",
		func(ctx context.Context, _ []string) error {
			s, err := call[api.Rebalance](ctx, c, http.MethodPost, "/rebalance",
				api.RebalanceRequest{Rate: r.Rate, DryRun: true})
			switch {
			case err != nil:
				return err
			case r.DryRun:
				return c.writeRebalance(&s)
			case s.Remaining == 0:
				return c.endRebalance(&s)
			}
			if err := c.confirm(ctx, "disconnect %s, and more if they do not go where they are sent",
				counted(s.Remaining, "client")); err != nil {
				return err
			}
			s, err = call[api.Rebalance](ctx, c, http.MethodPost, "/rebalance", r)
			if err != nil {
				return err
			}
			if detach {
				return c.writeRebalance(&s)
			}
			return c.followRebalance(ctx, s)
		})
	cmd.Long = cmd.Short + ".\n\nIt waits for the end, and has the exit status 6 if the nodes are " +
		"not even then. After Ctrl-C the\nrebalance goes on; \"shoalctl rebalance stop\" ends it."
	f := cmd.Flags()
	f.Uint32Var(&r.Rate, "rate", 0, "most connections that are closed per second, a `number` (default 100)")
	f.BoolVar(&r.DryRun, "dry-run", false, "only show the plan")
	f.BoolVar(&detach, "no-wait", false, "return when it has started")
	cmd.AddCommand(
		c.askRebalance("status", "Describe the rebalance that is running, or the last one",
			http.MethodGet),
		c.askRebalance("stop", "Stop the rebalance; clients stay where they are", http.MethodDelete))
	return cmd
}

func (c *ctl) askRebalance(use, short, method string) *cobra.Command {
	return c.command(use, short, func(ctx context.Context, _ []string) error {
		s, err := call[api.Rebalance](ctx, c, method, "/rebalance", nil)
		if err != nil {
			return err
		}
		return c.writeRebalance(&s)
	})
}

// followRebalance shows the progress of a rebalance until it has ended.
func (c *ctl) followRebalance(ctx context.Context, s api.Rebalance) (err error) {
	var summary atomic.Pointer[string]
	summary.Store(new(s.Summary))
	stop := c.progress(func() string { return "Rebalancing: " + sentence(*summary.Load()) })
	for began, answered := s.StartedAt, time.Now(); s.Running && err == nil; {
		if !syncx.Sleep(ctx, 250*time.Millisecond) {
			break
		}
		switch now, failed := get[api.Rebalance](ctx, c, "/rebalance", nil); {
		case failed != nil && time.Since(answered) > c.timeout:
			err = failed
		case failed != nil: // a busy node may miss one request
		case !now.StartedAt.Equal(began):
			err = fmt.Errorf("the rebalance has ended, because %s has stopped, or another one has "+
				"followed it", word(s.Node))
		default:
			s = now
			answered = time.Now()
			summary.Store(&now.Summary)
		}
	}
	stop()
	if ctx.Err() != nil {
		c.note("The rebalance goes on; \"shoalctl rebalance stop\" ends it.")
		return ctx.Err()
	}
	if err != nil {
		return err
	}
	return c.endRebalance(&s)
}

func (c *ctl) endRebalance(s *api.Rebalance) error {
	if err := c.writeRebalance(s); err != nil || s.Even {
		return err
	}
	return exitf(statusAttention, "")
}

func (c *ctl) writeRebalance(s *api.Rebalance) error {
	if c.json {
		return c.writeJSON(s)
	}
	t := c.table("")
	switch {
	case s.Running:
		t.row("Running since " + moment(s.StartedAt) + ": " + sentence(s.Summary) + ".")
	case !s.EndedAt.IsZero():
		t.row("Ended at " + moment(s.EndedAt) + ": " + sentence(s.Summary) + ".")
	case len(s.Nodes) > 0:
		t.row("Plan: " + sentence(s.Summary) + ".")
	default:
		t.row("Nothing: " + sentence(s.Summary) + ".")
	}
	if len(s.Nodes) > 0 {
		t.row("\nNODE", "BEFORE", "NOW", "TARGET", "DISCONNECTED")
	}
	for _, n := range s.Nodes {
		t.row(word(n.Name), n.Before, n.Connected, n.Target, n.Disconnected)
	}
	return t.flush()
}

func (c *ctl) undrain() *cobra.Command {
	return c.command("undrain NODE", "Let a drained node accept clients again",
		func(ctx context.Context, args []string) error {
			return c.act(ctx, http.MethodDelete, "/node/drain", api.NodeRef{Node: args[0]},
				"%s accepts clients. \"shoalctl rebalance\" sends it its share.", word(args[0]))
		})
}
