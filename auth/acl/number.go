package acl

import (
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/sharerules"
)

// FromNumber converts an access number of comqtt: 0 allows nothing, 1 subscribing, 2
// publishing, and 3 both. Other numbers cause an error, and rules that deny.
//
// With LongestWins, which is the order of comqtt, a number also denies what it does not allow:
// "a/b" with 1 removes the right to publish that "a/#" with 3 gave. In other orders only 0
// denies, so that the rights of several numbers add up.
func FromNumber(order Order, filter string, access int) ([]Rule, error) {
	deny := Rule{Effect: Deny, Filter: filter}
	switch access {
	case 0:
		return []Rule{deny}, nil
	case 3:
		return []Rule{{Effect: Allow, Filter: filter}}, nil
	case 1, 2:
		allowed := Subscribe
		if access == 2 {
			allowed = Publish
		}
		rules := []Rule{{Effect: Allow, Actions: allowed, Filter: filter}}
		if order == LongestWins && !strings.HasPrefix(filter, sharerules.Prefix) {
			rules = append(rules, Rule{Effect: Deny, Actions: Both &^ allowed, Filter: filter})
		}
		return rules, nil
	}
	return []Rule{deny}, fmt.Errorf("acl: access to %q is %d; it must be from 0 to 3", filter,
		access)
}
