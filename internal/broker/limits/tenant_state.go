package limits

import "fmt"

// WhyRefused says for an operator why the clients of a tenant may not connect. It returns "" if
// they may, and for no tenant.
func (l *Tenants) WhyRefused(tenant string) string {
	switch policy := l.Policy(tenant); {
	case policy.Refusal == nil:
		return ""
	case policy.Deleted:
		return fmt.Sprintf("the tenant %q was deleted, and its clients are refused until its limits "+
			"are set again", tenant)
	}
	return fmt.Sprintf("the tenant %q is suspended, and its clients are refused until it is resumed",
		tenant)
}

// Note is WhyRefused, and also points out a name that may be mistyped. It asks no other node.
func (l *Tenants) Note(tenant string) string {
	if why := l.WhyRefused(tenant); why != "" || tenant == "" {
		return why
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	_, hasTerms := l.policies[tenant]
	if hasTerms || l.tenants[tenant] != nil || l.manager == nil {
		return ""
	}
	return fmt.Sprintf("the tenant %q has no limits of its own and no sessions; unless it is new, "+
		"check its name", tenant)
}
