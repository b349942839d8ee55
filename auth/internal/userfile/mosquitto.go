package userfile

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/textfile"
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

// ParseMosquittoPasswords parses a password_file, whose lines are "user:hash". Like mosquitto 2.0,
// it skips the lines that it cannot use, and the last valid line of a user counts.
func ParseMosquittoPasswords(data []byte) (users []*User, warnings []Warning) {
	seen := make(map[string]bool)
	for i, line := range strings.Split(textfile.Decode(data), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		name, hash, err := parsePasswordLine(line)
		if err != nil {
			err = fmt.Errorf("it is ignored: %w", err)
		} else {
			if seen[name] {
				err = fmt.Errorf("user %q is there twice; this line counts", name)
			}
			users = append(users, &User{Name: name, Hash: hash, Line: i + 1})
			seen[name] = true
		}
		if err != nil && len(warnings) < maxProblems {
			warnings = append(warnings, Warning{i + 1, err})
		}
	}
	return users, warnings
}

func parsePasswordLine(line string) (name, hash string, err error) {
	if err := checkCharacters(line); err != nil {
		return "", "", err
	}
	fields := strings.Split(line, ":")
	if len(fields) < 2 || fields[0] == "" {
		return "", "", errors.New("the line must be user:hash")
	}
	// A name may contain colons, and mosquitto ignores fields behind the hash.
	for _, i := range []int{len(fields) - 1, 1} {
		name, hash = strings.TrimSpace(strings.Join(fields[:i], ":")), strings.TrimSpace(fields[i])
		_, err = password.Parse(hash)
		if err == nil {
			return name, hash, nil
		}
	}
	return "", "", fmt.Errorf("user %q: %w; set the password with mosquitto_passwd",
		redact.Word(name), err)
}

// MosquittoACL has the contents of an acl_file.
type MosquittoACL struct {
	Anonymous []acl.Rule
	Everybody []acl.Rule // from "pattern" lines
	Users     map[string][]acl.Rule
	Lines     map[string]int // the line of each user
	Typos     []Warning      // the filters that look mistyped
}

func newMosquittoACL() *MosquittoACL {
	return &MosquittoACL{Users: make(map[string][]acl.Rule), Lines: make(map[string]int)}
}

// add adds a rule that follows the line of a user, or precedes all such lines if name is "".
func (m *MosquittoACL) add(line int, name string, pattern bool, r acl.Rule) {
	m.Typos = withTypo(m.Typos, line, r.Filter, r.Effect == acl.Deny)
	switch {
	case pattern:
		m.Everybody = append(m.Everybody, r)
	case name == "":
		m.Anonymous = append(m.Anonymous, r)
	default:
		m.Users[name] = append(m.Users[name], r)
	}
}

// checkName refuses the name in a "user" line if it has quotes or a comment.
func checkName(name string) error {
	if strings.Contains(name, " #") || strings.Contains(name, "\t#") {
		return errors.New("a comment must have a line of its own")
	}
	return checkUnquoted(name)
}

// ParseMosquittoACL parses an acl_file, and refuses lines that would match nothing.
func ParseMosquittoACL(path string, data []byte) (*MosquittoACL, error) {
	m := newMosquittoACL()
	name := ""
	err := lines(path, data, func(number int, line string) error {
		switch word, rest := cutWord(line); word {
		case "user":
			if rest == "" {
				return errors.New("user wants a name")
			}
			name = rest
			m.Lines[rest] = number
			return checkName(rest)
		case "topic", "pattern":
			r, err := mosquittoRule(rest, word == "pattern")
			m.add(number, name, word == "pattern", r)
			return err
		}
		// The line is not shown, because this may be a file with passwords.
		return errors.New("the line must start with user, topic or pattern, in lower case")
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
	word, rest := cutWord(text)
	r, known := accessWords[word]
	switch {
	case known:
		r.Filter = rest
	case rest != "":
		return r, fmt.Errorf("the access is %q; it must be read, write, readwrite or deny", word)
	default:
		r = acl.Rule{Effect: acl.Allow, Actions: acl.Both, Filter: text}
	}
	if err := checkUnquoted(r.Filter); err != nil {
		return r, err
	}
	if r.Filter == "" {
		return r, errors.New("a topic is missing")
	}
	r.Filter = escape(r.Filter, pattern)
	_, err := acl.Compile(acl.DenyWins, []acl.Rule{r})
	return r, err
}

// accessWords has the rule for each word that may precede a topic.
var accessWords = map[string]acl.Rule{
	"read":      {Effect: acl.Allow, Actions: acl.Subscribe},
	"write":     {Effect: acl.Allow, Actions: acl.Publish},
	"readwrite": {Effect: acl.Allow, Actions: acl.Both},
	"deny":      {Effect: acl.Deny, Actions: acl.Both},
}

// escape returns a topic of an acl_file as the filter of an acl.Rule. Only patterns have
// placeholders, and only %u and %c.
func escape(topic string, pattern bool) string {
	topic = strings.ReplaceAll(topic, "%", "%%")
	if pattern {
		topic = strings.NewReplacer("%%u", "%u", "%%c", "%c").Replace(topic)
	}
	return topic
}
