package rules

import (
	"errors"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/bridge/internal/expression"
	"github.com/shoalmq/shoal/topics"
)

// A rule publishes without the ACL, so a publisher must not be able to choose where. An expression
// in a topic fills one level or a part of one. The first level, which is the tenant below a mount
// point and may start with $, never comes from the contents of a message. Only an expression that
// reads nothing but the topic, which the ACL has allowed, may give several levels.

// template is the topic of an action.
type template []part

// part is a text, or an expression.
type part struct {
	text  string
	value *expression.Program // nil for a text
}

// ownPrefixes start the topics that have a meaning for the broker.
var ownPrefixes = []string{"$shoal/", "$SYS/", "$share/", "$delayed/"}

// tenantsRoot is followed by the name of a tenant. Rules may use these topics.
const tenantsRoot = "$shoal/tenant/"

func parseTemplate(source string) (t template, err error) {
	if len(source) > maxTopic {
		return nil, fmt.Errorf("it has more than %d bytes", maxTopic)
	}
	var sample string // with x for each expression
	for rest := source; rest != ""; {
		text, inner, found := strings.Cut(rest, "{")
		t = append(t, part{text: text})
		sample += text
		if !found {
			break
		}
		end := closingBrace(inner)
		switch {
		case end < 0:
			return nil, errors.New("a { has no }")
		case strings.HasSuffix(text, "$"):
			return nil, errors.New("write an expression in braces without $, such as {levels[1]}")
		}
		p := part{text: inner[:end]}
		p.value, err = expression.Compile(p.text)
		if err != nil {
			return nil, fmt.Errorf("{%s}: %w", p.text, err)
		}
		inTenants, ok := strings.CutPrefix(sample, tenantsRoot)
		if ok && !strings.Contains(inTenants, "/") && p.value.ReadsContents() {
			return nil, fmt.Errorf("{%s} must not choose the tenant; name one, or use levels[2]", p.text)
		}
		if !strings.Contains(sample, "/") && (p.value.ReadsContents() || sample != "" && sample[0] == '$') {
			return nil, fmt.Errorf("{%s} must not choose the first level, which may be a tenant; write a level in front of it, or use levels[0]", p.text)
		}
		t = append(t, p)
		sample += "x"
		rest = inner[end+1:]
	}
	for _, prefix := range ownPrefixes {
		if strings.HasPrefix(sample, prefix) && !strings.HasPrefix(sample, tenantsRoot) {
			return nil, fmt.Errorf("a rule cannot publish below %s", prefix)
		}
	}
	return t, topics.ValidateName(sample)
}

// closingBrace returns the index of the } that ends an expression, or -1.
func closingBrace(s string) int {
	var quote byte
	for i, depth := 0, 0; i < len(s); i++ {
		switch c := s[i]; {
		case quote != 0 && quote != '`' && c == '\\':
			i++
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '"' || c == '\'' || c == '`':
			quote = c
		case c == '{':
			depth++
		case c == '}' && depth == 0:
			return i
		case c == '}':
			depth--
		}
	}
	return -1
}

// fill returns the topic for the message of in.
func (t template) fill(in *expression.Input) (string, error) {
	if len(t) == 1 {
		return t[0].text, nil
	}
	var topic strings.Builder
	for _, p := range t {
		text := p.text
		if p.value != nil {
			v, err := in.Value(p.value)
			if err == nil {
				text, err = levelsOf(v, !p.value.ReadsContents())
			}
			if err == nil && topic.Len() == 0 && text[0] == '$' {
				err = errors.New("an expression must not start a topic with $")
			}
			if err != nil {
				return "", fmt.Errorf("{%s}: %w", p.text, err)
			}
		}
		topic.WriteString(text)
	}
	return topic.String(), topics.ValidateName(topic.String())
}

// levelsOf returns a value as a part of a topic, which is not empty.
func levelsOf(v any, several bool) (string, error) {
	text, ok := expression.Scalar(v)
	if list, isList := v.([]string); isList && several {
		text = strings.Join(list, "/")
		ok = true
	}
	switch {
	case v == nil || ok && text == "":
		return "", errors.New("the value is missing or empty")
	case !ok:
		return "", errors.New("the value is neither a text nor a number")
	case strings.ContainsAny(text, "+#") || !several && strings.Contains(text, "/"):
		return "", fmt.Errorf("%.100q cannot be a level, because of its /, + or #", text)
	}
	return text, nil
}
