package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// Tenants has the settings of package tenants.
type Tenants struct {
	Defaults    TenantLimits `key:"defaults"`
	BridgeUsers []string     `key:"bridge-users" empty:"literal" doc:"users who may publish and subscribe in all tenants, as the MQTT bridge of another broker with all-tenants does; write SOURCE:NAME unless the user is of the default source, or else of the first one that checks logins; ACL rules still apply (default: none)"`
}

// TenantLimits are the limits of each tenant that has none of its own, in the whole cluster.
type TenantLimits struct {
	Connections       int `key:"connections" empty:"refused" doc:"maximum number of connections of a tenant; 0 means no limit"`
	Sessions          int `key:"sessions" empty:"refused" doc:"maximum number of sessions of a tenant, including those of offline clients; 0 means no limit"`
	Subscriptions     int `key:"subscriptions" empty:"refused" doc:"maximum number of subscriptions of a tenant; 0 means no limit"`
	QueuedBytes       int `key:"queued-bytes" empty:"refused" is:"bytes" doc:"maximum size of all queues of a tenant in bytes; 0 means no limit"`
	RetainedMessages  int `key:"retained-messages" empty:"refused" doc:"maximum number of retained messages of a tenant; 0 means no limit"`
	RetainedBytes     int `key:"retained-bytes" empty:"refused" is:"bytes" doc:"maximum size of a tenant's retained messages in bytes; 0 means no limit"`
	DelayedMessages   int `key:"delayed-messages" empty:"refused" doc:"maximum number of delayed messages of a tenant; 0 means no limit"`
	DelayedBytes      int `key:"delayed-bytes" empty:"refused" is:"bytes" doc:"maximum size of a tenant's delayed messages in bytes; 0 means no limit"`
	MessagesPerSecond int `key:"messages-per-second" empty:"refused" doc:"messages per second above which a tenant's publishers are throttled; 0 means no limit"`
	BytesPerSecond    int `key:"bytes-per-second" empty:"refused" is:"bytes" doc:"bytes per second above which a tenant's publishers are throttled; 0 means no limit"`
}

// namesTenants reports whether a key gives clients a tenant. Users can have one without such a key.
func (l *Loaded) namesTenants() bool {
	keys := []string{"tenant", "tenant-from", "tenant-claim", "tenant-attribute"}
	return slices.ContainsFunc(allLeaves(&l.Config), func(f leaf) bool {
		return slices.Contains(keys, f.key) && text(f.value) != "" ||
			strings.HasPrefix(f.path, "tenants.") && l.Given(f.path)
	})
}

// filtersOfTenants warns of bridges and message rules that get no message of a tenant.
func (v *validator) filtersOfTenants() {
	l := v.l
	if !l.namesTenants() {
		return
	}
	check := func(path string, filters []string, remedy string) {
		if f := inventory.MissesTenants(filters); f != "" {
			v.warn(path, "it gets no message of a tenant, because %q matches none of their topics; %s",
				f, cmp.Or(remedy, "add the filter "+inventory.InAllTenants(f)))
		}
	}
	for _, n := range l.Bridges {
		filters, remedy := outgoingFilters(n.Settings)
		if remedy == "" {
			continue
		}
		check("bridges."+n.Name, filters, remedy)
	}
	for _, name := range l.UnfedBridges() {
		v.warn("bridges."+name, "%s", Unfed)
	}
	for i, r := range l.Rules {
		check(fmt.Sprintf("rules[%d]", i), r.Filters, "")
	}
}

// outgoingFilters returns the filters of a bridge, and how they can be made to match in tenants.
// The remedy is "" if they do already.
func outgoingFilters(s Settings) (filters []string, remedy string) {
	var allTenants bool
	remedy = "set all-tenants: true"
	switch b := s.(type) {
	case *PostgresBridge:
		filters, allTenants = b.Filters, b.AllTenants
	case *BridgeWebhook:
		filters, allTenants = b.Filters, b.AllTenants
	case *KafkaBridge:
		allTenants = b.AllTenants
		for _, o := range b.Out {
			filters = append(filters, o.Filters...)
		}
	case *MQTTBridge:
		remedy = "set all-tenants: true in its topics, or add an entry whose local-prefix starts " +
			"with $shoal/tenant/"
		for _, t := range b.Topics {
			if t.Direction != "in" {
				filters = append(filters, t.LocalPrefix+t.Filter)
				allTenants = allTenants || t.AllTenants
			}
		}
	}
	if allTenants {
		return filters, ""
	}
	return filters, remedy
}

// filtersOfBridges refuses the filters for which a bridge could never get a message.
func (v *validator) filtersOfBridges() {
	for _, n := range v.l.Bridges {
		filters, _ := outgoingFilters(n.Settings)
		for _, f := range filters {
			if err := inventory.CheckOwnFilter(f, len(v.l.Streams) > 0); err != nil {
				v.bad("bridges."+n.Name, "the filter %q: %v", f, err)
			}
		}
	}
}

// Unfed is the warning about each of UnfedBridges.
const Unfed = "it has no filters, so it gets only what stored message rules give it, and no " +
	"other message of a tenant; set all-tenants: true to write the messages of all tenants"

// UnfedBridges returns the names of the bridges to PostgreSQL that get nothing from their own
// filters or from a rule in the file, if the configuration has tenants.
func (l *Loaded) UnfedBridges() (names []string) {
	fed := make(map[string]bool)
	for _, r := range l.Rules {
		for _, a := range r.Actions {
			fed[a.Bridge] = true
		}
	}
	for _, n := range l.Bridges {
		p, ok := n.Settings.(*PostgresBridge)
		if ok && len(p.Filters) == 0 && !p.AllTenants && !fed[n.Name] {
			names = append(names, n.Name)
		}
	}
	if names != nil && !l.namesTenants() {
		return nil
	}
	return names
}
