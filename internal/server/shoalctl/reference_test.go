package shoalctl

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
)

// docs/commands.md has all commands and flags, with the descriptions in the code.
func TestReferenceOfCommands(t *testing.T) {
	const path, update = "../../../docs/commands.md", "UPDATE=1 go test ./internal/server/shoalctl"
	var page strings.Builder
	fmt.Fprintf(&page, "# The commands of shoalctl\n\n<!-- Written by %s -->\n\n"+
		"[On call](on-call.md#shoalctl) explains tokens, output and exit statuses. A command with `[-n N]`\n"+
		"lists at most N items, and by default all; the long form is `--limit`.\n", update)
	root := new(ctl).root()
	fmt.Fprintf(&page, "\n## Flags of all commands\n\n```text\n%s```\n", root.LocalFlags().FlagUsages())
	described := make(map[string]string)
	for _, cmd := range root.Commands() {
		if cmd.IsAvailableCommand() {
			fmt.Fprintf(&page, "\n## %s\n\n```text\n%s```\n", cmd.Name(), describeCommand(cmd, described))
		}
	}
	if os.Getenv("UPDATE") != "" {
		require.NoError(t, os.WriteFile(path, []byte(page.String()), 0o600))
	}
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, page.String(), string(content), "%s writes it anew", update)
}

var limitUsage = regexp.MustCompile(`(?m)^ +-n, --limit number +list at most this number \(default all\)\n`)

// describeCommand returns the help for a command and for those below it. If described has a command
// with the same flags, the text refers to that one.
func describeCommand(cmd *cobra.Command, described map[string]string) string {
	use := strings.TrimSuffix(cmd.UseLine(), " [flags]")
	flags := cmd.LocalFlags().FlagUsages()
	if limitUsage.MatchString(flags) {
		use += " [-n N]"
		flags = limitUsage.ReplaceAllString(flags, "")
	}
	if first, ok := described[flags]; ok && strings.Count(flags, "\n") > 1 {
		flags = "      The flags are those of \"" + first + "\".\n"
	} else {
		described[flags] = cmd.CommandPath()
	}
	text := fmt.Sprintf("%s\n  %s.\n%s", use, strings.TrimSuffix(cmd.Short, "."), flags)
	for _, below := range cmd.Commands() {
		if below.IsAvailableCommand() {
			text += "\n" + describeCommand(below, described)
		}
	}
	return text
}
