package builtin

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
)

// ExportOptions are the options of [Users.Export].
type ExportOptions struct {
	Format Format // default YAML
	// Hashes includes the hashes of the passwords, with which weak passwords can be guessed.
	// MosquittoPasswords needs it.
	Hashes bool
}

// exporter writes a file. Its errors stay in out until that is flushed.
type exporter struct {
	ExportOptions
	t   *shoal.Table
	out *bufio.Writer
}

// Export writes all users to w. Changes that are made meanwhile may be included or not.
//
// YAML has everything, and CSV the users without the groups and the policy. The files
// of mosquitto never allow more than Shoal does; comments say what they could not express.
func (u *Users) Export(ctx context.Context, w io.Writer, o ExportOptions) error {
	t, err := u.open(ctx)
	if err != nil {
		return err
	}
	e := &exporter{o, t, bufio.NewWriterSize(w, 64<<10)}
	switch cmp.Or(o.Format, YAML) {
	case YAML:
		err = e.yaml(ctx)
	case CSV:
		err = e.csv(ctx)
	case MosquittoPasswords:
		err = e.mosquittoPasswords(ctx)
	case MosquittoACL:
		err = e.mosquittoACL(ctx)
	default:
		err = unknownFormat(o.Format)
	}
	if err != nil {
		return err
	}
	return e.out.Flush()
}

func (e *exporter) printf(format string, args ...any) { _, _ = fmt.Fprintf(e.out, format, args...) }

// each calls fn for all records of a kind, until something cannot be written.
func (e *exporter) each(ctx context.Context, kind string, fn func(*record) error) error {
	return scan(ctx, e.t, kind, "", func(r *record) error {
		if _, err := e.out.Write(nil); err != nil {
			return err
		}
		return fn(r)
	})
}

// yaml quotes texts with %q, whose escapes mean the same in YAML.
func (e *exporter) yaml(ctx context.Context) error {
	policy, err := readerOf(e.t)(ctx, policyKey)
	if err != nil {
		return err
	}
	e.printf("order: %s\nanonymous: %t\n", policy.order, policy.anonymous)
	e.yamlRules("", "rules", policy.rules)
	e.yamlRules("", "anonymous-rules", policy.anonymousRules)
	e.printf("groups:\n")
	if err := e.each(ctx, groupPrefix, e.yamlRecord); err != nil {
		return err
	}
	e.printf("users:\n")
	return e.each(ctx, userPrefix, e.yamlRecord)
}

func (e *exporter) yamlRecord(r *record) error {
	e.printf("  %q:\n", r.name())
	if e.Hashes && r.hash != "" {
		e.printf("    password: %q\n", r.hash)
	}
	if r.disabled {
		e.printf("    disabled: true\n")
	}
	if r.superuser {
		e.printf("    superuser: true\n")
	}
	if r.tenant != "" {
		e.printf("    tenant: %q\n", r.tenant)
	}
	if r.mountPoint != "" {
		e.printf("    mount-point: %q\n", r.mountPoint)
	}
	if len(r.groups) > 0 {
		e.printf("    groups: [%s]\n", join(r.groups, strconv.Quote, ", "))
	}
	if len(r.attributes) > 0 {
		e.printf("    attributes: {%s}\n", join(slices.Sorted(maps.Keys(r.attributes)),
			func(name string) string { return fmt.Sprintf("%q: %q", name, r.attributes[name]) }, ", "))
	}
	e.yamlSettings(&r.settings)
	e.yamlRules("    ", "rules", r.rules)
	return nil
}

func (e *exporter) yamlSettings(s *userlimits.Settings) {
	if len(s.Networks) > 0 {
		quoted := func(network netip.Prefix) string { return strconv.Quote(network.String()) }
		e.printf("    networks: [%s]\n", join(s.Networks, quoted, ", "))
	}
	var limits []string
	for _, f := range s.Limits.Fields() {
		if *f.Value != 0 {
			limits = append(limits, fmt.Sprintf("%s: %d", f.Key, *f.Value))
		}
	}
	if len(limits) > 0 {
		e.printf("    limits: {%s}\n", strings.Join(limits, ", "))
	}
}

func (e *exporter) yamlRules(indent, key string, rules []acl.Rule) {
	if len(rules) > 0 {
		e.printf("%s%s:\n", indent, key)
	}
	for _, r := range rules {
		e.printf("%s  - {%s: %s, topic: %q", indent, r.Effect, r.Actions, r.Filter)
		if len(r.QoS) > 0 {
			e.printf(", qos: [%s]", qosList(r))
		}
		if r.Retain != acl.AnyRetain {
			e.printf(", retain: %t", r.Retain == acl.RetainSet)
		}
		e.printf("}\n")
	}
}

func join[T any](list []T, text func(T) string, separator string) string {
	texts := make([]string, len(list))
	for i, item := range list {
		texts[i] = text(item)
	}
	return strings.Join(texts, separator)
}

const maxColumns = 1000 // for attributes

func (e *exporter) csv(ctx context.Context) error {
	known := make(map[string]bool)
	hasTenants := false // without the column, versions that know no tenants can read the file
	hasSettings := false
	if err := e.each(ctx, userPrefix, func(r *record) error {
		hasTenants = hasTenants || r.tenant != ""
		hasSettings = hasSettings || !r.settings.IsZero()
		for name := range r.attributes {
			known[name] = true
			if len(known) > maxColumns {
				return invalidf("the users have more than %d different attributes; export YAML",
					maxColumns)
			}
		}
		return nil
	}); err != nil {
		return err
	}
	attributes := slices.Sorted(maps.Keys(known))
	row := func(cells ...string) error {
		if !e.Hashes {
			cells = slices.Delete(cells, 1, 2)
		}
		_, err := e.out.Write(csvLine(cells...))
		return err
	}
	headings := []string{
		nameColumn, hashColumn, groupsColumn, rulesColumn, mountColumn, superuserColumn,
		disabledColumn,
	}
	if hasTenants {
		headings = append(headings, tenantColumn)
	}
	if hasSettings {
		headings = append(headings, settingsColumns()...)
	}
	for _, name := range attributes {
		headings = append(headings, attributeColumn+name)
	}
	e.printf("\ufeff") // without it, Excel does not read the file as UTF-8
	if err := row(headings...); err != nil {
		return err
	}
	return e.each(ctx, userPrefix, func(r *record) error {
		for name := range r.attributes {
			if !known[name] {
				return failf(shoal.ErrConflict, "%s got a new attribute during the export; repeat it", r)
			}
		}
		cells := []string{
			asText(r.name()), r.hash, asText(strings.Join(r.groups, ", ")),
			join(r.rules, FormatRule, "; "), asText(r.mountPoint), strconv.FormatBool(r.superuser),
			strconv.FormatBool(r.disabled),
		}
		if hasTenants {
			cells = append(cells, asText(r.tenant))
		} else if r.tenant != "" {
			return failf(shoal.ErrConflict, "%s got a tenant during the export; repeat it", r)
		}
		if hasSettings {
			cells = append(cells, settingsCells(&r.settings)...)
		} else if !r.settings.IsZero() {
			return failf(shoal.ErrConflict, "%s got limits or networks during the export; repeat it", r)
		}
		for _, name := range attributes {
			cells = append(cells, asText(r.attributes[name]))
		}
		return row(cells...)
	})
}
