package shoalctl

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) status() *cobra.Command {
	return c.command("status", "Say whether the cluster is healthy, and what is wrong",
		func(ctx context.Context, _ []string) error {
			s, err := get[api.Status](ctx, c, "/status", nil)
			switch {
			case err != nil:
			case c.json:
				err = c.writeJSON(s)
			default:
				err = c.writeStatus(&s)
			}
			if err == nil && s.Health != "ok" {
				return exitf(statusAttention, "")
			}
			return err
		})
}

func (c *ctl) writeStatus(s *api.Status) error {
	var sum api.Report
	var serving, witnesses, voters, reports int
	drops := make(map[string]uint64)
	refusals := make(map[string]uint64)
	for _, n := range s.Nodes {
		if n.State == "serving" {
			serving++
		}
		if n.Witness {
			witnesses++
		}
		if n.Voter {
			voters++
		}
		if r := n.Report; r != nil {
			reports++
			sum.Connected += r.Connected
			sum.Sessions += r.Sessions
			sum.Subscriptions += r.Subscriptions
			sum.QueuedMessages += r.QueuedMessages
			sum.QueuedBytes += r.QueuedBytes
			sum.MessagesReceived += r.MessagesReceived
			sum.MessagesSent += r.MessagesSent
			sum.RetainedMessages = max(sum.RetainedMessages, r.RetainedMessages)
			for reason, count := range r.Dropped {
				if count > r.Refused[reason] {
					drops[reason] += count - r.Refused[reason]
				}
			}
			for reason, count := range r.Refused {
				refusals[reason] += count
			}
		}
	}
	t := c.table("")
	health := cmp.Or(map[string]string{"ok": "ok"}[s.Health], strings.ToUpper(s.Health))
	if s.Clustered {
		health += fmt.Sprintf(": %d of %s serve clients", serving,
			counted(len(s.Nodes)-witnesses, "node"))
		if witnesses == 1 {
			health += ", beside a witness"
		} else if witnesses > 1 {
			health += fmt.Sprintf(", beside %d witnesses", witnesses)
		}
		if s.Health == "ok" { // otherwise the problems say more
			health += "; " + tolerance(voters-s.Majority)
		}
	} else {
		health += ": a single broker"
	}
	t.row("Health", health)
	for _, p := range s.Problems {
		t.row("Problem", sentence(p))
	}
	for _, w := range s.Warnings {
		t.row("Warning", sentence(w))
	}
	t.row("Clients", fmt.Sprintf("%d connected, %d disconnected with a session, %s", sum.Connected,
		sum.Sessions-sum.Connected, counted(sum.Subscriptions, "subscription")))
	t.row("Messages", fmt.Sprintf("%d received, %d sent, %d queued (%s), %d retained",
		sum.MessagesReceived, sum.MessagesSent, sum.QueuedMessages, size(sum.QueuedBytes),
		sum.RetainedMessages))
	for _, reason := range slices.Sorted(maps.Keys(drops)) {
		t.row("Dropped", fmt.Sprintf("%d for %s", drops[reason], reason))
	}
	for _, reason := range slices.Sorted(maps.Keys(refusals)) {
		t.row("Refused", fmt.Sprintf("%d for %s; publishers keep these messages", refusals[reason],
			reason))
	}
	if s.Clustered {
		t.row("Counted", fmt.Sprintf("by %d of %s, each since its start; not by nodes that have "+
			"failed or left", reports, counted(len(s.Nodes), "node")))
	} else {
		t.row("Counted", "since the start of the broker")
	}
	t.row()
	if err := t.flush(); err != nil {
		return err
	}
	return c.writeNodes(s.Nodes)
}

// tolerance describes a cluster that has spare voters beyond its majority.
func tolerance(spare int) string {
	if spare <= 0 {
		return "the cluster stops if a voter fails"
	}
	return counted(spare, "voter") + " may fail"
}

func (c *ctl) writeNodes(nodes []api.Node) error {
	t := c.table("NODE STATE ROLE FOR CONNECTED SESSIONS LAG HEAP DISK-FREE ADDRESS VERSION")
	for _, n := range nodes {
		role := flags(map[string]bool{
			"leader": n.Leader, "voter": n.Voter && !n.Leader && !n.Witness, "witness": n.Witness,
		})
		r := n.Report
		if r == nil {
			t.row(word(n.Name), strings.ToUpper(n.State), role, since(n.MissingSince),
				"-", "-", "-", "-", "-", word(n.ServerReference), "-")
			continue
		}
		disk := "-"
		if r.DiskBytes > 0 {
			disk = size(r.DiskFree)
		}
		t.row(word(n.Name), n.State, role, span(r.Time.Sub(r.StartedAt).Seconds()), r.Connected,
			r.Sessions, r.Lag, size(r.HeapBytes), disk, word(n.ServerReference), word(r.Version))
	}
	return t.flush()
}

func (c *ctl) nodes() *cobra.Command {
	cmd := c.withList("nodes", "List, drain and remove nodes", c.listNodes, c.removeNode(), c.drain(),
		c.undrain())
	cmd.Aliases = []string{"node"}
	return cmd
}

func (c *ctl) listNodes(name string) *cobra.Command {
	return c.command(name, "List the nodes, also those that are missing",
		func(ctx context.Context, _ []string) error {
			s, err := get[api.Status](ctx, c, "/status", nil)
			switch {
			case err != nil:
				return err
			case c.json:
				return c.writeJSON(s.Nodes)
			}
			return c.writeNodes(s.Nodes)
		})
}

func (c *ctl) removeNode() *cobra.Command {
	cmd := c.command("remove NODE", "Remove a node that has failed or stopped",
		func(ctx context.Context, args []string) error {
			if err := c.confirm(ctx, "remove %s from the cluster", word(args[0])); err != nil {
				return err
			}
			stop := c.progress(func() string { return "Removing " + word(args[0]) })
			out, err := call[struct{}](ctx, c, http.MethodDelete, "/node", api.NodeRef{Node: args[0]})
			stop()
			if err != nil {
				return err
			}
			return c.done(out, "Removed %s from the cluster.", word(args[0]))
		})
	cmd.Aliases = []string{"delete", "rm"}
	return cmd
}

func (c *ctl) drain() *cobra.Command {
	var r api.DrainRequest
	cmd := c.command("drain NODE", "Send a node's clients to the other nodes, before you stop it",
		func(ctx context.Context, args []string) error {
			r.Node = args[0]
			s, err := get[api.Status](ctx, c, "/status", nil)
			if err == nil {
				err = c.confirmDrain(ctx, &s, r.Node)
			}
			if err != nil {
				return err
			}
			stop := c.progress(func() string { return c.drained(ctx, r.Node) })
			out, err := await[struct{}](ctx, c, http.MethodPost, "/node/drain", r)
			stop()
			if err != nil {
				return err
			}
			return c.done(out, "Drained %s. It accepts no clients until it is undrained or restarted.",
				word(r.Node))
		})
	cmd.Flags().Uint32Var(&r.Rate, "rate", 0, "`number` of connections that are closed per second")
	return cmd
}

func (c *ctl) confirmDrain(ctx context.Context, s *api.Status, node string) error {
	if !s.Clustered {
		return exitf(statusUsage, "a single broker has no other node for its clients; stop it instead")
	}
	at := slices.IndexFunc(s.Nodes, func(n api.Node) bool { return n.Name == node })
	if at < 0 {
		return exitf(statusNotFound, "the cluster has no node %s; shoalctl nodes lists them", word(node))
	}
	if s.Nodes[at].Witness {
		return exitf(statusUsage, "%s is a witness, and has no clients; it can be stopped as it is",
			word(node))
	}
	if s.Nodes[at].Report == nil {
		return fmt.Errorf("%s is %s, so it cannot be drained", word(node), s.Nodes[at].State)
	}
	last := ""
	if !slices.ContainsFunc(s.Nodes, func(n api.Node) bool {
		return n.Name != node && n.State == "serving"
	}) {
		last = ", although NO OTHER NODE serves clients"
	}
	return c.confirm(ctx, "disconnect %s from %s, which then accepts none until it is undrained%s",
		counted(s.Nodes[at].Report.Connected, "client"), word(node), last)
}

// drained describes the progress of a drain.
func (c *ctl) drained(ctx context.Context, node string) string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	s, _ := get[api.Status](ctx, c, "/status", nil) // the drain itself reports errors
	for _, n := range s.Nodes {
		if n.Name == node && n.Report != nil {
			return fmt.Sprintf("Draining %s: %s left", word(node), counted(n.Report.Connected, "client"))
		}
	}
	return "Draining " + word(node)
}

func (c *ctl) actions() *cobra.Command {
	return c.command("actions", "List what operators have lately done through this node",
		func(ctx context.Context, _ []string) error {
			return listing[api.Action]{
				"/actions", nil, new(api.Paging), "actions", "TIME BY FROM ACTION DETAILS",
				func(a api.Action) []any {
					if a.Error != "" {
						a.Details += " FAILED: " + a.Error
					}
					return []any{
						moment(a.Time), word(a.By), a.Address, a.Action, sentence(a.Details),
					}
				},
			}.write(ctx, c)
		})
}

func (c *ctl) dashboard() *cobra.Command {
	return c.command("dashboard", "Write a link that opens the dashboard; it contains your token",
		func(ctx context.Context, _ []string) error {
			if _, err := get[api.Caller](ctx, c, "/caller", nil); err != nil {
				return err
			}
			if c.conn.token == "" {
				return c.conn.needsToken()
			}
			link := c.conn.server + "/#token=" + url.QueryEscape(c.conn.token)
			return c.done(map[string]string{"url": link}, "%s", link)
		})
}
