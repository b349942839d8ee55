package acl

import (
	"errors"
	"strings"
	"unicode/utf8"

	"github.com/shoalmq/shoal/internal/base/filterlist"
)

// Client has the values for the placeholders in filters.
type Client struct {
	UserName   string // name of the Principal, for %u
	ClientID   string // for %c
	Attributes map[string]string
}

// template is a parsed filter with placeholders. The texts and values alternate, beginning with a
// text.
type template struct {
	texts  []string // one more than values
	values []string // "u", "c", or "{name}"
}

func parseTemplate(filter string) (t template, err error) {
	var text strings.Builder
	for rest := filter; ; {
		before, after, found := strings.Cut(rest, "%")
		_, _ = text.WriteString(before) // never fails
		if !found {
			break
		}
		switch {
		case strings.HasPrefix(after, "%"):
			_ = text.WriteByte('%') // never fails
			rest = after[1:]
			continue
		case strings.HasPrefix(after, "u"), strings.HasPrefix(after, "c"):
			t.values = append(t.values, after[:1])
			rest = after[1:]
		case strings.HasPrefix(after, "{"):
			name, tail, closed := strings.Cut(after[1:], "}")
			if !closed || name == "" {
				return template{}, errors.New("%{ wants a name and }")
			}
			t.values = append(t.values, "{"+name+"}")
			rest = tail
		default:
			return template{}, errors.New("% wants u, c, {name} or another %")
		}
		t.texts = append(t.texts, text.String())
		text.Reset()
	}
	t.texts = append(t.texts, text.String())
	// All permitted values consist of ordinary characters, so it is enough to check the filter with
	// "x" for each of them.
	if err := checkFilter(strings.Join(t.texts, "x")); err != nil {
		return template{}, err
	}
	return t, nil
}

// fill returns the filter with the client's values. If a value is not permitted, it returns false
// and the smallest filter that covers the rule with any value.
func (t template) fill(c Client) (filter string, ok bool) {
	if len(t.values) == 0 {
		return t.texts[0], true
	}
	var b strings.Builder
	for i, name := range t.values {
		_, _ = b.WriteString(t.texts[i]) // never fails, like the other calls
		value := c.value(name)
		if !harmless(value, b.Len() == 0) {
			return filterlist.Below(b.String()), false
		}
		_, _ = b.WriteString(value)
	}
	_, _ = b.WriteString(t.texts[len(t.values)])
	return b.String(), true
}

func (c Client) value(name string) string {
	switch name {
	case "u":
		return c.UserName
	case "c":
		return c.ClientID
	}
	return c.Attributes[name[1:len(name)-1]]
}

// harmless reports whether a value can be inserted into a filter: it must be a part of one level,
// without wildcards. first says that the filter starts with the value.
func harmless(value string, first bool) bool {
	return value != "" && !strings.ContainsAny(value, "/+#\x00") && utf8.ValidString(value) &&
		(!first || value[0] != '$')
}
