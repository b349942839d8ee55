package acl

import (
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/access"
)

// FromNumber converts an access number of comqtt: 0 allows nothing, 1 subscribing, 2
// publishing, and 3 both. Other numbers cause an error, and rules that deny.
//
// With LongestWins, which is the order of comqtt, a number also denies what it does not allow:
// "a/b" with 1 removes the permission to publish that "a/#" with 3 gave. In other orders only 0
// denies, so that the permissions of several numbers add up.
func FromNumber(order Order, filter string, number int) ([]Rule, error) {
	deny := Rule{Effect: Deny, Filter: filter}
	switch number {
	case 0:
		return []Rule{deny}, nil
	case 3:
		return []Rule{{Effect: Allow, Filter: filter}}, nil
	case 1, 2:
		allowed := Subscribe
		if number == 2 {
			allowed = Publish
		}
		rules := []Rule{{Effect: Allow, Actions: allowed, Filter: filter}}
		if order == LongestWins && !strings.HasPrefix(filter, access.GroupPrefix) {
			rules = append(rules, Rule{Effect: Deny, Actions: Both &^ allowed, Filter: filter})
		}
		return rules, nil
	}
	return []Rule{deny}, fmt.Errorf("acl: access to %q is %d; it must be from 0 to 3", filter,
		number)
}
