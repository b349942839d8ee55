package file

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/redact"
	"github.com/shoalmq/shoal/internal/textfile"
)

// lines calls fn for each line of a file, except for empty lines and comments.
func lines(path string, data []byte, fn func(number int, line string) error) error {
	var errs []error
	number := 0
	for line := range strings.Lines(textfile.Decode(data)) {
		number++
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		err := checkCharacters(line)
		if err == nil {
			err = fn(number, line)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s:%d: %w", path, number, err))
			if len(errs) == maxProblems {
				break
			}
		}
	}
	return errors.Join(errs...)
}

// checkCharacters refuses characters with which a name or a topic would never match.
func checkCharacters(line string) error {
	for _, r := range line {
		if textfile.Invisible(r) && !unicode.IsSpace(r) {
			return fmt.Errorf("there is the invisible character %U; delete it", r)
		}
	}
	return textfile.CheckLine(line)
}

// checkUnquoted refuses a name or a topic in quotes, which would be a part of it.
func checkUnquoted(text string) error {
	const quotes = `"'“”„‘’`
	if strings.TrimLeft(text, quotes) != text && strings.TrimRight(text, quotes) != text {
		return errors.New("remove the quotes; names and topics may contain spaces without them")
	}
	return nil
}

// parseMosquittoPasswords parses a password_file, whose lines are "user:hash".
func parseMosquittoPasswords(path string, data []byte) (map[string]*user, error) {
	users := make(map[string]*user)
	err := lines(path, data, func(_ int, line string) error {
		// User names may contain colons, but hashes do not.
		i := strings.LastIndexByte(line, ':')
		if i < 1 {
			return errors.New("the line must be user:hash")
		}
		name, hash := strings.TrimSpace(line[:i]), strings.TrimSpace(line[i+1:])
		if _, err := password.Parse(hash); err != nil {
			return fmt.Errorf("user %q: %w", redact.Word(name), err)
		}
		if users[name] != nil {
			return fmt.Errorf("user %q is there twice", name)
		}
		users[name] = &user{user: source.User{Hash: hash}}
		return nil
	})
	return users, err
}

// mosquittoACL has the contents of an acl_file.
type mosquittoACL struct {
	anonymous []acl.Rule
	everybody []acl.Rule // from "pattern" lines
	users     map[string][]acl.Rule
	lines     map[string]int // the line of each user
}

// parseMosquittoACL parses an acl_file.
func parseMosquittoACL(path string, data []byte) (*mosquittoACL, error) {
	m := &mosquittoACL{users: make(map[string][]acl.Rule), lines: make(map[string]int)}
	name, inUser := "", false
	err := lines(path, data, func(number int, line string) error {
		word, rest := cutWord(line)
		switch word {
		case "user":
			if rest == "" {
				return errors.New("user wants a name")
			}
			if strings.Contains(rest, " #") || strings.Contains(rest, "\t#") {
				return errors.New("a comment must have a line of its own")
			}
			name, inUser, m.lines[rest] = rest, true, number
			return checkUnquoted(rest)
		case "topic":
			r, err := mosquittoRule(rest, false)
			if err != nil {
				return err
			}
			if inUser {
				m.users[name] = append(m.users[name], r)
			} else {
				m.anonymous = append(m.anonymous, r)
			}
			return nil
		case "pattern":
			r, err := mosquittoRule(rest, true)
			m.everybody = append(m.everybody, r)
			return err
		}
		// The line is not shown, because this may be a file with passwords.
		return errors.New("the line must begin with user, topic or pattern, in lower case")
	})
	return m, err
}

func cutWord(line string) (word, rest string) {
	if i := strings.IndexFunc(line, unicode.IsSpace); i >= 0 {
		return line[:i], strings.TrimSpace(line[i:])
	}
	return line, ""
}

// mosquittoRule parses a topic that may follow read, write, readwrite or deny. As in mosquitto, the
// topic may contain spaces only behind one of these words.
func mosquittoRule(text string, pattern bool) (acl.Rule, error) {
	r := acl.Rule{Effect: acl.Allow, Actions: acl.Both, Filter: text}
	switch word, rest := cutWord(text); word {
	case "read":
		r.Actions, r.Filter = acl.Subscribe, rest
	case "write":
		r.Actions, r.Filter = acl.Publish, rest
	case "readwrite":
		r.Filter = rest
	case "deny":
		r.Effect, r.Filter = acl.Deny, rest
	default:
		if rest != "" {
			return r, fmt.Errorf("the access is %q; it must be read, write, readwrite or deny", word)
		}
	}
	if err := checkUnquoted(r.Filter); err != nil {
		return r, err
	}
	if r.Filter == "" {
		return r, errors.New("a topic is missing")
	}
	r.Filter = strings.ReplaceAll(r.Filter, "%", "%%")
	if pattern { // only patterns have placeholders, and only %u and %c
		r.Filter = strings.NewReplacer("%%u", "%u", "%%c", "%c").Replace(r.Filter)
	}
	_, err := acl.Compile(acl.DenyWins, []acl.Rule{r})
	return r, err
}

// withMosquittoACL combines users with an acl_file. If m is nil, everything is allowed.
func withMosquittoACL(users map[string]*user, m *mosquittoACL, anonymous bool) (*contents, error) {
	c := &contents{users: users, anonymous: anonymous, unruled: m == nil}
	if m == nil {
		return c, nil
	}
	var errs []error
	compile := func(rules ...acl.Rule) *acl.List {
		l, err := acl.Compile(acl.DenyWins, rules)
		errs = append(errs, err)
		return l
	}
	c.unknown = compile(m.everybody...)
	c.nameless = compile(append(m.anonymous, m.everybody...)...)
	for name, u := range users {
		u.rules = c.unknown
		if own := m.users[name]; len(own) > 0 {
			u.rules = compile(append(own, m.everybody...)...)
		}
	}
	return c, errors.Join(errs...)
}
