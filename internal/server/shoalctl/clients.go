package shoalctl

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) clients() *cobra.Command {
	cmd := c.withList("clients", "Find, describe and disconnect clients", c.listClients,
		c.showClient(), c.queue(), c.disconnect(), c.deleteSession(), c.clearQueue(), c.subscribe(),
		c.unsubscribe())
	cmd.Aliases = []string{"client"}
	cmd.Example = `  shoalctl clients sensor          # those whose ClientID, user or address contains "sensor"
  shoalctl clients --min-queued 100
  shoalctl clients --sort rate -n 10
  shoalctl clients show sensor-17
  shoalctl clients disconnect sensor-17 --reason "restart, please"`
	return cmd
}

func (c *ctl) listClients(name string) *cobra.Command {
	var q api.ClientQuery
	cmd := c.command(name+" [SEARCH]", "List the sessions of all nodes",
		func(ctx context.Context, args []string) error {
			q.Search = cmp.Or(args[0], q.Search)
			heading := "CLIENT NODE STATE FOR USER ADDRESS SUBS QUEUED IN-FLIGHT DROPPED"
			if q.Sort == "rate" {
				heading += " MESSAGES/S"
			}
			return listing[api.Client]{
				"/clients", &q, &q.Paging, "clients", heading + " TENANT",
				func(i api.Client) []any {
					state := i.State
					if i.Ban != nil {
						state += ",banned"
					}
					row := []any{
						word(ownID(i)), word(i.Node), state, since(changedAt(i)), word(i.User),
						word(i.Address), i.Subscriptions, i.Queued, i.InFlight, i.Dropped,
					}
					if q.Sort == "rate" {
						row = append(row, fmt.Sprintf("%.1f", i.MessageRate))
					}
					return append(row, word(i.Tenant))
				},
			}.write(ctx, c)
		})
	f := cmd.Flags()
	f.StringVar(&q.Search, "search", "", "`part` of the ClientID, the user or the address, as SEARCH")
	f.StringVar(&q.Prefix, "prefix", "", "`prefix` of the ClientID; faster than a search")
	f.StringVar(&q.User, "user", "", "`name` of the user")
	f.StringVar(&q.Address, "address", "", "IP `address` or network, such as 192.0.2.0/24")
	f.StringVar(&q.State, "state", "", "`state`: connected or disconnected")
	f.IntVar(&q.MinQueued, "min-queued", 0, "least `number` of messages, queued or in flight")
	f.StringVar(&q.Sort, "sort", "", "`order`: queued, dropped or rate, the most first; use it with --limit")
	completeFlag(cmd, "sort", cobra.FixedCompletions([]string{"queued", "dropped", "rate"}, noFiles))
	c.tenantFlag(cmd, &q.Tenant, "only those of this `tenant`")
	c.nodeFlag(cmd, &q.Node)
	limitFlag(cmd, &q.Paging)
	completeFlag(cmd, "state", cobra.FixedCompletions([]string{"connected", "disconnected"}, noFiles))
	return cmd
}

func (c *ctl) nodeFlag(cmd *cobra.Command, node *string) {
	cmd.Flags().StringVar(node, "node", "", "only those on this `node`")
	completeFlag(cmd, "node", c.complete("NODE"))
}

// ownID returns the ClientID as the client knows it.
func ownID(c api.Client) string { return cmp.Or(c.OwnID, c.ClientID) }

// changedAt returns since when a client has its state.
func changedAt(c api.Client) time.Time {
	if c.State == "connected" {
		return c.ConnectedAt
	}
	return c.DisconnectedAt
}

func (c *ctl) showClient() *cobra.Command {
	var q api.ClientRequest
	cmd := c.command("show CLIENT", "Describe a client: connection, subscriptions, queue and drops",
		func(ctx context.Context, args []string) error {
			q.ClientID = args[0]
			q.Ended = true
			d, err := get[api.ClientDetail](ctx, c, "/client", q)
			switch {
			case err != nil:
				return err
			case c.json:
				return c.writeJSON(d)
			}
			t := c.table("")
			c.tenant, _ = shoal.SplitTenant(d.ClientID)
			describeConnection(t, &d)
			c.describeSession(t, &d)
			return t.flush()
		})
	cmd.Aliases = []string{"get", "describe"}
	cmd.Flags().BoolVar(&q.Payloads, "payloads", false, "show the payload of the will")
	return c.inTenant(cmd)
}

func describeConnection(t table, d *api.ClientDetail) {
	t.row("Client", quoted(shortened(ownID(d.Client), maxText)))
	state := d.State
	if at := changedAt(d.Client); !at.IsZero() {
		state += fmt.Sprintf(" since %s (%s)", moment(at), since(at))
	}
	if d.DisconnectReason != "" {
		state += ": " + sentence(d.DisconnectReason)
	}
	t.row("State", state)
	if d.Ban != nil {
		kind, name := banned(d.Ban.BanRef)
		t.row("Banned", fmt.Sprintf("%s (the %s %s)", terms(d.Ban), kind, name))
	}
	for _, fact := range [][2]string{
		{"Node", d.Node},
		{"User", d.User},
		{"Tenant", d.Tenant},
		{"Address", d.Address},
		{"Listener", d.Listener},
	} {
		if fact[1] != "" {
			t.row(fact[0], word(fact[1]))
		}
	}
	if d.Protocol != "" {
		t.row("Protocol", fmt.Sprintf("MQTT %s, clean start %t, keep alive %d s", d.Protocol,
			d.CleanStart, d.KeepAlive))
		t.row("From the client", fmt.Sprintf("%d messages, %s", d.MessagesReceived,
			size(d.BytesReceived)))
		t.row("To the client", fmt.Sprintf("%d messages, %s", d.MessagesSent, size(d.BytesSent)))
	}
	if n := d.Connection; n != nil {
		t.row("Connection", fmt.Sprintf("TLS %t, last heard %s ago, %s unread, Receive Maximum %d",
			n.TLS, since(n.LastReceivedAt), size(n.OutboxBytes), n.ReceiveMaximum))
		if n.MaximumPacketSize > 0 {
			t.row("Largest packet", size(n.MaximumPacketSize))
		}
		if n.MountPoint != "" {
			t.row("Mount point", word(n.MountPoint))
		}
	}
}

func (c *ctl) describeSession(t table, d *api.ClientDetail) {
	switch {
	case d.State == "ended":
		t.row("Session ended", moment(d.ExpiresAt))
	case !d.ExpiresAt.IsZero():
		t.row("Session ends", moment(d.ExpiresAt))
	case d.SessionExpiry == 0:
		t.row("Session ends", "with the connection")
	case d.SessionExpiry == math.MaxUint32:
		t.row("Session ends", "never")
	default:
		t.row("Session ends", span(float64(d.SessionExpiry))+" after the connection")
	}
	queue := fmt.Sprintf("%d waiting and %d in flight, %s", d.Queued, d.InFlight,
		size(d.QueuedBytes))
	switch {
	case d.State == "ended":
	case d.QueueLimit > 0 && d.QueueBytesLimit > 0:
		queue += fmt.Sprintf("; limits %d and %s", d.QueueLimit, size(d.QueueBytesLimit))
	case d.QueueLimit > 0:
		queue += "; limit " + counted(d.QueueLimit, "message")
	case d.QueueBytesLimit > 0:
		queue += "; limit " + size(d.QueueBytesLimit)
	default:
		queue += "; limited only by the space for all queues"
	}
	if d.Queued+d.InFlight > 0 {
		queue += "; the oldest for at least " + span(d.OldestAge)
	}
	t.row("Queue", queue)
	if w := d.Will; w != nil {
		t.row("Will", fmt.Sprintf("%s, QoS %d, retain %t, %s, delay %s %s", c.own(w.Topic), w.QoS,
			w.Retain, size(w.Size), span(d.WillDelay), preview(w.Payload, 200)))
	}
	for _, s := range d.Subscribed {
		line := fmt.Sprintf("%s, QoS %d", c.own(s.Filter), s.QoS)
		if o := options(s); o != "-" {
			line += ", " + o
		}
		t.row("Subscription", line)
	}
	if rest := d.Subscriptions - len(d.Subscribed); rest > 0 {
		t.row("", fmt.Sprintf("and %d more; shoalctl subscriptions --client lists all", rest))
	} else if d.Subscriptions == 0 {
		t.row("Subscription", "none")
	}
	for _, r := range d.Refused {
		t.row("Refused",
			fmt.Sprintf("%s, %s ago: %s", c.own(r.Filter), since(r.At), sentence(r.Reason)))
	}
	for _, drop := range d.Drops {
		t.row("Dropped", dropped(drop))
	}
}

func dropped(d api.Drop) string {
	text := fmt.Sprintf("%d for %s, the last %s ago", d.Count, d.Reason, since(d.LastAt))
	if d.LastTopic != "" {
		text += " on " + word(d.LastTopic)
	}
	return text
}

func options(s api.Subscription) string {
	return flags(map[string]bool{
		"no-local": s.NoLocal, "retain-as-published": s.RetainAsPublished, "suspended": s.Suspended,
		fmt.Sprint("retain-handling=", s.RetainHandling): s.RetainHandling != 0,
		fmt.Sprint("id=", s.Identifier):                  s.Identifier != 0,
	})
}

func age(m api.Message) string {
	if m.AgeIsMinimum {
		return ">" + span(m.Age)
	}
	return span(m.Age)
}

// withPayload adds the column for payloads to a list of messages.
func withPayload[T any](l listing[T], payload func(T) api.Payload) listing[T] {
	row := l.row
	l.heading += " PAYLOAD"
	l.row = func(item T) []any { return append(row(item), preview(payload(item), 60)) }
	return l
}

func (c *ctl) queue() *cobra.Command {
	var q api.QueueQuery
	cmd := c.command("queue CLIENT", "List the messages that wait for a client",
		func(ctx context.Context, args []string) error {
			q.ClientID = args[0]
			l := listing[api.QueuedMessage]{
				"/client/messages", &q, &q.Paging, "messages", "TOPIC STATE QOS SIZE AGE PUBLISHER",
				func(m api.QueuedMessage) []any {
					state := flags(map[string]bool{"in-flight": m.InFlight, "waiting": !m.InFlight})
					return []any{
						c.own(m.Topic), state, m.QoS, size(m.Size), age(m.Message),
						c.own(m.Publisher),
					}
				},
			}
			if q.Payloads {
				l = withPayload(l, func(m api.QueuedMessage) api.Payload { return m.Payload })
			}
			return l.write(ctx, c)
		})
	cmd.Flags().BoolVar(&q.Payloads, "payloads", false, "show payloads")
	limitFlag(cmd, &q.Paging)
	return c.inTenant(cmd)
}

func (c *ctl) disconnect() *cobra.Command {
	var r api.DisconnectRequest
	cmd := c.command("disconnect CLIENT", "Close a client's connection; it may connect again",
		func(ctx context.Context, args []string) error {
			r.ClientID = args[0]
			return c.act(ctx, http.MethodPost, "/client/disconnect", r, "Disconnected %s.",
				word(r.ClientID))
		})
	cmd.Aliases = []string{"kick"}
	f := cmd.Flags()
	f.Uint8Var(&r.ReasonCode, "code", 0, "reason `code` for MQTT 5 (default 0x98, Administrative action)")
	f.StringVar(&r.Reason, "reason", "", "`text` for MQTT 5 clients")
	f.StringVar(&r.ServerReference, "server-reference", "", "`address` for the codes 0x9C and 0x9D")
	return c.inTenant(cmd)
}

func (c *ctl) deleteSession() *cobra.Command {
	cmd := c.command("delete CLIENT", "Disconnect a client, and delete its session",
		func(ctx context.Context, args []string) error {
			ref := api.ClientRef{ClientID: args[0]}
			d, err := get[api.Client](ctx, c, "/client", ref)
			if err == nil {
				err = c.confirm(ctx, "delete the session of %s, with %s and %s", word(d.ClientID),
					counted(d.Subscriptions, "subscription"), counted(d.Queued+d.InFlight, "message"))
			}
			if err != nil {
				return err
			}
			return c.act(ctx, http.MethodDelete, "/client", ref, "Deleted the session of %s.",
				word(d.ClientID))
		})
	return c.inTenant(cmd)
}

func (c *ctl) clearQueue() *cobra.Command {
	cmd := c.command("clear CLIENT", "Drop the messages that wait for a client",
		func(ctx context.Context, args []string) error {
			ref := api.ClientRef{ClientID: args[0]}
			d, err := get[api.Client](ctx, c, "/client", ref)
			if err == nil {
				err = c.confirm(ctx, "drop up to %s for %s", counted(d.Queued+d.InFlight, "message"),
					word(d.ClientID))
			}
			if err != nil {
				return err
			}
			n, err := call[api.Count](ctx, c, http.MethodDelete, "/client/messages", ref)
			if err != nil {
				return err
			}
			return c.done(n, "Dropped %s.", counted(n.Count, "message"))
		})
	return c.inTenant(cmd)
}

func (c *ctl) subscribe() *cobra.Command {
	var r api.SubscribeRequest
	cmd := c.command("subscribe CLIENT FILTER", "Add a subscription to a client's session",
		func(ctx context.Context, args []string) error {
			r.ClientID, r.Filter = args[0], args[1]
			return c.act(ctx, http.MethodPost, "/client/subscriptions", r, "Subscribed %s to %s.",
				word(r.ClientID), word(r.Filter))
		})
	f := cmd.Flags()
	f.Uint8VarP(&r.QoS, "qos", "q", 1, "maximum `QoS` of the messages")
	f.BoolVar(&r.NoLocal, "no-local", false, "the client does not get its own messages")
	f.BoolVar(&r.RetainAsPublished, "retain-as-published", false, "messages keep their flag RETAIN")
	f.Uint8Var(&r.RetainHandling, "retain-handling", 0,
		"`value` 0 sends retained messages, 1 only for a new subscription, 2 never")
	return c.inTenant(cmd)
}

func (c *ctl) unsubscribe() *cobra.Command {
	cmd := c.command("unsubscribe CLIENT FILTER", "End a subscription of a client",
		func(ctx context.Context, args []string) error {
			err := c.confirm(ctx, "end the subscription of %s to %s", word(args[0]), word(args[1]))
			if err != nil {
				return err
			}
			return c.act(ctx, http.MethodDelete, "/client/subscriptions",
				api.UnsubscribeRequest{ClientID: args[0], Filter: args[1]},
				"Unsubscribed %s from %s.", word(args[0]), word(args[1]))
		})
	return c.inTenant(cmd)
}
