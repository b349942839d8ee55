package ldap_test

import (
	"fmt"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/ldap"
)

func ExampleNew() {
	a, err := ldap.New(ldap.Config{
		URL: "ldaps://directory.example.com", BaseDN: "ou=people,dc=example,dc=com",
		GroupBaseDN: "ou=groups,dc=example,dc=com",
		BindDN:      "cn=shoal,dc=example,dc=com", BindPassword: strings.Repeat("x", 8),
		Groups: map[string][]acl.Rule{"operators": {{Effect: acl.Allow, Filter: "plant/#"}}},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = a.Close() }()
	_, err = shoal.New(shoal.WithAuthenticator(a), shoal.WithListen("tcp://127.0.0.1:1883"))
	fmt.Println(err)
	// Output: <nil>
}
