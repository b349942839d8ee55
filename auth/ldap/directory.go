package ldap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/go-ldap/ldap/v3"
	"golang.org/x/text/unicode/norm"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// directory implements source.Source.
type directory struct {
	cfg    Config
	groups map[string]*acl.List
	named  access.GroupSet // the shared groups in Config.Groups
	idle   chan *conn
	// nameAttributes has Config.NameAttribute, followed by the attributes that Config.UserFilter
	// compares with the name.
	nameAttributes []string
}

var (
	_ source.Reviewer = (*directory)(nil)
	_ io.Closer       = (*directory)(nil)
)

// StateOf implements access.GroupRules.
func (d *directory) StateOf(_ context.Context, g access.Group) access.GroupState {
	return d.named.StateOf(g)
}

// longestName is the maximum length of a name in bytes.
const longestName = 1024

// User implements source.Source.
func (d *directory) User(ctx context.Context, q *source.Query) (u *source.User, err error) {
	given := string(q.Credentials.Password)
	if given == "" { // this would be an anonymous bind, which succeeds
		return nil, source.ErrRefused
	}
	err = d.confirmed(ctx, func(c *conn) error {
		u, err = d.login(c, q.Name, given)
		return err
	})
	return u, err
}

// Review implements source.Reviewer. The user must still exist, and be a member of Config.Required.
// A changed password cannot be noticed without a new login.
func (d *directory) Review(ctx context.Context, was *source.User) (u *source.User, err error) {
	name, _ := was.Data.(string)
	err = d.confirmed(ctx, func(c *conn) error {
		u, _, err = d.user(c, name)
		return err
	})
	return u, err
}

// UserExists implements shoal.UserChecker.
func (d *directory) UserExists(ctx context.Context, name string) (bool, error) {
	err := d.confirmed(ctx, func(c *conn) error {
		// The name of a principal can be in any of these attributes; see name.
		_, err := d.entry(c, d.cfg.UserFilter, name)
		for _, attribute := range d.nameAttributes {
			if errors.Is(err, source.ErrUnknownUser) {
				_, err = d.entry(c, "("+attribute+"=${name})", name)
			}
		}
		return err
	})
	if errors.Is(err, source.ErrUnknownUser) {
		return false, nil
	}
	return true, err
}

// user searches for a user, and returns the user and its DN.
func (d *directory) user(c *conn, name string) (u *source.User, dn string, err error) {
	e, err := d.entry(c, d.cfg.UserFilter, name)
	if err != nil {
		return nil, "", err
	}
	u = &source.User{Verified: true, Name: d.name(e, name), Data: name}
	for attribute, of := range d.cfg.Attributes {
		if attribute == d.cfg.Source.TenantAttribute && len(e.GetEqualFoldAttributeValues(of)) > 1 {
			continue // their order means nothing, so the user is refused like one without a tenant
		}
		if value := e.GetEqualFoldAttributeValue(of); value != "" {
			if u.Attributes == nil {
				u.Attributes = make(map[string]string)
			}
			u.Attributes[attribute] = value
		}
	}
	if d.cfg.Required != "" || d.cfg.Superusers != "" {
		groups, err := d.groupsOf(c, e.DN, u.Name)
		if err != nil {
			return nil, "", err
		}
		u.Disabled = d.cfg.Required != "" && !slices.Contains(groups, d.cfg.Required)
		u.Superuser = d.cfg.Superusers != "" && slices.Contains(groups, d.cfg.Superusers)
	}
	return u, e.DN, nil
}

func (d *directory) login(c *conn, name, given string) (*source.User, error) {
	u, dn, err := d.user(c, name)
	if err != nil {
		return nil, err
	}
	c.as = "" // the following bind changes the identity
	err = c.Bind(dn, given)
	var result *ldap.Error
	switch {
	case err == nil:
		return u, nil
	case errors.As(err, &result) && refuses(result.ResultCode):
		return nil, source.ErrRefused
	}
	return nil, fmt.Errorf("ldap: %s: bind as a user: %w", redact.URL(d.cfg.URL), err)
}

// refuses reports whether the result code of a bind refuses the user. Other codes are failures, or
// mean that the directory does not accept such binds, for example without TLS.
func refuses(code uint16) bool {
	switch code {
	case ldap.LDAPResultInvalidCredentials, ldap.LDAPResultInappropriateAuthentication,
		ldap.LDAPResultInsufficientAccessRights, ldap.LDAPResultUnwillingToPerform,
		ldap.LDAPResultConstraintViolation, ldap.LDAPResultNoSuchObject:
		return true
	}
	return false
}

// entryOf searches for the entry of a connected client. The name with which a client logs in can be
// in another attribute than the name of its principal.
func (d *directory) entryOf(c *conn, s *source.Subject) (*ldap.Entry, error) {
	if d.cfg.Source.ACL == source.ByClientID {
		return d.entry(c, d.cfg.UserFilter, s.Name)
	}
	if s.User != nil {
		if asked, ok := s.User.Data.(string); ok {
			return d.entry(c, d.cfg.UserFilter, asked)
		}
	}
	// The login is not known, for example for the will of a client whose node was lost.
	e, err := d.entry(c, d.cfg.UserFilter, s.Name)
	if errors.Is(err, source.ErrUnknownUser) {
		e, err = d.entry(c, "("+d.cfg.NameAttribute+"=${name})", s.Name)
	}
	return e, err
}

// entry searches for the entry of a user, bound as the service.
func (d *directory) entry(c *conn, template, name string) (*ldap.Entry, error) {
	if len(name) > longestName || !utf8.ValidString(name) || strings.ContainsRune(name, 0) {
		return nil, source.ErrUnknownUser
	}
	if err := d.service(c); err != nil {
		return nil, err
	}
	attributes := slices.AppendSeq(slices.Clone(d.nameAttributes), maps.Values(d.cfg.Attributes))
	// The limit is two, so that the result shows whether there is only one entry.
	r := ldap.NewSearchRequest(d.cfg.BaseDN, ldap.ScopeWholeSubtree, ldap.NeverDerefAliases, 2, 0,
		false,
		filter(template, name, ""), attributes, nil)
	found, err := c.Search(r)
	switch {
	case ldap.IsErrorWithCode(err, ldap.LDAPResultSizeLimitExceeded), err == nil &&
		len(found.Entries) > 1:
		return nil, fmt.Errorf("%w: ldap: Config.UserFilter finds several entries",
			source.ErrMalformed)
	case err != nil:
		return nil, fmt.Errorf("ldap: %s: search below Config.BaseDN %s: %w", redact.URL(d.cfg.URL),
			d.cfg.BaseDN, err)
	case len(found.Entries) == 0:
		return nil, source.ErrUnknownUser
	}
	return found.Entries[0], nil
}

// name returns the name in the entry, as it is written there. A directory finds an entry by many
// spellings of a name, and all of them must lead to the same principal, or bans would not hold.
func (d *directory) name(e *ldap.Entry, asked string) string {
	for _, attribute := range d.nameAttributes {
		names := e.GetEqualFoldAttributeValues(attribute)
		if len(names) == 0 {
			continue
		}
		i := slices.Index(names, asked)
		if i < 0 {
			i = slices.IndexFunc(names, func(n string) bool { return fold(n) == fold(asked) })
		}
		return names[max(i, 0)]
	}
	return fold(asked)
}

// fold removes the differences that directories ignore in names (RFC 4518, section 2).
func fold(name string) string {
	visible := strings.Map(func(r rune) rune {
		if !unicode.IsSpace(r) &&
			unicode.In(r, unicode.Cc, unicode.Cf, unicode.Variation_Selector) {
			return -1
		}
		return r
	}, name)
	return strings.Join(strings.Fields(strings.ToLower(norm.NFKC.String(visible))), " ")
}

// groupsOf returns the names of a user's groups.
func (d *directory) groupsOf(c *conn, dn, name string) ([]string, error) {
	if d.cfg.GroupBaseDN == "" {
		return nil, nil
	}
	r := ldap.NewSearchRequest(d.cfg.GroupBaseDN, ldap.ScopeWholeSubtree, ldap.NeverDerefAliases, 0,
		0, false,
		filter(d.cfg.GroupFilter, name, dn), []string{d.cfg.GroupAttribute}, nil)
	found, err := c.Search(r)
	if err != nil {
		return nil, fmt.Errorf("ldap: %s: search below Config.GroupBaseDN %s: %w", redact.URL(d.cfg.URL),
			d.cfg.GroupBaseDN, err)
	}
	var groups []string
	for _, e := range found.Entries {
		// Only one attribute was requested, but the server may use another of its names.
		for _, a := range e.Attributes {
			groups = append(groups, a.Values...)
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups), nil
}

// Rules implements source.Source. It returns the rules of the user's groups.
func (d *directory) Rules(ctx context.Context, s *source.Subject) (list *acl.List, err error) {
	if len(d.groups) == 0 || s.Name == "" {
		return nil, nil
	}
	err = d.confirmed(ctx, func(c *conn) error {
		e, err := d.entryOf(c, s)
		if errors.Is(err, source.ErrUnknownUser) {
			return nil
		}
		if err != nil {
			return err
		}
		groups, err := d.groupsOf(c, e.DN, s.Name)
		for _, g := range groups {
			list = list.Merge(d.groups[g])
		}
		return err
	})
	return list, err
}

// Check returns an error if the connection, the bind of the service or the search fails.
func (d *directory) Check(ctx context.Context) error {
	return d.with(ctx, func(c *conn) error {
		_, err := d.entry(c, d.cfg.UserFilter, "nobody")
		if errors.Is(err, source.ErrUnknownUser) {
			err = nil
		}
		return err
	})
}
