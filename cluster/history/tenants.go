package history

import (
	"strings"

	"github.com/shoalmq/shoal"
)

// A history has the broker's names of a tenant's ClientIDs and topics. So all rules apply to each
// tenant by itself, and a message that reaches another tenant is Unknown there.

// prefixOf returns the prefix of a client's tenant, or "".
func prefixOf(clientID string) string {
	tenant, _ := shoal.SplitTenant(clientID)
	return shoal.TenantPrefix(tenant)
}

// addTenant puts the prefix of the client's tenant before the topics of an event.
func (e *Event) addTenant() {
	prefix := prefixOf(e.Client)
	if prefix == "" {
		return
	}
	if e.Topic != "" {
		e.Topic = prefix + e.Topic
	}
	if e.Will != nil {
		e.Will.Topic = prefix + e.Will.Topic
	}
	for i := range e.Subscriptions {
		whole := e.Subscriptions[i].TopicFilter
		filter, _ := shareOf(whole)
		e.Subscriptions[i].TopicFilter = strings.TrimSuffix(whole, filter) + prefix + filter
	}
}
