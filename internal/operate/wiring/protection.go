package wiring

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/protected"
	"github.com/shoalmq/shoal/internal/broker/sharerules"
)

// A client whose queue refuses can hold up publishers. So the status warns of each name of
// WithRefuseWhenFull under which any client can get such a queue.

// maxProtectionWarnings limits these warnings.
const maxProtectionWarnings = 10

// protectionWarnings returns these warnings. With ifUnknown, it also warns of a group that may be
// closed by rules which cannot be read now.
func (p *Program) protectionWarnings(ifUnknown bool) (warnings []string) {
	noWait, cancel := context.WithCancel(context.Background())
	cancel()
	names := p.b.Refusing()
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if strings.HasPrefix(name, protected.ClientPrefix) && p.cfg.SessionsBelongToNobody() {
			warnings = append(warnings, fmt.Sprintf("%s has %q, but anybody may take that ClientID "+
				"and hold up publishers: let clients log in, so that each session belongs to a user",
				refusingSetting, name))
		}
		tenant, shareName, isGroup := protected.SplitGroup(name)
		if !isGroup {
			continue
		}
		state := sharerules.StateIn(noWait, p.cfg.Authorizer,
			sharerules.Group{Tenant: tenant, ShareName: shareName})
		condition := "but"
		if state == sharerules.Unknown && ifUnknown {
			condition = "and unless a stored rule names it, which only the status shows,"
		} else if state != sharerules.Open {
			continue
		}
		inRule := sharerules.Prefix + strings.ReplaceAll(shareName, "%", "%%")
		warnings = append(warnings, fmt.Sprintf("%s has %q, %s anybody may join that group and hold "+
			"up publishers: give its members the access rule %q; if their rules are in a database, a "+
			"service or tokens, also give all clients the rule %q", refusingSetting, name, condition,
			"allow subscribe "+inRule+"/#", "deny subscribe "+inRule))
	}
	return warnings[:min(len(warnings), maxProtectionWarnings)]
}
