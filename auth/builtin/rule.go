package builtin

import (
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/textfile"
)

// ruleText matches the first rule of a text: its effect, actions, options and filter.
var ruleText = regexp.MustCompile(`^(?i)(allow|deny)\pZ+(\pL+)\pZ+((?:(?:qos|retain)=\S*\pZ+)*)` +
	`("(?:[^"\\]|\\.)*"|[^";\n][^;\n]*)\pZ*(?:[;\r\n]|$)`)

// ParseRules parses rules that are separated by semicolons or line ends, such as:
//
//	allow publish sensors/%u/#
//	deny both secret/#; allow publish qos=0,1 retain=false "filter; in quotes"
//
// A rule has allow or deny, then publish, subscribe or both, optionally qos and retain, and a
// filter, which may be quoted as in Go. One that looks mistyped, such as pump/*, must be quoted.
func ParseRules(text string) (rules []acl.Rule, err error) {
	between := func(c rune) bool { return c == ';' || unicode.IsSpace(c) }
	for text = strings.ReplaceAll(text, "\t", " "); ; {
		text = strings.TrimLeftFunc(text, between)
		if text == "" {
			return rules, nil
		}
		m := ruleText.FindStringSubmatch(text)
		if m == nil {
			line, _, _ := strings.Cut(text, "\n")
			return nil, invalidf("%.100q is not a rule; write allow or deny, then publish, subscribe "+
				"or both, and a topic filter, as in: allow publish sensors/%%u/#", redact.Word(line))
		}
		rule, err := ruleOf(strings.ToLower(m[1]), strings.ToLower(m[2]), strings.ToLower(m[3]),
			strings.TrimSpace(m[4]))
		if err != nil {
			return nil, invalidf("the rule %.100q: %v", strings.TrimFunc(m[0], between), err)
		}
		rules = append(rules, rule...)
		text = text[len(m[0]):]
	}
}

// misplaced matches a filter that has swallowed an option or another rule, and would never apply.
var misplaced = regexp.MustCompile(
	`(?i)(^|\s)(qos|retain)\s*=|[\s,](allow|deny)\s+(publish|subscribe|both)\s`)

func ruleOf(effect, actions, options, filter string) (_ []acl.Rule, err error) {
	s := acl.Spec{Deny: actions, Topic: filter}
	if effect == "allow" {
		s.Allow = actions
		s.Deny = ""
	}
	switch {
	case strings.HasPrefix(filter, `"`):
		s.Topic, err = strconv.Unquote(filter)
		if err != nil {
			return nil, invalidf("a backslash in quotes must be doubled")
		}
	case misplaced.MatchString(filter):
		return nil, invalidf("put qos and retain before the filter, and a semicolon between rules")
	case hasOtherQuote(filter):
		return nil, invalidf(`put the filter in straight double quotes ("), or in none`)
	}
	for option := range strings.FieldsSeq(options) {
		key, value, _ := strings.Cut(option, "=")
		if key == "retain" {
			s.Retain = new(value == "true")
			if value != "true" && value != "false" {
				return nil, invalidf("retain must be true or false")
			}
			continue
		}
		for digit := range strings.SplitSeq(value, ",") {
			qos, err := strconv.Atoi(digit)
			if err != nil {
				return nil, invalidf("qos must be a list such as qos=0,1")
			}
			s.QoS = append(s.QoS, qos)
		}
	}
	rules, err := s.Rules()
	if err == nil && !strings.HasPrefix(filter, `"`) {
		if err := textfile.TypoInFilter(filter, effect == "deny"); err != nil {
			return nil, invalidf("%v; if it is meant so, put it in double quotes", err)
		}
	}
	return rules, err
}

func hasOtherQuote(filter string) bool { return strings.TrimLeft(filter, "'“”„‘’") != filter }

// FormatRule returns a rule as [ParseRules] reads it.
func FormatRule(r acl.Rule) string {
	text := r.Effect.String() + " " + r.Actions.String()
	if len(r.QoS) > 0 {
		text += " qos=" + qosList(r)
	}
	if r.Retain != acl.AnyRetain {
		text += " retain=" + strconv.FormatBool(r.Retain == acl.RetainSet)
	}
	quoted := strconv.Quote(r.Filter)
	if quoted[1:len(quoted)-1] != r.Filter || strings.ContainsAny(r.Filter, "; ") ||
		misplaced.MatchString(r.Filter) || hasOtherQuote(r.Filter) ||
		textfile.TypoInFilter(r.Filter, r.Effect == acl.Deny) != nil {
		return text + " " + quoted
	}
	return text + " " + r.Filter
}

func qosList(r acl.Rule) string {
	levels := make([]string, len(r.QoS))
	for i, qos := range r.QoS {
		levels[i] = strconv.Itoa(int(qos))
	}
	return strings.Join(levels, ",")
}
