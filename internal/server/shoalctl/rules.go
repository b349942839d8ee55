package shoalctl

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/bridge/rules/spec"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/server/config"
)

func (c *ctl) rules() *cobra.Command {
	cmd := c.withList("rules", "List, try and change message rules", c.listRules, c.showRule(),
		c.tryRule(), c.setRule(), c.switchRule("enable", false), c.switchRule("disable", true),
		c.removeRule(), c.explainTopic())
	cmd.Example = `  shoalctl rules set too-hot --filter 'sensors/+/temperature' --if 'json.value > 30' \
    --topic 'alarms/{levels[1]}' --payload '{celsius: json.value}'
  shoalctl rules try too-hot --sample-topic sensors/hall/temperature --sample '{"value": 31}'
  shoalctl rules show too-hot > rule.yml; shoalctl rules try --file rule.yml --live`
	return cmd
}

func ruleState(s *spec.Status) string {
	switch {
	case s.Problem != "":
		return "broken"
	case s.Rule.Disabled:
		return "disabled"
	}
	return "enabled"
}

func lastError(s *spec.Status) string {
	if s.Problem != "" || s.LastErrorAt.IsZero() {
		return sentence(cmp.Or(s.Problem, "-"))
	}
	return fmt.Sprintf("%s, %s: %s", moment(s.LastErrorAt), word(s.LastErrorTopic),
		sentence(cmp.Or(s.LastError, "the text needs a token")))
}

func (c *ctl) listRules(name string) *cobra.Command {
	return c.command(name, "List the rules, with their counters", func(ctx context.Context, _ []string) error {
		l, err := get[spec.List](ctx, c, "/rules", nil)
		switch {
		case err != nil:
			return err
		case c.json:
			return c.writeJSON(l.Items)
		case len(l.Items) == 0:
			c.note("No rules.")
			return nil
		}
		t := c.table("NAME STATE FROM FILTERS MATCHED PASSED FAILED LAST-ERROR")
		enabled := false
		for i := range l.Items {
			s := &l.Items[i]
			enabled = enabled || ruleState(s) == "enabled"
			t.row(word(s.Rule.Name), ruleState(s), flags(map[string]bool{"file": s.Fixed, "table": !s.Fixed}),
				word(strings.Join(s.Rule.Filters, ",")), s.Matched, s.Passed, s.Failed, lastError(s))
		}
		if err := t.flush(); err != nil || l.Running || !enabled {
			return err
		}
		return exitf(statusAttention, "no node has answered that it runs the rules, so there are no counters")
	})
}

func (c *ctl) findRule(ctx context.Context, name string) (*spec.Status, error) {
	l, err := get[spec.List](ctx, c, "/rules", nil)
	for i := range l.Items {
		if l.Items[i].Rule.Name == name {
			return &l.Items[i], nil
		}
	}
	return nil, cmp.Or(err, exitf(statusNotFound, "there is no rule %s", word(name)))
}

func (c *ctl) showRule() *cobra.Command {
	return c.command("show RULE", "Write a rule in the form that --file reads",
		func(ctx context.Context, args []string) error {
			s, err := c.findRule(ctx, args[0])
			if err != nil {
				return err
			} else if c.json {
				return c.writeJSON(s)
			}
			s.Rule.Version = 0
			text, _ := json.Marshal(s.Rule) // all fields can be encoded
			var document yaml.Node
			if err := yaml.Unmarshal(text, &document); err != nil {
				return err
			}
			inBlockStyle(&document)
			document.FootComment = fmt.Sprintf("%s; %d matched, %d passed, %d failed; last error: %s",
				ruleState(s), s.Matched, s.Passed, s.Failed, lastError(s))
			e := yaml.NewEncoder(c.out)
			e.SetIndent(2)
			return cmp.Or(e.Encode(&document), e.Close())
		})
}

func inBlockStyle(n *yaml.Node) {
	n.Style = 0
	for _, inner := range n.Content {
		inBlockStyle(inner)
	}
}

// ruleFlags describe a rule with one action, or name a file with any rule.
type ruleFlags struct {
	file   string
	rule   spec.Rule
	action spec.Action
	qos    int
	given  func(flag string) bool
}

func (r *ruleFlags) addTo(cmd *cobra.Command) {
	f := cmd.Flags()
	r.given = f.Changed
	f.StringVarP(&r.file, "file", "f", "", "`file` with the rule as YAML or JSON; - is standard input")
	f.StringArrayVar(&r.rule.Filters, "filter", nil, "a topic `filter`; it may be repeated")
	f.StringVar(&r.rule.If, "if", "", "the `condition`")
	f.StringVar(&r.action.Topic, "topic", "", "the `topic` of the result, with expressions in braces")
	f.StringVar(&r.action.Payload, "payload", "", "`expression` for the payload (default: the same)")
	f.StringVar(&r.action.Bridge, "bridge", "", "`name` of the bridge that gets the result (default: it is published)")
	f.IntVarP(&r.qos, "qos", "q", -1, "`QoS` of the result; -1 is that of the message")
	f.BoolVarP(&r.action.Retain, "retain", "r", false, "retain the result")
	for _, other := range []string{"filter", "if", "topic", "payload", "bridge", "qos", "retain"} {
		cmd.MarkFlagsMutuallyExclusive("file", other)
	}
}

func (r *ruleFlags) isEmpty() bool {
	return r.file == "" && r.rule.Filters == nil && r.rule.If == "" && r.action == spec.Action{} && r.qos == -1
}

// read returns the rule. A name replaces that in the file.
func (r *ruleFlags) read(c *ctl, name string) (rule spec.Rule, err error) {
	if r.file == "" {
		if r.given("payload") && strings.TrimSpace(r.action.Payload) == "" {
			return rule, exitf(statusUsage, "--payload: %s", emptyPayload)
		}
		for flag, value := range map[string]string{"if": r.rule.If, "bridge": r.action.Bridge} {
			if r.given(flag) && strings.TrimSpace(value) == "" {
				return rule, exitf(statusUsage, "--%s is empty; give it a value, or leave it out", flag)
			}
		}
		if r.qos != -1 {
			r.action.QoS = &r.qos
		}
		r.rule.Name = name
		r.rule.Actions = []spec.Action{r.action}
		return r.rule, nil
	}
	f, err := c.open(r.file)
	if err != nil {
		return rule, err
	}
	defer func() { _ = f.Close() }() // errors do not matter after reading
	text, err := io.ReadAll(io.LimitReader(f, maxRuleFile+1))
	if err != nil {
		return rule, err
	}
	if len(text) > maxRuleFile {
		return rule, exitf(statusUsage, "%s has more than 1 MiB; it must have one rule", r.file)
	}
	file, err := config.ParseRule(r.file, text)
	if err != nil {
		return rule, exitf(statusUsage, "%s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	rule = spec.Rule{
		Name: cmp.Or(name, file.Name), Filters: file.Filters, If: file.If, Disabled: file.Disabled,
		Version: file.Version,
	}
	for _, a := range file.Actions {
		rule.Actions = append(rule.Actions, spec.Action{
			Topic: a.Topic, Payload: a.Payload, Bridge: a.Bridge, QoS: a.Level(), Retain: a.Retain,
		})
	}
	return rule, nil
}

const (
	maxRuleFile  = 1 << 20
	emptyPayload = `it is not an expression; write '""' for an empty payload, or leave it out to keep that of the message`
)

func (c *ctl) saveRule(ctx context.Context, r spec.Rule, verb string) error {
	saved, err := call[spec.Rule](ctx, c, http.MethodPost, "/rules", r)
	if err != nil {
		return err
	}
	if saved.Disabled && verb == "Saved" {
		return c.done(saved, "Saved the rule %s, which is disabled.", word(saved.Name))
	}
	return c.done(saved, "%s the rule %s.", verb, word(saved.Name))
}

func (c *ctl) setRule() *cobra.Command {
	var f ruleFlags
	cmd := c.command("set [RULE]", "Store a rule for the cluster, in place of one with its name",
		func(ctx context.Context, args []string) error {
			r, err := f.read(c, args[0])
			if err != nil {
				return err
			}
			return c.saveRule(ctx, r, "Saved")
		})
	cmd.Aliases = []string{"add"}
	f.addTo(cmd)
	cmd.MarkFlagsOneRequired("file", "filter")
	return cmd
}

func (c *ctl) switchRule(verb string, disabled bool) *cobra.Command {
	capital := strings.ToUpper(verb[:1]) + verb[1:]
	return c.command(verb+" RULE", capital+" a rule", func(ctx context.Context, args []string) error {
		s, err := c.findRule(ctx, args[0])
		if err != nil {
			return err
		}
		s.Rule.Disabled = disabled
		return c.saveRule(ctx, s.Rule, capital+"d")
	})
}

func (c *ctl) removeRule() *cobra.Command {
	cmd := c.command("remove RULE", "Delete a rule", func(ctx context.Context, args []string) error {
		if err := c.confirm(ctx, "delete the rule %s", word(args[0])); err != nil {
			return err
		}
		return c.act(ctx, http.MethodDelete, "/rules", api.RuleRef{Name: args[0]},
			"Deleted the rule %s.", word(args[0]))
	})
	cmd.Aliases = []string{"delete", "rm"}
	return cmd
}

func (c *ctl) tryRule() *cobra.Command {
	var f ruleFlags
	sample := api.Try[spec.Rule]{QoS: 1}
	var live bool
	var most uint16
	cmd := c.command("try [RULE]", "Say what a saved or a new rule would do, and publish nothing",
		func(ctx context.Context, args []string) (err error) {
			sample.Rule, err = c.ruleToTry(ctx, &f, args[0])
			if err != nil {
				return err
			}
			if live {
				text, _ := json.Marshal(sample.Rule) // all fields can be encoded
				return follow(ctx, c, "/rules/watch", api.RuleWatchRequest{Rule: string(text)}, int(most),
					"Trying the rule", func(t *spec.Trial) string {
						return time.Now().Format(clock) + "  " + trialText(t)
					})
			}
			t, err := call[spec.Trial](ctx, c, http.MethodPost, "/rules/try", sample)
			if err == nil {
				err = c.done(t, "%s", trialText(&t))
			}
			if err == nil && t.Result == spec.Failed {
				return exitf(statusAttention, "")
			}
			return err
		})
	f.addTo(cmd)
	cmd.Flags().StringVar(&sample.Topic, "sample-topic", "", "`topic` of a message to try")
	cmd.Flags().StringVar(&sample.UTF8, "sample", "", "its `payload`")
	cmd.Flags().StringVar(&sample.Publisher, "publisher", "", "`ClientID` of its publisher")
	cmd.Flags().StringVar(&sample.User, "sample-user", "", "`name` of the user who has published it")
	cmd.Flags().BoolVar(&live, "live", false, "try the messages that are published from now on")
	cmd.Flags().Uint16VarP(&most, "count", "n", 0, "with --live, end after this `number` of messages")
	cmd.MarkFlagsOneRequired("sample-topic", "live")
	cmd.MarkFlagsMutuallyExclusive("sample-topic", "live")
	return cmd
}

func (c *ctl) ruleToTry(ctx context.Context, f *ruleFlags, name string) (spec.Rule, error) {
	if !f.isEmpty() {
		return f.read(c, name)
	} else if name == "" {
		return spec.Rule{}, exitf(statusUsage, "name a saved rule, or describe one with --filter or --file")
	}
	s, err := c.findRule(ctx, name)
	if err != nil {
		return spec.Rule{}, err
	}
	return s.Rule, nil
}

func trialText(t *spec.Trial) string {
	text := word(t.Topic) + "  " + sentence(t.Payload)
	switch t.Result {
	case spec.NoMatch:
		text += "\n  No filter of the rule matches."
	case spec.Skipped:
		text += "\n  The condition is false."
	case spec.Failed:
		text += "\n  It would be a dead letter: " + sentence(t.Error)
	}
	for _, o := range t.Outputs {
		to := "publish"
		if o.Bridge != "" {
			to = "bridge " + word(o.Bridge)
		}
		text += fmt.Sprintf("\n  -> %s  %s  %s", to, word(o.Topic), escaped(o.Payload))
	}
	return text
}

func (c *ctl) explainTopic() *cobra.Command {
	return c.command("explain TOPIC", "Name the rules and the bridges that would take a message",
		func(ctx context.Context, args []string) error {
			t, err := get[api.Takers](ctx, c, "/rules/explain", api.TopicRef{Topic: args[0]})
			if err != nil {
				return err
			}
			return c.done(t, "%s", cmp.Or(takersText(t), "No rule and no bridge has a filter that matches."))
		})
}

// takersText returns "" if there are none.
func takersText(t api.Takers) string {
	var lines []string
	if len(t.Rules) > 0 {
		lines = append(lines, "Rules whose filters match: "+escaped(strings.Join(t.Rules, ", ")))
	}
	if len(t.Bridges) > 0 {
		lines = append(lines, "Bridges whose filters match: "+escaped(strings.Join(t.Bridges, ", ")))
	}
	return strings.Join(lines, "\n")
}
