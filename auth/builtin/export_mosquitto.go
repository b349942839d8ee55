package builtin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"unicode"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/topics"
)

// notForMosquitto says why the files of mosquitto cannot have a user, or returns "".
func notForMosquitto(of *rights) string {
	switch r := of.user; {
	case len(of.settings().Networks) > 0:
		return "it may connect only from some networks"
	case r.attributes[clientIDAttribute] != "":
		return "it may use only one ClientID"
	case r.attributes[userlimits.WildcardsAttribute] != "":
		return "it may not subscribe with wildcards"
	case r.disabled:
		return "it is disabled"
	case r.tenant != "":
		return "it has a tenant"
	case r.mountPoint != "":
		return "it has a mount point"
	case strings.Contains(r.name(), ":") || strings.HasPrefix(r.name(), "#"):
		return "mosquitto cannot read its name"
	}
	return ""
}

func (e *exporter) mosquittoPasswords(ctx context.Context) error {
	if !e.Hashes {
		return invalidf("a password file consists of hashes; ask for them too")
	}
	return e.each(ctx, userPrefix, func(r *record) error {
		rights, err := rightsOf(ctx, readerOf(e.t), r.name())
		if err != nil {
			return err
		}
		if why := notForMosquitto(rights); why != "" {
			e.printf("# %s is left out: %s\n", r, why)
			return nil
		}
		if settings := rights.settings(); !settings.IsZero() {
			e.printf("# the next user has limits, which mosquitto cannot set for one user\n")
		}
		if !strings.HasPrefix(r.hash, "$6$") && !strings.HasPrefix(r.hash, "$7$") {
			e.printf("# mosquitto 2.0 does not know the kind of the next hash; set a new password\n")
		}
		e.printf("%s:%s\n", r.name(), r.hash)
		return nil
	})
}

// mosquittoACL writes the rules of the policy as patterns, and all others as lines of their users.
func (e *exporter) mosquittoACL(ctx context.Context) error {
	read := readerOf(e.t)
	anonymous, err := rightsOf(ctx, read, "")
	if err != nil {
		return err
	}
	if anonymous.user.exists {
		e.mosquittoLines(anonymous, acl.Client{})
	}
	for _, rule := range anonymous.lists[len(anonymous.lists)-1].rules {
		if isPattern(rule) {
			e.mosquittoLine("pattern", rule, rule.Filter)
		}
	}
	return e.each(ctx, userPrefix, func(r *record) error {
		rights, err := rightsOf(ctx, read, r.name())
		if err != nil {
			return err
		}
		switch why := notForMosquitto(rights); {
		case why != "":
			e.printf("\n# %s is left out: %s\n", r, why)
		case r.superuser:
			e.printf("\nuser %s\ntopic readwrite #\ntopic read $SYS/#\n", r.name())
		case rights.missing != nil:
			e.printf("\nuser %s\ntopic deny #\n", r.name())
		default:
			e.printf("\nuser %s\n", r.name())
			e.mosquittoLines(rights, acl.Client{UserName: r.name(), Attributes: r.attributes})
		}
		return nil
	})
}

// isPattern reports whether a rule has no placeholders but those of mosquitto.
func isPattern(r acl.Rule) bool {
	return !strings.Contains(r.Filter, "%{") && !strings.Contains(r.Filter, "%%")
}

// mosquittoLines writes the lines of one client. They come before the patterns in mosquitto, so
// they repeat what the patterns deny.
func (e *exporter) mosquittoLines(r *rights, c acl.Client) {
	allows := slices.ContainsFunc(r.lists, func(from *record) bool {
		return slices.ContainsFunc(from.rules, func(rule acl.Rule) bool {
			return rule.Effect == acl.Allow && (from != r.lists[len(r.lists)-1] || !isPattern(rule))
		})
	})
	for i, from := range r.lists {
		for _, rule := range from.rules {
			if i == len(r.lists)-1 && isPattern(rule) && (rule.Effect == acl.Allow || !allows) {
				continue
			}
			group, filter := access.SplitGroup(rule.Filter)
			if filter == "" {
				e.mosquittoLine("topic", rule, access.GroupPrefix+group)
				continue
			}
			filled := apply(acl.Rule{Effect: rule.Effect, Filter: filter}, c).
				Readable(&shoal.AccessRequest{Action: shoal.ActionSubscribe})
			if len(filled) == 0 {
				e.printf("# left out for its placeholder: %s\n", FormatRule(rule))
				continue
			}
			filter = cmp.Or(filled[0].Filter, "#")
			if group != "" {
				filter = topics.Shared{Group: group, Filter: filter}.String()
			}
			e.mosquittoLine("topic", rule, filter)
		}
	}
}

// mosquittoLine writes a rule. One that mosquitto cannot express allows nothing, or denies more.
func (e *exporter) mosquittoLine(word string, r acl.Rule, filter string) {
	writable := strings.TrimSpace(filter) == filter &&
		!strings.ContainsFunc(filter, unicode.IsControl)
	exact := writable && len(r.QoS)%3 == 0 && r.Retain == acl.AnyRetain
	if strings.HasPrefix(filter, access.GroupPrefix) {
		e.printf("# the next line names a shared group, so mosquitto ignores it\n")
	}
	if r.Effect == acl.Allow {
		access := map[acl.Actions]string{acl.Publish: "write", acl.Subscribe: "read"}[r.Actions]
		if exact {
			e.printf("%s %s %s\n", word, cmp.Or(access, "readwrite"), filter)
		} else {
			e.printf("# left out, because mosquitto cannot express it: %s\n", FormatRule(r))
		}
		return
	}
	if !exact || r.Actions != acl.Both || word == "topic" && usesClientID(r) {
		e.printf("# the next line denies more than: %s\n", FormatRule(r))
	}
	if !writable {
		filter = "#"
	}
	e.printf("%s deny %s\n", word, filter)
}
