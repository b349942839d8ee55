package backpressure

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/topics"
)

// This file reads the names of the clients and shared groups whose full queues refuse
// publishers; see shoal.WithRefuseWhenFull. The name of a bridge or a subscription has no colon, so
// it is never taken for one of these.

// These start the name of a client, and that of shared groups.
const (
	ClientPrefix = "client:"
	GroupPrefix  = "group:"
)

// NameUsage says how to name a client or a group.
const NameUsage = "write client:CLIENTID for a client, and group:SHARENAME for a shared group"

// NameUnused is the remedy for a name that no consumer has.
const NameUnused = "let these consumers subscribe, since a ClientID belongs to whoever uses it first, " +
	"or correct the names; for a tenant, " + naming.TenantRoot + "NAME/ follows the colon"

// IsName reports whether a name is meant as that of a client or a group.
func IsName(name string) bool {
	return strings.HasPrefix(name, ClientPrefix) || strings.HasPrefix(name, GroupPrefix)
}

// CheckName returns an error unless a name for which IsName is true can match a client or a group.
func CheckName(name string) error {
	kind, rest, _ := strings.Cut(name, ":")
	tenant, own := naming.SplitTenant(rest)
	switch {
	case own == "":
		return errors.New("the name after the colon is empty; " + NameUsage)
	case strings.TrimSpace(own) != own:
		return errors.New("the name after the colon starts or ends with a space; remove that")
	case strings.HasPrefix(own, "$shoal/"):
		return fmt.Errorf("for a tenant, write %s:%sTENANT/NAME; name a bridge without %q", kind,
			naming.TenantRoot, kind+":")
	case strings.ContainsAny(tenant, "+#*"):
		return errors.New("the name of the tenant has a wildcard; give a name for each tenant")
	case kind+":" == GroupPrefix && strings.ContainsAny(own, "/+#"):
		return errors.New("write only the ShareName, as in group:workers for $share/workers/jobs/#")
	}
	return nil
}

// GroupOf returns the name that protects the group of a TopicFilter "$share/…".
func GroupOf(filter string) string {
	share, _, _ := topics.ParseShare(filter)
	tenant, _ := naming.SplitTenant(share.Filter)
	return GroupPrefix + naming.TenantPrefix(tenant) + share.Group
}

// Names is a set of names. It never changes, and nil is empty.
type Names struct {
	clients map[string]bool // by ClientID
	groups  map[string]bool // by the result of GroupOf
}

// parseNames returns the clients and groups among some names, or nil if there are none.
func parseNames(names []string) *Names {
	n := &Names{clients: make(map[string]bool), groups: make(map[string]bool)}
	for _, name := range names {
		if id, ok := strings.CutPrefix(name, ClientPrefix); ok {
			n.clients[id] = true
		} else if strings.HasPrefix(name, GroupPrefix) {
			n.groups[name] = true
		}
	}
	if len(n.clients)+len(n.groups) == 0 {
		return nil
	}
	return n
}

// HasClient reports whether a ClientID is named.
func (n *Names) HasClient(clientID string) bool { return n != nil && n.clients[clientID] }

// Clients returns the ClientIDs that are named.
func (n *Names) Clients() []string {
	if n == nil {
		return nil
	}
	return slices.Collect(maps.Keys(n.clients))
}

// HasGroups reports whether any group is named.
func (n *Names) HasGroups() bool { return n != nil && len(n.groups) > 0 }

// HasGroup reports whether the group of a TopicFilter "$share/…" is named.
func (n *Names) HasGroup(filter string) bool { return n.HasGroups() && n.groups[GroupOf(filter)] }

// SplitGroup returns the tenant and the ShareName in the name of a group. It returns false for
// another name.
func SplitGroup(name string) (tenant, shareName string, ok bool) {
	rest, ok := strings.CutPrefix(name, GroupPrefix)
	tenant, shareName = naming.SplitTenant(rest)
	return tenant, shareName, ok
}
