// Package shoalctl is the program cmd/shoalctl. It is a package so that tests can link it.
package shoalctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal/internal/base/release"
)

// The exit statuses.
const (
	statusFailed      = 1
	statusUsage       = 2
	statusNotFound    = 3
	statusDenied      = 4
	statusUnreachable = 5
	statusAttention   = 6
	statusInterrupted = 130
)

const about = `shoalctl inspects and operates a Shoal broker. Any node answers for its whole cluster.

On the machine of the broker it finds the operator's token by itself, if you may read its file.
Elsewhere, use --token-file or SHOALCTL_TOKEN.

Exit status: 0 done; 1 failed; 2 mistake in the command; 3 no such client, node or ban; 4 the token
is missing, wrong or has too small a role; 5 no server answers; 6 the cluster is not healthy or not
even, the message would not arrive, the user is not allowed that, a rule fails or runs nowhere, a
deletion goes on, or nodes are missing in a list; 130 interrupted, and a change may still happen.

Tables shorten long names, escape invisible characters, and show a payload that is not UTF-8 in
hexadecimal. With --json, a list is one array of the API's objects, and trace and watch write one
object per line. Notes go to standard error. The shell completes only names that need no quotes.`

// ctl has the settings and the streams of one run.
type ctl struct {
	in       io.Reader
	out, err io.Writer
	getenv   func(string) string

	servers, tokenFile, ca, output string
	tenant                         string // of the names in the command; see inTenant
	json, yes                      bool
	timeout                        time.Duration

	conn    *connection // nil until the first request
	started bool        // the arguments were accepted
	ifEmpty error       // the result if a list has no items; see mistyped
}

// Main carries out the command in args, and returns the exit status.
func Main(args []string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process
	c := &ctl{in: os.Stdin, out: os.Stdout, err: os.Stderr, getenv: os.Getenv}
	return c.run(ctx, args)
}

// run carries out a command, and returns the exit status.
func (c *ctl) run(ctx context.Context, args []string) int {
	root := c.root()
	root.SetArgs(args)
	cmd, err := root.ExecuteContextC(ctx)
	c.noteTenant(ctx, cmd, err)
	if c.conn != nil {
		c.conn.client.CloseIdleConnections()
	}
	exit := &exitError{status: statusFailed}
	switch {
	case err == nil:
		return 0
	case ctx.Err() != nil && errors.Is(err, errNotConfirmed):
		return statusInterrupted
	case ctx.Err() != nil:
		c.note("shoalctl: interrupted; what the server has started may still take effect")
		return statusInterrupted
	case !errors.As(err, &exit) && !c.started:
		c.note("shoalctl: %s\n%s --help describes the command.", strings.TrimSpace(err.Error()),
			cmd.CommandPath())
		return statusUsage
	case err.Error() != "":
		c.note("shoalctl: %s", escaped(withShortNames(strings.TrimPrefix(err.Error(), "shoal: "))))
	}
	return exit.status
}

// exitError is an error with its exit status. Its text is empty if the output has said it all.
type exitError struct {
	status int
	text   string
}

func (e *exitError) Error() string { return e.text }

func exitf(status int, format string, args ...any) error {
	return &exitError{status, fmt.Sprintf(format, args...)}
}

func (c *ctl) root() *cobra.Command {
	root := &cobra.Command{
		Use: "shoalctl", Long: about, Version: release.Describe(),
		SilenceErrors: true, SilenceUsage: true,
	}
	root.SetIn(c.in)
	root.SetOut(c.out)
	root.SetErr(c.err)
	f := root.PersistentFlags()
	f.StringVarP(&c.servers, "server", "s", "", "`URL` of a node's HTTP API, or several with commas, "+
		"of which the first that answers is used (default $SHOALCTL_SERVER, or "+defaultServer+")")
	f.StringVar(&c.tokenFile, "token-file", "",
		"`file` with the token (default $SHOALCTL_TOKEN_FILE, or the token $SHOALCTL_TOKEN)")
	f.StringVar(&c.ca, "ca", "", "`file` with the certificate authorities for https "+
		"(default $SHOALCTL_CA, or those of the system)")
	f.StringVarP(&c.output, "output", "o", "table", "`format`: table or json")
	f.BoolVar(&c.json, "json", false, "the same as --output json")
	f.BoolVarP(&c.yes, "yes", "y", false, "do not ask before deleting, removing or disconnecting")
	f.DurationVar(&c.timeout, "timeout", 40*time.Second, "how long the server may be silent")
	completeFlag(root, "output", cobra.FixedCompletions([]string{"table", "json"}, noFiles))
	for _, group := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"Clients:", []*cobra.Command{
			c.clients(), c.subscriptions(), c.groups(), c.bans(), c.users(), c.tenants(),
		}},
		{"Messages:", []*cobra.Command{
			c.explain(), c.trace(), c.retained(), c.publish(), c.watch(), c.topicMetrics(),
			c.rules(), c.delayed(), c.deadLetters(), c.streams(),
		}},
		{"The cluster:", []*cobra.Command{
			c.status(), c.nodes(), c.drain(), c.undrain(), c.rebalance(), c.listeners(),
			c.bridges(), c.consumers(),
			c.settings(), c.backup(), c.restore(), c.actions(), c.dashboard(),
		}},
		{"Setting up:", []*cobra.Command{c.secret(), c.fromMosquitto()}},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, cmd := range group.commands {
			cmd.GroupID = group.title
			root.AddCommand(cmd)
		}
	}
	return root
}

// command returns a command. Its arguments are the words of use after the first; those in brackets
// are optional. CLIENT and NODE are completed with the names that the server knows.
func (c *ctl) command(use, short string, run func(ctx context.Context, args []string) error,
) *cobra.Command {
	names := strings.Fields(use)[1:]
	required := len(names) - strings.Count(use, "[")
	return &cobra.Command{
		Use: use, Short: short, SuggestionsMinimumDistance: 2,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) < required:
				return fmt.Errorf("%s is missing", names[len(args)])
			case len(args) > len(names) && cmd.HasSubCommands():
				return fmt.Errorf("there is no command %q; try %s", args[0], cmp.Or(
					strings.Join(cmd.SuggestionsFor(args[0]), " or "), "one of those in the help"))
			case len(args) > len(names):
				return fmt.Errorf("unexpected argument %q; quote filters and texts with spaces",
					args[len(names)])
			case c.output != "table" && c.output != "json":
				return fmt.Errorf("--output is %q; it must be table or json", c.output)
			case c.timeout <= 0:
				return errors.New("--timeout must be longer than 0")
			}
			return nil
		},
		ValidArgsFunction: func(cmd *cobra.Command, args []string, prefix string,
		) ([]string, cobra.ShellCompDirective) {
			if len(args) >= len(names) {
				return nil, noFiles
			}
			return c.complete(names[len(args)])(cmd, args, prefix)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			c.started = true
			c.json = c.json || c.output == "json"
			return run(cmd.Context(), append(args, make([]string, len(names)-len(args))...))
		},
	}
}

// withList returns a command that lists, and has the same command as "list" among others.
func (c *ctl) withList(name, short string, list func(use string) *cobra.Command,
	others ...*cobra.Command,
) *cobra.Command {
	cmd, sub := list(name), list("list")
	cmd.Short = short
	sub.Aliases = []string{"ls"}
	cmd.AddCommand(append(others, sub)...)
	cmd.PreRun = func(cmd *cobra.Command, args []string) {
		if len(args) > 0 {
			c.ifEmpty = mistyped(cmd, args[0])
		}
	}
	return cmd
}

// mistyped returns an error if the search or filter of a list resembles one of its commands.
func mistyped(cmd *cobra.Command, arg string) error {
	if len(arg) < 6 { // two letters would turn "test" into "list"
		cmd.SuggestionsMinimumDistance = 1
	}
	// Cobra also suggests all commands that start with arg.
	similar := slices.DeleteFunc(cmd.SuggestionsFor(arg), func(name string) bool {
		return len(name)-len(arg) > cmd.SuggestionsMinimumDistance
	})
	if len(similar) == 0 {
		return nil
	}
	return exitf(statusUsage, "nothing matches %q, and there is no such command; try %s, or "+
		"\"%s list\" to search", arg, strings.Join(similar, " or "), cmd.CommandPath())
}
