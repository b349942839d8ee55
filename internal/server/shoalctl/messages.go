package shoalctl

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/topics"
)

func (c *ctl) retained() *cobra.Command {
	cmd := c.withList("retained", "List, read and delete retained messages", c.listRetained,
		c.getRetained(), c.tree(), c.deleteRetained())
	cmd.Example = `  shoalctl retained 'plant/#' --payloads
  shoalctl retained tree plant
  shoalctl retained delete 'plant/7/#'`
	return cmd
}

func (c *ctl) listRetained(name string) *cobra.Command {
	var q api.RetainedQuery
	cmd := c.command(name+" [FILTER]", "List retained messages",
		func(ctx context.Context, args []string) error {
			q.Filter = args[0]
			l := listing[api.Message]{
				"/retained", &q, &q.Paging, "retained messages", "TOPIC QOS SIZE AGE PUBLISHER",
				func(m api.Message) []any {
					return []any{c.own(m.Topic), m.QoS, size(m.Size), age(m), c.own(m.Publisher)}
				},
			}
			if q.Payloads {
				l = withPayload(l, func(m api.Message) api.Payload { return m.Payload })
			}
			return l.write(ctx, c)
		})
	cmd.Flags().BoolVar(&q.Payloads, "payloads", false, "show payloads")
	limitFlag(cmd, &q.Paging)
	return c.inTenant(cmd)
}

func (c *ctl) getRetained() *cobra.Command {
	cmd := c.command("get TOPIC", "Write the payload of one retained message",
		func(ctx context.Context, args []string) error {
			if err := topics.ValidateName(args[0]); err != nil {
				return exitf(statusUsage, "%v", err)
			}
			page, err := get[api.Page[api.Message]](ctx, c, "/retained",
				api.RetainedQuery{Filter: args[0], Payloads: true})
			if err != nil {
				return err
			}
			if len(page.Items) == 0 {
				return exitf(statusNotFound, "%s has no retained message", word(args[0]))
			}
			return c.writePayload(page.Items[0], &page.Items[0])
		})
	return c.inTenant(cmd)
}

// writePayload writes the bytes of a payload, or a text for a terminal, or the result as JSON.
func (c *ctl) writePayload(result any, m *api.Message) (err error) {
	if c.json || isTerminal(c.out) {
		err = c.done(result, "%s", preview(m.Payload, 2*m.Size+len("hex:")))
	} else {
		_, err = c.out.Write(m.Data())
	}
	if err == nil && len(m.Data()) < m.Size {
		return fmt.Errorf("these are only the first %s of %s; an MQTT client gets all",
			size(len(m.Data())), size(m.Size))
	}
	return err
}

func (c *ctl) tree() *cobra.Command {
	var q api.LevelQuery
	cmd := c.command("tree [TOPIC]", "Count the retained messages in each level below a topic",
		func(ctx context.Context, args []string) error {
			q.Prefix = args[0]
			if q.Prefix != "" && !strings.HasSuffix(q.Prefix, "/") {
				q.Prefix += "/"
			}
			return listing[api.Level]{
				"/retained/levels", &q, &q.Paging, "levels", "TOPIC MESSAGES SIZE CHILDREN",
				func(l api.Level) []any {
					return []any{c.own(l.Topic), l.Messages, size(l.Bytes), l.Children}
				},
			}.write(ctx, c)
		})
	limitFlag(cmd, &q.Paging)
	return c.inTenant(cmd)
}

func (c *ctl) deleteRetained() *cobra.Command {
	var dryRun bool
	cmd := c.command("delete FILTER", "Delete the retained messages that match a filter",
		func(ctx context.Context, args []string) error {
			ref := api.FilterRef{Filter: args[0]}
			if dryRun || !c.yes {
				n, err := get[api.Count](ctx, c, "/retained/count", ref)
				if err != nil {
					return err
				}
				what := counted(n.Count, "retained message")
				if dryRun || n.Count == 0 {
					return c.done(n, "%s matches %s. Nothing was deleted.", word(ref.Filter), what)
				}
				err = c.confirm(ctx, "delete %s under %s", what, word(ref.Filter))
				if err != nil {
					return err
				}
			}
			stop := c.progress(func() string { return "Deleting" })
			n, err := await[api.Count](ctx, c, http.MethodDelete, "/retained", ref)
			stop()
			if err != nil {
				return err
			}
			return c.done(n, "Deleted %s.", counted(n.Count, "retained message"))
		})
	cmd.Aliases = []string{"remove", "rm"}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only count them")
	return c.inTenant(cmd)
}

// maxPublish is the largest payload that fits into a request, in base64 and beside a topic.
const maxPublish = 700 << 10

func (c *ctl) publish() *cobra.Command {
	var r api.PublishRequest
	var file string
	var expiry time.Duration
	var properties []string
	cmd := c.command("publish TOPIC [PAYLOAD]", "Publish a message",
		func(ctx context.Context, args []string) error {
			n, err := seconds("--expiry", expiry)
			if err != nil {
				return err
			}
			r.Topic = args[0]
			r.Expiry = uint32(n) //nolint:gosec // seconds has checked it
			r.Binary, err = c.payload(args[1], file)
			if err != nil {
				return exitf(statusUsage, "%v", err)
			}
			for _, p := range properties {
				name, value, ok := strings.Cut(p, "=")
				if !ok {
					return exitf(statusUsage, "--property %q: write NAME=VALUE", p)
				}
				r.UserProperties = append(r.UserProperties,
					api.UserProperty{Name: name, Value: value})
			}
			if r.Retain && len(r.Binary) == 0 {
				return c.publishDeletion(ctx, &r)
			}
			return c.act(ctx, http.MethodPost, "/publish", r, "Published %s to %s.",
				size(len(r.Binary)), word(r.Topic))
		})
	cmd.Aliases = []string{"pub"}
	f := cmd.Flags()
	f.Uint8VarP(&r.QoS, "qos", "q", 1, "`QoS` of the message")
	f.BoolVarP(&r.Retain, "retain", "r", false, "retain the message")
	f.StringVarP(&file, "file", "f", "", "read the payload from this `file`; - is standard input")
	f.DurationVar(&expiry, "expiry", 0, "Message Expiry Interval, such as 10m")
	f.StringVar(&r.ContentType, "content-type", "", "Content `Type`")
	f.StringVar(&r.ResponseTopic, "response-topic", "", "Response `Topic`")
	f.StringArrayVar(&properties, "property", nil, "User Property as `NAME=VALUE`; may be repeated")
	return c.inTenant(cmd)
}

// publishDeletion publishes a retained message without a payload [MQTT-3.3.1-6].
func (c *ctl) publishDeletion(ctx context.Context, r *api.PublishRequest) error {
	topic := word(r.Topic)
	err := c.confirm(ctx, "delete the retained message of %s, as the payload is empty", topic)
	if err != nil {
		return err
	}
	result, err := call[api.Published](ctx, c, http.MethodPost, "/publish", r)
	switch {
	case err != nil:
		return err
	case result.DeletedRetained:
		return c.done(result, "Deleted the retained message of %s.", topic)
	}
	return c.done(result, "Published an empty message; %s has no retained message now.", topic)
}

// payload returns the text, or the contents of the file.
func (c *ctl) payload(text, file string) ([]byte, error) {
	if file == "" {
		return []byte(text), nil
	}
	if text != "" {
		return nil, exitf(statusUsage, "give PAYLOAD or --file, not both")
	}
	in, err := c.open(file)
	if err != nil {
		return nil, err
	}
	defer func() { _ = in.Close() }()
	data, err := io.ReadAll(io.LimitReader(in, maxPublish+1))
	if len(data) > maxPublish {
		return nil, fmt.Errorf("the payload has more than %s; use an MQTT client", size(maxPublish))
	}
	return data, err
}

// open opens a file, or standard input for "-".
func (c *ctl) open(path string) (io.ReadCloser, error) {
	if path == "-" {
		return io.NopCloser(c.in), nil
	}
	return os.Open(path) //nolint:gosec // the user has named it
}

var verdicts = map[string]struct{ heading, mark string }{
	"delivered":     {"The message would arrive", "ok"},
	"queued":        {"The message would wait in the session", "wait"},
	"maybe":         {"The message may arrive", "maybe"},
	"not_delivered": {"The message would NOT arrive", "NO"},
}

func (c *ctl) explain() *cobra.Command {
	var r api.ExplainRequest
	cmd := c.command("explain CLIENT TOPIC", "Say whether a message would reach a client, and why not",
		func(ctx context.Context, args []string) error {
			r.ClientID, r.Topic = args[0], args[1]
			e, err := get[api.Explanation](ctx, c, "/explain", r)
			if err == nil {
				err = c.writeExplanation(&e)
			}
			if err == nil && e.Verdict == "not_delivered" {
				return exitf(statusAttention, "")
			}
			return err
		})
	cmd.Example = "  shoalctl explain display-3 plant/7/temp --publisher sensor-17"
	f := cmd.Flags()
	f.StringVar(&r.Publisher, "publisher", "", "`ClientID` of a publisher whose permissions count too")
	f.StringVarP(&r.QoS, "qos", "q", "", "`QoS` of the message (default 1)")
	f.IntVar(&r.Size, "size", 0, "size of the payload in `bytes`")
	f.BoolVarP(&r.Retain, "retain", "r", false, "the message is retained")
	completeFlag(cmd, "publisher", c.complete("CLIENT"))
	return c.inTenant(cmd)
}

func (c *ctl) writeExplanation(e *api.Explanation) error {
	if c.json {
		return c.writeJSON(e)
	}
	heading := cmp.Or(verdicts[e.Verdict].heading, e.Verdict)
	switch {
	case e.Verdict == "maybe":
		heading += " (not ruled out: " + e.Cause + ")"
	case e.Cause != "":
		heading += " (" + e.Cause + ")"
	}
	if e.Lost != "" && e.Verdict == "delivered" {
		heading += ", but earlier ones were lost: " + e.Lost
	}
	t := c.table("")
	t.row(heading + ".\n")
	for _, f := range e.Findings {
		t.row("  "+verdicts[f.Verdict].mark, sentence(f.Text))
	}
	if text := takersText(e.Takers); text != "" {
		t.row("\n" + text)
	}
	if len(e.Drops) > 0 {
		t.row("\nMessages of this client that were dropped before:")
	}
	for _, d := range e.Drops {
		t.row("  " + dropped(d))
	}
	return t.flush()
}
