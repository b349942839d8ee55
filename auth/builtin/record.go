package builtin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/packets"
)

// The keys in the table.
const (
	userPrefix  = "u/"
	groupPrefix = "g/"
	policyKey   = "policy"
	firstKey    = "first" // it exists when the first users have been imported
)

// record is a user, a group or the policy, as it is stored. Each uses only its own fields.
type record struct {
	key     string
	version uint64 // in the table; 0 if that does not have the key
	exists  bool
	encoded []byte // its value in the table, if readerOf has read it
	// first says that the record came with the first users. If it is deleted, it stays in the
	// table without contents. In a backup it then replaces the record that a new broker has
	// imported from the same file.
	first bool

	rules    []acl.Rule
	settings userlimits.Settings

	hash, mountPoint    string
	tenant              string
	disabled, superuser bool
	groups              []string
	attributes          map[string]string

	order          acl.Order
	anonymous      bool
	anonymousRules []acl.Rule
}

const (
	recordFormat = 1
	// tenantFormat is that of a user with a tenant, which follows the other fields.
	tenantFormat = 2
	// limitsFormat is that of a user or a group with limits or networks, which follow the tenant.
	limitsFormat = 3
	// shareFormat is limitsFormat for a record with a rule that names a shared group.
	shareFormat   = 4
	maxRecordSize = 1 << 20
)

// encode returns the value in the table, or nil if there need not be one.
func (r *record) encode() []byte {
	if !r.exists && !r.first {
		return nil
	}
	b := append(make([]byte, 0, 160), recordFormat)
	b = codec.AppendBool(codec.AppendBool(b, r.first), r.exists)
	if !r.exists {
		return b
	}
	b = appendRules(b, r.rules)
	b = codec.AppendString(codec.AppendString(b, r.hash), r.mountPoint)
	b = codec.AppendBool(codec.AppendBool(b, r.disabled), r.superuser)
	b = codec.AppendUint(b, uint64(len(r.groups)))
	for _, g := range r.groups {
		b = codec.AppendString(b, g)
	}
	b = codec.AppendUint(b, uint64(len(r.attributes)))
	for _, name := range slices.Sorted(maps.Keys(r.attributes)) {
		b = codec.AppendString(codec.AppendString(b, name), r.attributes[name])
	}
	b = codec.AppendBool(append(b, byte(r.order)), r.anonymous)
	b = appendRules(b, r.anonymousRules)
	switch {
	case r.namesSharedGroup():
		b[0] = shareFormat
		b = appendSettings(codec.AppendString(b, r.tenant), &r.settings)
	case !r.settings.IsZero():
		b[0] = limitsFormat
		b = appendSettings(codec.AppendString(b, r.tenant), &r.settings)
	case r.tenant != "":
		b[0] = tenantFormat
		b = codec.AppendString(b, r.tenant)
	}
	return b
}

func appendRules(b []byte, rules []acl.Rule) []byte {
	b = codec.AppendUint(b, uint64(len(rules)))
	for _, r := range rules {
		var qos byte
		for _, q := range r.QoS {
			qos |= 1 << q
		}
		r.Actions = cmp.Or(r.Actions, acl.Both)
		b = append(b, byte(r.Effect), byte(r.Actions), qos, byte(r.Retain))
		b = codec.AppendString(b, r.Filter)
	}
	return b
}

func decode(stored shoal.Record) (*record, error) {
	r := &record{key: stored.Key, version: stored.Version}
	if stored.Value == nil {
		return r, nil
	}
	in := codec.NewReader(stored.Value)
	format := in.Byte()
	if format < recordFormat || format > shareFormat {
		in.Fail()
	}
	r.first, r.exists = in.Bool(), in.Bool()
	if r.exists {
		r.rules = readRules(in)
		r.hash = in.String()
		r.mountPoint = in.String()
		r.disabled, r.superuser = in.Bool(), in.Bool()
		for range in.Count() {
			r.groups = append(r.groups, in.String())
		}
		for i := range in.Count() {
			if i == 0 {
				r.attributes = make(map[string]string)
			}
			name := in.String()
			r.attributes[name] = in.String()
		}
		r.order = acl.Order(in.Byte())
		r.anonymous = in.Bool()
		r.anonymousRules = readRules(in)
	}
	if format >= tenantFormat {
		r.tenant = in.String()
	}
	if format >= limitsFormat {
		r.settings = readSettings(in)
	}
	if in.Err() != nil || in.More() {
		return nil, failf(source.ErrMalformed, "the stored record of %s is damaged", r)
	}
	return r, nil
}

func readRules(in *codec.Reader) (rules []acl.Rule) {
	for range in.Count() {
		r := acl.Rule{Effect: acl.Effect(in.Byte()), Actions: acl.Actions(in.Byte())}
		qos := in.Byte()
		for q := range packets.QoS(3) {
			if qos&(1<<q) != 0 {
				r.QoS = append(r.QoS, q)
			}
		}
		r.Retain = acl.Retain(in.Byte())
		r.Filter = in.String()
		rules = append(rules, r)
	}
	return rules
}

func (r *record) isUser() bool { return strings.HasPrefix(r.key, userPrefix) }

// name returns the name of a user or a group.
func (r *record) name() string { return r.key[len(userPrefix):] }

// String says for messages what the record is.
func (r *record) String() string {
	switch {
	case r.key == policyKey:
		return "the policy"
	case r.isUser():
		return fmt.Sprintf("the user %.256q", r.name())
	}
	return fmt.Sprintf("the group %.256q", r.name())
}

// reader returns the record with a key, which need not exist.
type reader func(ctx context.Context, key string) (*record, error)

func readerOf(t *shoal.Table) reader {
	return func(ctx context.Context, key string) (*record, error) {
		if len(key) > len(userPrefix)+maxName { // the table might refuse the key
			return &record{key: key}, nil
		}
		stored, err := t.Get(ctx, key)
		if err != nil {
			return nil, err
		}
		stored.Key = key
		r, err := decode(stored)
		if err == nil {
			r.encoded = stored.Value
		}
		return r, err
	}
}

// existing is like a call of read, but fails if the record does not exist.
func (read reader) existing(ctx context.Context, key string) (*record, error) {
	r, err := read(ctx, key)
	if err == nil && !r.exists {
		return nil, failf(fs.ErrNotExist, "%s does not exist", r)
	}
	return r, err
}

// errStop ends a scan without an error.
var errStop = errors.New("stop")

// scan calls fn for each existing record whose key has a prefix and follows after.
func scan(ctx context.Context, t *shoal.Table, prefix, after string, fn func(*record) error) error {
	o := shoal.TableListOptions{Prefix: prefix, After: after, Limit: 1000}
	for {
		page, err := t.List(ctx, o)
		if err != nil {
			return err
		}
		for _, stored := range page {
			r, err := decode(stored)
			o.After = stored.Key
			if err == nil && r.exists {
				err = fn(r)
			}
			if errors.Is(err, errStop) {
				return nil
			} else if err != nil {
				return err
			}
		}
		if err := ctx.Err(); err != nil || len(page) < o.Limit {
			return err
		}
	}
}
