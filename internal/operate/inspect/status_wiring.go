package inspect

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// Some things work only if all nodes have them alike. Each node names these in its answer, and the
// node that makes the status compares them. Of a setting only a digest is sent, and none is shown.

// Wiring describes what the application has given to the broker of this node.
type Wiring struct {
	Problems []string // of its services
	Warnings []string
	Services []string // the names of those that New has got
	// Others names the bridges and the publish handlers, as in "the bridge history".
	Others []string
	// Filters has the TopicFilters of the bridges and the declared subscriptions, by such names.
	Filters map[string][]string
	// Passing is Filters for the results of Broker.Subscribe, which the nodes need not share.
	Passing map[string][]string
	// Readers has what the handlers of streams read, by the ClientIDs of their sessions.
	Readers map[string]naming.StreamFilter
	// Settings has the values that must be the same on all nodes.
	Settings map[string]string
}

// common is what a node must have in common with the others.
type common struct {
	Extensions []string          // a node that does not name one lacks it
	Settings   map[string]string // digests; compared only among the nodes that name a setting
}

// SetWiring must be called before the broker starts.
func (in *Inspector) SetWiring(describe func() Wiring) { in.describers.wiring = describe }

// SetCommon implements inventory.Source.
func (in *Inspector) SetCommon(setting, value string) {
	in.describers.common.Store(setting, digest(value))
}

func digest(value string) string {
	sum := sha256.Sum256([]byte(value))
	return fmt.Sprintf("%x", sum[:8])
}

// features has the words of the status for the services of this module's packages.
var features = map[string]string{
	inventory.PresenceService: "presence (a presence.Tracker for WithHook, or presence: true)",
	inventory.TenantsService:  "the management of tenants (a tenants.Manager for WithHook)",
	inventory.DelayedService:  "the Option of a delayed.Publisher (delayed.enabled)",
}

// addWiring adds to the answer of this node what follows from its Wiring.
func (in *Inspector) addWiring(a *statusAnswer) {
	if in.isWitness() {
		return
	}
	w := in.describers.wiring()
	a.Problems = append(a.Problems, w.Problems...)
	a.Warnings = append(a.Warnings, w.Warnings...)
	in.checkTenants(a, &w)
	a.Common = &common{Extensions: w.Others, Settings: make(map[string]string)}
	for _, name := range w.Services {
		a.Common.Extensions = append(a.Common.Extensions, cmp.Or(features[name], "the service "+name))
	}
	for whose, filters := range w.Filters {
		sorted := slices.Sorted(slices.Values(filters))
		a.Common.Settings["the filters of "+whose] = digest(strings.Join(sorted, "\x00"))
	}
	for setting, value := range w.Settings {
		a.Common.Settings[setting] = digest(value)
	}
	for setting, value := range in.describers.common.Range {
		a.Common.Settings[setting.(string)] = value.(string)
	}
}

// checkTenants adds what does not work as its author expects once there are tenants.
func (in *Inspector) checkTenants(a *statusAnswer, w *Wiring) {
	managed := slices.Contains(w.Services, inventory.TenantsService) || in.b.Tenants().HasManager()
	if !managed && in.b.Tables().Len(inventory.TenantsTable) > 0 {
		a.Problems = append(a.Problems, "the stored limits and suspensions of tenants are not "+
			"applied: pass a tenants.Manager to WithHook on each node")
	}
	if !in.b.SawTenant() {
		return
	}
	if !managed {
		a.Warnings = append(a.Warnings, "clients have tenants, but these have no limits and cannot be "+
			"suspended: pass a tenants.Manager to WithHook on each node")
	}
	filters := make(map[string][]string)
	maps.Copy(filters, w.Passing)
	maps.Copy(filters, w.Filters)
	for _, whose := range slices.Sorted(maps.Keys(filters)) {
		if filter := inventory.MissesTenants(filters[whose]); filter != "" {
			a.Warnings = append(a.Warnings, fmt.Sprintf("%s gets no message of a tenant, because %.200q "+
				"matches none of their topics: add the filter %.200q, or give a bridge all-tenants: true",
				whose, filter, inventory.InAllTenants(filter)))
		}
	}
}

// pendingUpgrade returns a warning that names the nodes of the earlier release, or "" if there are
// none.
func (in *Inspector) pendingUpgrade() string {
	var old []string
	for _, n := range in.report().Nodes {
		if n.Level > 0 && n.Level < release.FormatLevel && n.Node.Incarnation != 0 {
			old = append(old, n.Node.Name)
		}
	}
	if len(old) == 0 {
		return ""
	}
	slices.Sort(old)
	return fmt.Sprintf("an earlier release runs on %s: finish the upgrade", strings.Join(old, ", "))
}

// maxDifferences limits the differences that the status names.
const maxDifferences = 20

// differences describes what the nodes must have in common and do not.
func differences(byNode map[string]*common) (problems []string) {
	nodes := slices.Sorted(maps.Keys(byNode))
	having := make(map[string][]string) // the nodes by extension
	settings := make(map[string]bool)
	for _, node := range nodes {
		for _, extension := range byNode[node].Extensions {
			having[extension] = append(having[extension], node)
		}
		for setting := range byNode[node].Settings {
			settings[setting] = true
		}
	}
	for _, extension := range slices.Sorted(maps.Keys(having)) {
		lacking := slices.DeleteFunc(slices.Clone(nodes),
			func(node string) bool { return slices.Contains(having[extension], node) })
		if len(lacking) > 0 {
			problems = append(problems, fmt.Sprintf("%s is on %s, but not on %s: give it to all nodes",
				extension, strings.Join(having[extension], ", "), strings.Join(lacking, ", ")))
		}
	}
	for _, setting := range slices.Sorted(maps.Keys(settings)) {
		if groups := groupsByValue(nodes, byNode, setting); len(groups) > 1 {
			problems = append(problems, fmt.Sprintf("the nodes differ in %s, with one value on %s: "+
				"give all nodes the same", setting, strings.Join(groups, " and another on ")))
		}
	}
	return problems[:min(len(problems), maxDifferences)]
}

// groupsByValue returns, for each value of a setting, the names of the nodes that have it.
func groupsByValue(nodes []string, byNode map[string]*common, setting string) (groups []string) {
	var values []string
	for _, node := range nodes {
		value, named := byNode[node].Settings[setting]
		switch i := slices.Index(values, value); {
		case !named:
		case i < 0:
			values = append(values, value)
			groups = append(groups, node)
		default:
			groups[i] += ", " + node
		}
	}
	return groups
}
