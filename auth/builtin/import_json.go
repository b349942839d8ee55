package builtin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/topics"
)

// foreignJSON matches the JSON of other brokers. A users file in JSON has none of these lists.
var foreignJSON = regexp.MustCompile(`(?s)\A\s*(\[\s*(\{|\]|null)|\{.*?` +
	`"(defaultACLAccess"|(clients|roles|auth_mnesia|auth_username|data)"\s*:\s*\[))`)

// maxJSONParts limits the objects and values in a file, each of which takes more memory than text.
const maxJSONParts = 8 * maxImported

// readJSON reads a file of mosquitto's dynamic security, or of EMQX.
func (p *plan) readJSON(text string) {
	if strings.Count(text, ",")+4*strings.Count(text, "{") > maxJSONParts {
		p.wrong(0, "it has too many entries; split it")
		return
	}
	data := []byte(text)
	if strings.HasPrefix(strings.TrimSpace(text), "[") {
		if p.decodeJSON(data, new(json.RawMessage)) {
			p.readEMQXList(data, 1)
		}
		return
	}
	var top struct {
		Data           json.RawMessage
		Meta           struct{ HasNext bool }
		Clients, Roles json.RawMessage
		Users          json.RawMessage `json:"auth_mnesia"`
		OlderUsers     json.RawMessage `json:"auth_username"`
	}
	switch {
	case !p.decodeJSON(data, &top):
	case top.Clients != nil || top.Roles != nil:
		p.readDynamicSecurity(data)
	case top.Users != nil || top.OlderUsers != nil:
		p.readEMQXExport(data)
	case top.Meta.HasNext:
		p.wrong(0, "it has only one page of a list; ask EMQX for it with a larger limit")
	case bytes.HasPrefix(top.Data, []byte("[")):
		p.readEMQXList(top.Data, lineAt(data, int64(bytes.Index(data, top.Data))))
	default:
		p.wrong(0, "it is neither the dynamic-security.json of mosquitto, nor a file of EMQX")
	}
}

// decodeJSON decodes a whole file, and returns false if it has a mistake. The errors of package
// json are not shown, because they may quote a password.
func (p *plan) decodeJSON(data []byte, into any) bool {
	err := json.Unmarshal(data, into)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		p.wrong(lineAt(data, wrong.Offset), "%s has the wrong kind of value",
			strings.ToLower(wrong.Field))
	} else if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		p.wrong(lineAt(data, syntax.Offset), "it is no valid JSON; look for a comma, a quotation "+
			"mark or a bracket that is missing or too much")
	} else if err != nil {
		p.wrong(0, "it is no valid JSON")
	}
	return err == nil
}

func lineAt(data []byte, offset int64) int {
	return 1 + bytes.Count(data[:min(max(offset, 0), int64(len(data)))], []byte("\n"))
}

// maxComparisons limits the work on the rules of one import, which compares them in pairs.
const maxComparisons = 50_000_000

// mayCompare counts n comparisons of rules, and returns false if there have been too many.
func (p *plan) mayCompare(n, m int) bool {
	if p.comparisons > maxComparisons {
		return false
	}
	p.comparisons += int64(n) * int64(m)
	if p.comparisons > maxComparisons {
		p.wrong(0, "it has too many rules to translate; split it")
		return false
	}
	return true
}

// firstMatch returns rules of another broker, of which the first that matches decides. It leaves
// out a rule that denies the rest behind those that allow, as in "allow a/#, deny #", which is the
// default here. If a rule still is an exception to a later one that denies, it sets p.needsOrder.
func (p *plan) firstMatch(rules []acl.Rule) (kept []acl.Rule) {
	index := indexOf(rules)
	for i, r := range rules {
		if r.Effect == acl.Allow || strings.HasPrefix(r.Filter, access.GroupPrefix) {
			kept = append(kept, r)
			continue
		}
		if !p.mayCompare(1, len(rules)) {
			return nil
		}
		var isAllowedBefore, isAllowedAfter bool // a part of what r denies
		for at := range index.For(searchable(r.Filter)) {
			if other := rules[at]; other.Effect == acl.Allow && other.Actions&r.Actions != 0 &&
				topics.Overlap(anyValue(other.Filter), anyValue(r.Filter)) {
				isAllowedBefore = isAllowedBefore || at < i
				isAllowedAfter = isAllowedAfter || at > i
			}
		}
		if isAllowedBefore {
			if !isAllowedAfter && !p.policyAllows {
				continue
			}
			p.needsOrder = true
		}
		kept = append(kept, r)
	}
	return kept
}

func allowsAny(rules []acl.Rule) bool {
	return slices.ContainsFunc(rules, func(r acl.Rule) bool { return r.Effect == acl.Allow })
}

// withoutFinalDenial is firstMatch for a broker with users, whose order an import does not change.
// There "allow a/#, deny #" would deny everything. While the policy allows nothing, the rules mean
// the same without the second one.
func (p *plan) withoutFinalDenial(rules []acl.Rule) []acl.Rule {
	p.policyAllows = false
	kept := p.firstMatch(rules)
	if len(kept) < len(rules) {
		p.note("rules that deny the rest were left out, because that is the default here; what you " +
			"later allow in the policy is allowed to these users too")
	}
	return kept
}

// indexOf returns the index of rules that have not been checked yet.
func indexOf(rules []acl.Rule) filterlist.Index {
	return filterlist.New(len(rules), func(i int) string {
		_, filter := access.SplitGroup(rules[i].Filter)
		return searchable(filter)
	})
}

// searchable is anyValue for a filterlist.Index. It returns "", which stands for all topics, for an
// invalid filter, and for one that starts with "$": a placeholder may match that, but "+" does not.
func searchable(filter string) string {
	widest := anyValue(filter)
	if strings.HasPrefix(filter, "$") || topics.ValidateFilter(widest) != nil {
		return ""
	}
	return widest
}

// anyValue returns a filter with + for each level that has a placeholder, and without a shared
// group.
func anyValue(filter string) string {
	_, filter = access.SplitGroup(filter)
	if !strings.Contains(filter, "%") {
		return filter
	}
	levels := strings.Split(filter, "/")
	for i, level := range levels {
		if strings.Contains(level, "%") {
			levels[i] = "+"
		}
	}
	return strings.Join(levels, "/")
}

// addForeignPolicy adds the rules of another broker for all clients and for anonymous ones. It
// changes the order only in a broker without users, because that would change their permissions.
func (p *plan) addForeignPolicy(all, anonymous []acl.Rule) {
	setsOrder := p.needsOrder && p.isFirst
	if !setsOrder && len(all)+len(anonymous) == 0 {
		return
	}
	p.addRules(policyKey, 0, func(r *record) {
		if len(all) > 0 {
			r.rules = all
		}
		if len(anonymous) > 0 {
			r.anonymousRules = anonymous
		}
		if setsOrder {
			r.order = acl.AsWritten
		}
	})
}

// noteOfFile is a warning about the whole file that is being read.
func (p *plan) noteOfFile(format string, args ...any) { p.warn(0, fmt.Errorf(format, args...)) }
