package inspect

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/naming"
)

func tenantOf(name string) string {
	tenant, _ := naming.SplitTenant(name)
	return tenant
}

func tenantText(tenant string) string {
	if tenant == "" {
		return "no tenant"
	}
	return fmt.Sprintf("the tenant %q", tenant)
}

// checkTenants says so if the topic is outside the client's tenant. That replaces the findings
// about subscriptions, since none could help.
func (x *Explanation) checkTenants(r *ExplainRequest) {
	ofClient, id := naming.SplitTenant(r.ClientID)
	ofTopic, topic := naming.SplitTenant(r.Topic)
	isProgram := ofClient == "" && strings.HasPrefix(id, engine.ReservedPrefix)
	if ofClient == ofTopic || isProgram || len(x.Matching) > 0 {
		return
	}
	x.Nearest = ""
	x.Findings = slices.DeleteFunc(x.Findings, func(f Finding) bool {
		return f.Cause == causeNoMatchingFilter || f.Cause == causeSubscribeDenied
	})
	x.add(notDelivered, causeNoMatchingFilter, "The topic %q belongs to %s, and the client %q to %s. "+
		"No message enters or leaves a tenant.", topic, tenantText(ofTopic), id, tenantText(ofClient))
}

// checkTenantStates says so if the tenant of the client or the publisher is suspended or deleted.
// These findings come first, because they are the reason why a client is offline or has no session.
func (in *Inspector) checkTenantStates(x *Explanation, r *ExplainRequest) {
	var found []Finding
	if why := in.b.Tenants().WhyRefused(tenantOf(r.Publisher)); why != "" {
		found = append(found,
			finding(notDelivered, causeTenantInactive, "The publisher cannot connect: %s.", why))
	}
	if why := in.b.Tenants().WhyRefused(tenantOf(r.ClientID)); why != "" {
		f := finding(queued, causeTenantInactive, "The client cannot connect: %s.", why)
		if slices.ContainsFunc(x.Findings, isLostThroughAbsence) {
			f.Verdict = notDelivered
		}
		found = append(found, f)
	}
	x.Findings = append(found, x.Findings...)
}

func isLostThroughAbsence(f Finding) bool {
	return f.Verdict == notDelivered && (f.Cause == causeOffline || f.Cause == causeNoSession)
}

// useOwnNames rewords the texts: they name the tenant of a client, and have the ClientIDs and the
// recipient's topics as the clients know them.
func (x *Explanation) useOwnNames(r *ExplainRequest) {
	var pairs []string
	for _, id := range []string{r.ClientID, r.Publisher} {
		if tenant, own := naming.SplitTenant(id); tenant != "" {
			pairs = append(pairs, strconv.Quote(id), fmt.Sprintf("%q of %s", own, tenantText(tenant)))
		}
	}
	if tenant := tenantOf(r.ClientID); tenant != "" {
		pairs = append(pairs, naming.TenantPrefix(tenant), "")
	}
	names := strings.NewReplacer(pairs...)
	x.Summary = names.Replace(x.Summary)
	for i := range x.Findings {
		x.Findings[i].Text = names.Replace(x.Findings[i].Text)
	}
}
