package shoalctl

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal/internal/base/textfile"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

// userLimit is one of the limits of a user or a group.
type userLimit struct {
	flag, usage string
	value       *int64
}

func userLimitsOf(l *api.UserLimits) []userLimit {
	return []userLimit{
		{"connections", "most connections of a user, on all nodes together", &l.Connections},
		{"messages-per-second", "most messages that each client publishes", &l.MessagesPerSecond},
		{"bytes-per-second", "most bytes that each client publishes", &l.BytesPerSecond},
		{"queued-messages", "most messages in the queue of each client", &l.QueuedMessages},
		{"queued-bytes", "most bytes in the queue of each client", &l.QueuedBytes},
	}
}

func (l userLimit) isSize() bool { return strings.Contains(l.flag, "bytes") }

// Set implements pflag.Value.
func (l userLimit) Set(text string) error {
	n, err := textfile.Limit(text, l.isSize())
	switch {
	case text == "default":
		n = 0
	case err != nil:
		return fmt.Errorf("it %w, or default to remove the limit", err)
	}
	*l.value = n
	return nil
}

// String implements pflag.Value.
func (userLimit) String() string { return "" }

// Type implements pflag.Value.
func (l userLimit) Type() string {
	if l.isSize() {
		return "size"
	}
	return "number"
}

// networksFlag has the networks of a user or a group; nil unless the flag is given.
type networksFlag struct{ list *[]string }

// Set implements pflag.Value. It refuses an empty value, such as a variable of the shell that is
// not set, because that must not let a user connect from everywhere.
func (f *networksFlag) Set(text string) error {
	if f.list == nil {
		f.list = &[]string{}
	}
	switch text {
	case "":
		return errors.New("write networks such as 192.0.2.0/24, or default to remove them")
	case "default":
		return nil
	}
	*f.list = append(*f.list, strings.Split(text, ",")...)
	return nil
}

// String implements pflag.Value.
func (*networksFlag) String() string { return "" }

// Type implements pflag.Value.
func (*networksFlag) Type() string { return "networks" }

// limitEdits are the flags that set the networks and the limits of a user or a group.
type limitEdits struct {
	cmd      *cobra.Command
	networks networksFlag
	given    api.UserLimits
}

// addFlags adds the flags to cmd, and returns their names.
func (e *limitEdits) addFlags(cmd *cobra.Command) (names []string) {
	e.cmd = cmd
	words := cobra.FixedCompletions([]string{"default"}, noFiles)
	cmd.Flags().Var(&e.networks, "networks",
		"allow logins only from these addresses or networks, with commas; or default")
	completeFlag(cmd, "networks", words)
	for _, l := range userLimitsOf(&e.given) {
		cmd.Flags().Var(l, l.flag, l.usage+"; or default")
		completeFlag(cmd, l.flag, words)
		names = append(names, l.flag)
	}
	return append(names, "networks")
}

// limits returns was with the changes of the flags, or nil if there are none. was may be nil.
func (e *limitEdits) limits(was *api.UserLimits) (changed *api.UserLimits) {
	var all api.UserLimits
	if was != nil {
		all = *was
	}
	given := userLimitsOf(&e.given)
	for i, l := range userLimitsOf(&all) {
		if e.cmd.Flags().Changed(l.flag) {
			*l.value = *given[i].value
			changed = &all
		}
	}
	return changed
}

// limitsText returns the networks and the limits that are set, as in "connections=2".
func limitsText(networks []string, limits api.UserLimits) string {
	var parts []string
	if len(networks) > 0 {
		parts = append(parts, "networks="+strings.Join(networks, ","))
	}
	for _, l := range userLimitsOf(&limits) {
		if *l.value != 0 {
			parts = append(parts, l.flag+"="+strings.ReplaceAll(amount(*l.value, l.isSize()), " ", ""))
		}
	}
	if len(parts) == 0 {
		return "-"
	}
	return escaped(strings.Join(parts, " "))
}

func limitsOfGroup(g *api.UserGroup) string {
	var networks []string
	if g.Networks != nil {
		networks = *g.Networks
	}
	if g.Limits == nil {
		return limitsText(networks, api.UserLimits{})
	}
	return limitsText(networks, *g.Limits)
}
