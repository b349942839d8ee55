// Package userfile reads the files in which people write users and rules: the YAML file that
// package auth/file describes, and the password_file and the acl_file of mosquitto. Package
// auth/file serves them as they are, and package auth/builtin imports them.
package userfile

import (
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/yamlfile"
)

// File is a users file in YAML. Its method Err returns the mistakes in it.
type File struct {
	Document
	Order                 acl.Order
	Anonymous             bool
	Rules, AnonymousRules []acl.Rule
	Groups                map[string]*Group
	Users                 []*User // in the order of the file
}

// Group is a group of users in a file.
type Group struct {
	Rules []acl.Rule
	userlimits.Settings
}

// User is a user in a file.
type User struct {
	Name, Hash, MountPoint string
	Tenant                 string
	Disabled, Superuser    bool
	Attributes             map[string]string
	Groups                 []string
	Rules                  []acl.Rule
	Line                   int
	userlimits.Settings

	column int
}

// Parse parses a users file. It does not check that users have passwords and that their groups
// exist; see CheckComplete.
func Parse(path string, data []byte) *File {
	if d := parseInPieces(path, data); d != nil {
		return d
	}
	d := newFile(path)
	if root := d.Parse(data); root != nil {
		d.readTop(root, d.readUsers)
	}
	return d
}

func newFile(path string) *File {
	return &File{Document: Document{Path: path}, Groups: make(map[string]*Group)}
}

// parseInPieces needs far less memory for a long file. It returns nil for a short one, and for one
// whose YAML is invalid or has a user twice.
func parseInPieces(path string, data []byte) *File {
	root, pieces := yamlfile.ParseInPieces(data, "users")
	if root == nil {
		return nil
	}
	d := newFile(path)
	isValid := true
	d.readTop(root, func(_ *yaml.Node, path string) {
		for piece := range pieces {
			if piece == nil {
				isValid = false
				return
			}
			d.readUsers(piece, path)
		}
	})
	names := make(map[string]bool, len(d.Users))
	for _, u := range d.Users {
		names[u.Name] = true
	}
	if !isValid || len(names) < len(d.Users) || len(d.Users) == 0 {
		return nil
	}
	return d
}

func (d *File) readTop(root *yaml.Node, readUsers func(*yaml.Node, string)) {
	d.Mapping(root, "", Fields{
		"order":           d.readOrder,
		"anonymous":       d.Boolean(&d.Anonymous),
		"rules":           d.readRules(&d.Rules),
		"anonymous-rules": d.readRules(&d.AnonymousRules),
		"groups":          d.readGroups,
		"users":           readUsers,
	})
}

func (d *File) readOrder(n *yaml.Node, path string) {
	order, err := acl.ParseOrder(strings.ToLower(redact.Word(n.Value)))
	if err != nil {
		d.Wrong(n, path, "%v", err)
	}
	d.Order = order
}

func (d *Document) readRules(to *[]acl.Rule) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		d.Sequence(n, path, func(n *yaml.Node, path string) {
			var s acl.Spec
			before := len(d.problems) + d.more
			d.needValues(n, path, "qos", "retain")
			d.Mapping(n, path, Fields{
				"allow": d.Text(&s.Allow), "deny": d.Text(&s.Deny), "topic": d.Text(&s.Topic),
				"topics": d.texts(&s.Topics),
				"qos": func(n *yaml.Node, path string) {
					d.oneOrMore(n, path, func(n *yaml.Node, path string) {
						if q, ok := d.Integer(n, path); ok {
							s.QoS = append(s.QoS, q)
						}
					})
				},
				"retain": func(n *yaml.Node, path string) {
					s.Retain = new(bool)
					d.Boolean(s.Retain)(n, path)
				},
			})
			if len(d.problems)+d.more > before {
				return
			}
			s.Allow, s.Deny = strings.ToLower(s.Allow), strings.ToLower(s.Deny)
			rules, err := s.Rules()
			if err != nil {
				d.Wrong(n, path, "%v", err)
			}
			for _, r := range rules {
				d.CheckFilter(n, r.Filter, r.Effect == acl.Deny)
			}
			*to = append(*to, rules...)
		})
	}
}

func (d *File) readGroups(n *yaml.Node, path string) {
	d.Each(n, path, func(key string, _, v *yaml.Node, path string) {
		g := new(Group)
		d.needValues(v, path, "networks")
		d.Mapping(v, path, Fields{
			"rules": d.readRules(&g.Rules), "limits": d.readLimits(&g.Settings),
			"networks": d.readNetworks(&g.Settings),
		})
		d.Groups[key] = g
	})
}

func (d *Document) readLimits(to *userlimits.Settings) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		fields := make(Fields)
		for _, f := range to.Limits.Fields() {
			d.needValues(n, path, f.Key)
			fields[f.Key] = func(n *yaml.Node, path string) {
				if err := f.Set(n.Value); err != nil {
					d.Wrong(n, path, "%v", err)
				}
			}
		}
		d.Mapping(n, path, fields)
		if err := to.Check(); err != nil {
			d.Wrong(n, path, "%v", err)
		}
	}
}

func (d *Document) readNetworks(to *userlimits.Settings) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		d.oneOrMore(n, path, func(n *yaml.Node, path string) {
			network, err := ipnet.Parse(n.Value)
			if err != nil {
				d.Wrong(n, path, "must be an IP address, or a network such as 192.0.2.0/24")
				return
			}
			to.Networks = append(to.Networks, network)
		})
	}
}

func (d *File) readUsers(n *yaml.Node, path string) {
	d.Each(n, path, func(key string, k, v *yaml.Node, path string) {
		u := &User{Name: key, Line: k.Line, column: k.Column}
		d.needValues(v, path, "tenant", "mount-point", "disabled", "networks")
		d.Mapping(v, path, Fields{
			"password": func(n *yaml.Node, path string) {
				d.Text(&u.Hash)(n, path)
				if _, err := password.Parse(u.Hash); err != nil {
					d.Wrong(n, path, "%v", err)
				}
			},
			"tenant": func(n *yaml.Node, path string) {
				d.Text(&u.Tenant)(n, path)
				if err := shoal.CheckTenant(u.Tenant); err != nil && !yamlfile.IsNull(n) {
					d.Wrong(n, path, "%v", err)
				}
			},
			"mount-point": func(n *yaml.Node, path string) {
				d.Text(&u.MountPoint)(n, path)
				if err := shoal.CheckMountPoint(u.MountPoint); err != nil {
					d.Wrong(n, path, "%v", err)
				}
			},
			"disabled": d.Boolean(&u.Disabled), "superuser": d.Boolean(&u.Superuser),
			"rules": d.readRules(&u.Rules), "limits": d.readLimits(&u.Settings),
			"networks": d.readNetworks(&u.Settings),
			"groups": func(n *yaml.Node, path string) {
				d.oneOrMore(n, path, func(n *yaml.Node, path string) {
					var group string
					d.Text(&group)(n, path)
					u.Groups = append(u.Groups, group)
				})
			},
			"attributes": func(n *yaml.Node, path string) {
				u.Attributes = make(map[string]string)
				d.Each(n, path, func(key string, _, v *yaml.Node, path string) {
					var value string
					d.Text(&value)(v, path)
					u.Attributes[key] = value
				})
			},
		})
		if key == "" {
			d.Wrong(k, path, "a user must have a name; for clients without one, set anonymous")
		}
		d.Users = append(d.Users, u)
	})
}

// CheckComplete records an error for each missing password, and each group that is not in the file.
func (d *File) CheckComplete() {
	for _, u := range d.Users {
		if u.Hash == "" {
			d.Wrong(u.position(), "users."+redact.Word(u.Name)+".password", "is missing; every user has one")
		}
		for _, g := range u.Groups {
			if _, ok := d.Groups[g]; !ok {
				d.Wrong(u.position(), "users."+u.Name+".groups", "there is no group %q", g)
			}
		}
	}
}

func (u *User) position() *yaml.Node { return &yaml.Node{Line: u.Line, Column: u.column} }
