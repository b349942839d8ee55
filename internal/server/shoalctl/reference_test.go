package shoalctl

import (
	"fmt"
	"os"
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
		"[On call](on-call.md#shoalctl) explains tokens, output and exit statuses.\n", update)
	var describe func(cmd *cobra.Command)
	describe = func(cmd *cobra.Command) {
		fmt.Fprintf(&page, "\n## `%s`\n\n%s.\n", strings.TrimSuffix(cmd.UseLine(), " [flags]"),
			strings.TrimSuffix(cmd.Short, "."))
		if flags := cmd.LocalFlags().FlagUsages(); flags != "" {
			fmt.Fprintf(&page, "\n```text\n%s```\n", flags)
		}
		for _, below := range cmd.Commands() {
			if below.IsAvailableCommand() {
				describe(below)
			}
		}
	}
	describe(new(ctl).root())
	if os.Getenv("UPDATE") != "" {
		require.NoError(t, os.WriteFile(path, []byte(page.String()), 0o600))
	}
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, page.String(), string(content), "%s writes it anew", update)
}
