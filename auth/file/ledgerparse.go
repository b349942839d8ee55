package file

import (
	"bytes"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userfile"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// ledger has the contents of a ledger or of a blacklist.yml.
type ledger struct {
	users map[string]*ledgerUser
	auth  []ledgerAuth
	acl   []ledgerACL

	blacklist bool
	typos     []userfile.Warning
}

// match is a pattern. An empty one and "*" match everything. "abc*" matches all longer texts that
// start with "abc". Any other pattern matches only itself.
type match string

func (m match) matches(s string) bool {
	if m == "" || m == "*" || string(m) == s {
		return true
	}
	i := strings.IndexByte(string(m), '*')
	return i > 0 && len(s) > i && s[:i] == string(m[:i])
}

// any reports whether m matches everything.
func (m match) any() bool { return m == "" || m == "*" }

// matchesSecret is matches for secrets. Its duration depends only on the lengths of the texts.
func (m match) matchesSecret(s []byte) bool {
	if m.any() {
		return true
	}
	if i := strings.IndexByte(string(m), '*'); i > 0 {
		return len(s) > i && subtle.ConstantTimeCompare(s[:i], []byte(m[:i])) == 1
	}
	return subtle.ConstantTimeCompare(s, []byte(m)) == 1
}

type ledgerClient struct {
	Client   match `json:"client"`
	Username match `json:"username"`
	Remote   match `json:"remote"`
}

func (c *ledgerClient) matches(client, username, remote string) bool {
	return c.Client.matches(client) && c.Username.matches(username) && c.Remote.matches(remote)
}

type ledgerAuth struct {
	ledgerClient
	Password match `json:"password"`
	Allow    bool  `json:"allow"`
}

type ledgerACL struct {
	ledgerClient
	Filters map[string]int `json:"filters"`

	access *acl.Access
}

type ledgerUser struct {
	Username string         `json:"username"` // the same as the key of the user
	Password match          `json:"password"`
	ACL      map[string]int `json:"acl"`
	Disallow bool           `json:"disallow"`

	access *acl.Access
}

// parseLedger parses YAML, or JSON if the first byte is a brace.
func parseLedger(path string, data []byte, blacklist bool) (*ledger, error) {
	l := &ledger{blacklist: blacklist}
	var err error
	if text := textfile.Decode(data); strings.HasPrefix(strings.TrimSpace(text), "{") {
		err = l.readJSON(path, []byte(text))
	} else {
		err = l.readYAML(path, data)
	}
	if err != nil {
		return nil, err
	}
	return l, l.compile(path)
}

func (l *ledger) readJSON(path string, data []byte) error {
	var doc struct {
		Users map[string]*ledgerUser `json:"users"`
		Auth  []ledgerAuth           `json:"auth"`
		ACL   []ledgerACL            `json:"acl"`
	}
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(&doc); err != nil {
		return fmt.Errorf("%s:%d: %w", path, lineOfError(data, err), err)
	}
	if len(bytes.TrimSpace(data[d.InputOffset():])) > 0 {
		return fmt.Errorf("%s: something follows the object", path)
	}
	for name, u := range doc.Users {
		if u == nil {
			return fmt.Errorf("%s: users.%s is null", path, name)
		}
	}
	d = json.NewDecoder(bytes.NewReader(data))
	if err := checkJSON(d, ""); err != nil {
		return fmt.Errorf("%s:%d: %w", path, lineAt(data, d.InputOffset()), err)
	}
	l.users = doc.Users
	l.auth = doc.Auth
	l.acl = doc.ACL
	var errs []error
	check := func(field string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %s: %w", path, field, err))
		}
	}
	for name, u := range l.users {
		check("users."+name, l.checkUser(u))
		l.findTypos(data, u.ACL)
	}
	for i := range l.auth {
		check(fmt.Sprintf("auth[%d]", i), l.checkAuth(&l.auth[i]))
	}
	for i := range l.acl {
		check(fmt.Sprintf("acl[%d]", i), l.acl[i].checkRemote())
		l.findTypos(data, l.acl[i].Filters)
	}
	return errors.Join(errs...)
}

// findTypos notes the first filters of a JSON file that look mistyped. Each access number but 3
// denies something.
func (l *ledger) findTypos(data []byte, filters map[string]int) {
	const most = 20
	for filter, access := range filters {
		if err := textfile.TypoInFilter(filter, access != 3); err != nil && len(l.typos) < most {
			line := lineAt(data, int64(max(0, bytes.Index(data, []byte(filter)))))
			l.typos = append(l.typos, userfile.Warning{Line: line, Problem: err})
		}
	}
}

func lineAt(data []byte, offset int64) int {
	return bytes.Count(data[:min(offset, int64(len(data)))], []byte("\n")) + 1
}

// lineOfError returns the line to which an error of package json refers.
func lineOfError(data []byte, err error) int {
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return lineAt(data, syntax.Offset)
	}
	if wrongType, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return lineAt(data, wrongType.Offset)
	}
	if key, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok {
		return lineAt(data, int64(max(0, bytes.Index(data, []byte(key)))))
	}
	return lineAt(data, int64(len(data)))
}

// checkJSON reads the next value, which is valid JSON and belongs to key. It refuses what package
// json accepts silently: keys that occur twice, and null in a list, which would match all clients.
func checkJSON(d *json.Decoder, key string) error {
	token, err := d.Token()
	switch {
	case err != nil:
		return err
	case token == nil && key == "[]":
		return errors.New("this entry of the list is empty; fill it in or remove it")
	case token != json.Delim('{') && token != json.Delim('['):
		return nil
	}
	// Package json ignores the case of fields, but not that of user names and filters.
	names := key == "users" || key == "filters" || key == "acl"
	seen := make(map[string]bool)
	for d.More() {
		inner := "[]"
		if token == json.Delim('{') {
			next, err := d.Token()
			if err != nil {
				return err
			}
			inner, _ = next.(string)
			if !names {
				inner = strings.ToLower(inner)
			}
			if seen[inner] {
				return fmt.Errorf("the key %q is there twice", next)
			}
			seen[inner] = true
		}
		if err := checkJSON(d, inner); err != nil {
			return err
		}
	}
	_, err = d.Token() // the closing bracket
	return err
}

// checkUser returns an error if the entry of a user would have no effect.
func (l *ledger) checkUser(u *ledgerUser) error {
	switch {
	case l.blacklist:
		return errors.New("a blacklist has no users; write rules with username under auth and acl")
	case u.Disallow && u.Password == "":
		return errors.New("disallow has no effect without a password; set password to '*'")
	}
	return nil
}

// checkAuth returns an error if a part of a rule would have no effect.
func (l *ledger) checkAuth(a *ledgerAuth) error {
	if l.blacklist && !a.Password.any() {
		return errors.New("a blacklist does not compare passwords, so this rule would apply with " +
			"any password; remove the password, or move the user to the datasource")
	}
	return a.checkRemote()
}

// checkRemote refuses an address or a network that could never match, because the address of a
// client is compared as text and with its port.
func (c *ledgerClient) checkRemote() error {
	if ip, err := netip.ParseAddr(string(c.Remote)); err == nil {
		return fmt.Errorf("remote is compared with the address and the port; write %q",
			net.JoinHostPort(ip.String(), "*"))
	}
	if _, err := netip.ParsePrefix(string(c.Remote)); err == nil {
		return errors.New(`remote cannot be a network; write the start of its addresses, ` +
			`as in "192.0.2.*"`)
	}
	return nil
}

func (l *ledger) readYAML(path string, data []byte) error {
	d := &document{userfile.Document{Path: path}}
	l.users = make(map[string]*ledgerUser)
	check := func(n *yaml.Node, path string, err error) {
		if err != nil {
			d.Wrong(n, path, "%v", err)
		}
	}
	root := d.Parse(data)
	d.Mapping(root, "", userfile.Fields{
		"users": func(n *yaml.Node, path string) {
			d.Each(n, path, func(key string, k, v *yaml.Node, path string) {
				u := new(ledgerUser)
				d.Mapping(v, path, userfile.Fields{
					"username": d.Text(&u.Username), "password": d.Text((*string)(&u.Password)),
					"acl": d.numbers(&u.ACL), "disallow": d.Boolean(&u.Disallow),
				})
				check(k, path, l.checkUser(u))
				l.users[key] = u
			})
		},
		"auth": func(n *yaml.Node, path string) {
			d.Sequence(n, path, func(n *yaml.Node, path string) {
				var a ledgerAuth
				fields := d.clientFields(&a.ledgerClient)
				fields["password"] = d.Text((*string)(&a.Password))
				fields["allow"] = d.Boolean(&a.Allow)
				d.Mapping(n, path, fields)
				check(n, path, l.checkAuth(&a))
				l.auth = append(l.auth, a)
			})
		},
		"acl": func(n *yaml.Node, path string) {
			d.Sequence(n, path, func(n *yaml.Node, path string) {
				var a ledgerACL
				fields := d.clientFields(&a.ledgerClient)
				fields["filters"] = d.numbers(&a.Filters)
				d.Mapping(n, path, fields)
				check(n, path, a.checkRemote())
				l.acl = append(l.acl, a)
			})
		},
	})
	l.typos = d.Typos
	return d.Err()
}

// document reads a ledger in YAML.
type document struct{ userfile.Document }

func (d *document) clientFields(c *ledgerClient) userfile.Fields {
	return userfile.Fields{
		"client": d.Text((*string)(&c.Client)), "username": d.Text((*string)(&c.Username)),
		"remote": d.Text((*string)(&c.Remote)),
	}
}

// numbers returns a function that reads a mapping from filters to access numbers.
func (d *document) numbers(to *map[string]int) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		*to = make(map[string]int)
		d.Each(n, path, func(key string, k, v *yaml.Node, path string) {
			number, ok := d.Integer(v, path)
			if !ok {
				return
			}
			rules, err := acl.FromNumber(acl.LongestWins, escaped(key), number)
			if err == nil {
				_, err = acl.Compile(acl.LongestWins, rules)
			}
			if strings.HasPrefix(key, access.GroupPrefix) {
				err = errors.New("this file cannot name a shared group; leave out $share/ and the " +
					"name of the group, or put the rule into a file of users")
			}
			if err != nil {
				d.Wrong(k, path, "%v", err)
			}
			d.CheckFilter(k, key, number != 3)
			(*to)[key] = number
		})
	}
}

// escaped escapes the percent signs in a filter, because ledgers have no placeholders.
func escaped(filter string) string { return strings.ReplaceAll(filter, "%", "%%") }

// compile converts the filters to lists of rules. In a blacklist and for users, the longest filter
// that matches decides. In the rules of a ledger, filters that allow come before those that deny.
func (l *ledger) compile(path string) error {
	var errs []error
	numbers := func(filters map[string]int, granting bool) *acl.Access {
		order := acl.LongestWins
		var grants, denials []acl.Rule
		for filter, access := range filters {
			rules, err := acl.FromNumber(order, escaped(filter), access)
			errs = append(errs, err)
			for _, r := range rules {
				if r.Effect == acl.Allow {
					grants = append(grants, r)
				} else {
					denials = append(denials, r)
				}
			}
		}
		if granting {
			order = acl.AsWritten
		}
		list, err := acl.Compile(order, append(grants, denials...))
		errs = append(errs, err)
		return list.For(acl.Client{})
	}
	for _, u := range l.users {
		u.access = numbers(u.ACL, false)
	}
	for i := range l.acl {
		l.acl[i].access = numbers(l.acl[i].Filters, !l.blacklist)
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
