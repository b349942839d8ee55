package wiring

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
)

// A client whose queue refuses can hold up publishers. So the status warns of each name of
// WithRefuseWhenFull under which any client can get such a queue.

// maxProtectionWarnings limits these warnings.
const maxProtectionWarnings = 10

// protectionWarnings returns these warnings.
func (p *Application) protectionWarnings() (warnings []string) {
	noWait, cancel := context.WithCancel(context.Background())
	cancel()
	names, _ := p.b.Refusing()
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if strings.HasPrefix(name, backpressure.ClientPrefix) && p.cfg.SessionsBelongToNobody() {
			warnings = append(warnings, fmt.Sprintf("%s has %q, but anybody may take that ClientID "+
				"and hold up publishers: let clients log in, so that each session belongs to a user",
				refusingSetting, name))
		}
		tenant, shareName, isGroup := backpressure.SplitGroup(name)
		g := access.Group{Tenant: tenant, ShareName: shareName}
		if isGroup && access.GroupStateIn(noWait, p.cfg.Authorizer, g) == access.GroupNoRules {
			warnings = append(warnings, fmt.Sprintf("%s has %q, but anybody may join that group and "+
				"hold up publishers: give its members the access rule %q", refusingSetting, name,
				"allow subscribe "+access.GroupPrefix+strings.ReplaceAll(shareName, "%", "%%")+"/#"))
		}
	}
	return warnings[:min(len(warnings), maxProtectionWarnings)]
}
