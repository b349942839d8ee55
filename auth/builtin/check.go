package builtin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
)

// The limits of a record.
const (
	maxName       = 256  // bytes in the name of a user, a group or an attribute
	maxValue      = 4096 // bytes in an attribute or a mount point
	maxGroups     = 100  // of a user
	maxAttributes = 100
)

// checkText refuses a text that would look like another one in a list or a spreadsheet.
func checkText(what, text string, most int) error {
	switch {
	case text == "":
		return fmt.Errorf("%s is empty", what)
	case len(text) > most:
		return fmt.Errorf("%s has more than %d bytes", what, most)
	case !utf8.ValidString(text):
		return fmt.Errorf("%s is not in UTF-8", what)
	case strings.TrimSpace(text) != text:
		return fmt.Errorf("%s starts or ends with a space", what)
	}
	for _, c := range text {
		if unicode.IsControl(c) || c == '\u200b' || c == '\ufeff' {
			return fmt.Errorf("%s has the invisible character %U", what, c)
		}
	}
	return nil
}

// check returns an error if a record must not be stored. read finds its groups.
func (r *record) check(ctx context.Context, read reader) error {
	if err := r.checkFields(); err != nil {
		return invalidf("%s: %v", r, err)
	}
	for _, name := range r.groups {
		switch g, err := read(ctx, groupPrefix+name); {
		case err != nil:
			return err
		case !g.exists:
			return invalidf("%s: %s does not exist; create it first", r, g)
		}
	}
	return nil
}

func (r *record) checkFields() error {
	errs := []error{r.settings.Check()}
	if r.key != policyKey {
		errs = append(errs, checkText("the name", r.name(), maxName))
	}
	for _, rules := range [][]acl.Rule{r.rules, r.anonymousRules} {
		_, err := acl.Compile(r.order, rules)
		errs = append(errs, err)
	}
	if r.tenant != "" {
		errs = append(errs, shoal.CheckTenant(r.tenant))
	}
	if r.mountPoint != "" {
		errs = append(errs, checkText("the mount point", r.mountPoint, maxValue),
			shoal.CheckMountPoint(r.mountPoint))
	}
	for name, value := range r.attributes {
		errs = append(errs, checkText("the name of an attribute", name, maxName))
		if value != "" {
			errs = append(errs, checkText(fmt.Sprintf("the attribute %.256q", name), value, maxValue))
		}
	}
	switch {
	case strings.HasPrefix(r.key, groupPrefix) && strings.ContainsAny(r.key, listSeparators):
		return errors.New("the name of a group must have no comma and no semicolon")
	case len(r.groups) > maxGroups || len(r.attributes) > maxAttributes:
		return fmt.Errorf("a user can have %d groups and %d attributes", maxGroups, maxAttributes)
	case len(r.encode()) > maxRecordSize-1024: // a hash may be added later
		return errors.New("its rules and attributes have more than 1 MiB")
	}
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		first, _, _ := strings.Cut(strings.TrimPrefix(errs[i].Error(), "acl: "), "\n")
		return errors.New(first)
	}
	return nil
}
