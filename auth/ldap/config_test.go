package ldap_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/ldap"
)

func TestConfigIsChecked(t *testing.T) {
	for want, change := range map[string]func(*ldap.Config){
		"Config.URL": func(c *ldap.Config) { c.URL = "http://x" },
		"Config.StartTLS": func(c *ldap.Config) {
			c.URL = "ldaps://x"
			c.StartTLS = true
		},
		"Config.BindPassword": func(c *ldap.Config) { c.BindPassword = "" },
		"Config.BaseDN":       func(c *ldap.Config) { c.BaseDN = "" },
		"Config.GroupBaseDN":  func(c *ldap.Config) { c.GroupBaseDN = "x" },
		"need GroupBaseDN":    func(c *ldap.Config) { c.GroupBaseDN = "" },
		"must have ${name}":   func(c *ldap.Config) { c.UserFilter = "(uid=ann)" },
		"Config.UserFilter":   func(c *ldap.Config) { c.UserFilter = "(uid=${name}" },
		"Config.GroupFilter":  func(c *ldap.Config) { c.GroupFilter = "${dn}" },
		`Config.Groups["x"]`: func(c *ldap.Config) {
			c.Groups = map[string][]acl.Rule{"x": {{Filter: "a#"}}}
		},
		"Config.Login": func(c *ldap.Config) { c.Source.Login = "x" },
	} {
		cfg := ldap.Config{
			URL: "ldap://x", BindDN: "cn=x", BindPassword: "x", BaseDN: "dc=x",
			GroupBaseDN: "dc=x", Required: "x",
		}
		change(&cfg)
		_, err := ldap.New(cfg)
		require.ErrorContains(t, err, want)
	}
}
