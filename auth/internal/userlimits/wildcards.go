package userlimits

import (
	"strings"

	"github.com/shoalmq/shoal"
)

// WildcardsAttribute is the attribute of a user whose value "false" forbids subscriptions with
// wildcards. Such a user reads only the topics whose names it knows.
const WildcardsAttribute = "allow-wildcards"

// RefusesWildcards reports whether the attributes of a user forbid a request.
func RefusesWildcards(attributes map[string]string, r *shoal.AccessRequest) bool {
	return r.Action == shoal.ActionSubscribe && strings.ContainsAny(r.Topic, "+#") &&
		strings.EqualFold(attributes[WildcardsAttribute], "false")
}
