package ldap

import (
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/go-ldap/ldap/v3"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// Config is the configuration for [New].
type Config struct {
	// URL is ldap://host:389, ldaps://host:636 or ldapi:///path. Required.
	URL string
	// StartTLS enables TLS on connections with ldap://.
	StartTLS bool
	// TLS is the TLS configuration for the server. Default: the certificate authorities of the
	// system.
	TLS *tls.Config
	// BindDN and BindPassword are used for searches. For Active Directory, BindDN can also be
	// shoal@example.com or EXAMPLE\shoal. Default: anonymous.
	BindDN, BindPassword string
	// BaseDN is the subtree with the users. Required.
	BaseDN string
	// UserFilter is the filter for the entry of a user. ${name} is replaced by the escaped
	// name. Default "(uid=${name})".
	UserFilter string
	// NameAttribute is the attribute with the name of the principal. Default "uid". If an entry
	// does not have it, the attribute that UserFilter compares with ${name} is used, or else the
	// name of the login in lower case.
	NameAttribute string
	// Attributes maps the names of client attributes to attributes of the entry. If an
	// attribute of the entry has several values, the first one is used, but a user with several
	// for Source.TenantAttribute is refused. Default: none.
	Attributes map[string]string
	// GroupBaseDN is the subtree with the groups. If it is empty, there are no groups.
	GroupBaseDN string
	// GroupFilter is the filter for the groups of a user. ${dn} and ${name} are replaced by the
	// escaped DN and name of the user. Default
	// "(|(member=${dn})(uniqueMember=${dn})(memberUid=${name}))".
	GroupFilter string
	// GroupAttribute is the attribute with the name of a group. Default "cn".
	GroupAttribute string
	// Groups has the rules of each group, by its name.
	Groups map[string][]acl.Rule
	// Required is the name of a group. Only its members may connect. Default: everyone may.
	Required string
	// Superusers is the name of a group whose members may do everything. Default: none.
	Superusers string
	// MaxIdle is the maximum number of idle connections. Default 8.
	MaxIdle int
	// Source has the options for users and rules; see package auth/source.
	Source source.Config
}

const defaultIdle = 8

var comparedWithName = regexp.MustCompile(`\(([\w.;-]+)=\$\{name\}\)`)

// New creates an Authenticator. It does no I/O.
func New(cfg Config) (*source.Authenticator, error) {
	for _, d := range []struct {
		to        *string
		otherwise string
	}{
		{&cfg.UserFilter, "(uid=${name})"},
		{&cfg.NameAttribute, "uid"},
		{&cfg.GroupAttribute, "cn"},
		{&cfg.GroupFilter, "(|(member=${dn})(uniqueMember=${dn})(memberUid=${name}))"},
		{&cfg.Source.Name, "ldap"},
	} {
		if *d.to == "" {
			*d.to = d.otherwise
		}
	}
	if cfg.MaxIdle <= 0 {
		cfg.MaxIdle = defaultIdle
	}
	if err := cfg.check(); err != nil {
		return nil, err
	}
	d := &directory{
		cfg: cfg, groups: make(map[string]*acl.List), named: make(access.GroupSet),
		idle: make(chan *conn, cfg.MaxIdle), nameAttributes: []string{cfg.NameAttribute},
	}
	for _, m := range comparedWithName.FindAllStringSubmatch(cfg.UserFilter, -1) {
		d.nameAttributes = append(d.nameAttributes, m[1])
	}
	for _, name := range slices.Sorted(maps.Keys(cfg.Groups)) {
		list, err := acl.Compile(cfg.Source.Order, cfg.Groups[name])
		if err != nil {
			return nil, fmt.Errorf("ldap: Config.Groups[%q]: %w", name, err)
		}
		d.groups[name] = list
		for _, r := range cfg.Groups[name] {
			d.named.Add(access.AllTenants, r.Filter)
		}
	}
	return source.New(d, cfg.Source)
}

func (c *Config) check() error {
	var errs []error
	u, err := url.Parse(c.URL)
	switch {
	case err != nil || !slices.Contains([]string{"ldap", "ldaps", "ldapi"}, u.Scheme):
		errs = append(errs, errors.New("ldap: Config.URL must be ldap://host:389 or ldaps://host:636"))
	case c.StartTLS && u.Scheme != "ldap":
		errs = append(errs, errors.New("ldap: Config.StartTLS is for ldap:// URLs"))
	}
	if c.BindDN != "" && c.BindPassword == "" {
		errs = append(errs, errors.New("ldap: Config.BindPassword is empty; "+
			"a directory takes a bind without a password for an anonymous one"))
	}
	for field, dn := range map[string]string{
		"BaseDN": c.BaseDN, "GroupBaseDN": c.GroupBaseDN,
		"BindDN": c.BindDN,
	} {
		if field == "BindDN" && !strings.Contains(dn, "=") {
			continue // the server decides which other names it knows
		}
		if _, err := ldap.ParseDN(dn); err != nil {
			errs = append(errs, fmt.Errorf("ldap: Config.%s %q: %w", field, dn, err))
		}
	}
	if c.BaseDN == "" {
		errs = append(errs, errors.New("ldap: Config.BaseDN is empty"))
	}
	if c.GroupBaseDN == "" && (len(c.Groups) > 0 || c.Required != "" || c.Superusers != "") {
		errs = append(errs, errors.New("ldap: Config.Groups, Required and Superusers need GroupBaseDN"))
	}
	if !strings.Contains(c.UserFilter, "${name}") {
		errs = append(errs, errors.New("ldap: Config.UserFilter must have ${name}"))
	}
	for field, text := range map[string]string{
		"UserFilter":  c.UserFilter,
		"GroupFilter": c.GroupFilter,
	} {
		if _, err := ldap.CompileFilter(filter(text, "x", "cn=x")); err != nil {
			errs = append(errs, fmt.Errorf("ldap: Config.%s: %w", field, err))
		}
	}
	return errors.Join(errs...)
}

// filter replaces the placeholders in a template by the escaped name and DN.
func filter(template, name, dn string) string {
	return strings.NewReplacer("${name}", ldap.EscapeFilter(name), "${dn}",
		ldap.EscapeFilter(dn)).Replace(template)
}
