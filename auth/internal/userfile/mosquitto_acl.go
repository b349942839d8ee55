package userfile

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/topics"
)

// Warning is a line of an acl_file that probably does not do what its author meant.
type Warning struct {
	Line    int
	Problem error
}

// LoadMosquittoACL reads an acl_file as mosquitto 2.0 does. If mosquitto would refuse the file,
// ParseMosquittoACL decides, which accepts tabs and indented comments, and explains errors.
func LoadMosquittoACL(path string, data []byte) (m *MosquittoACL, warnings []Warning, err error) {
	m, warnings, ok := parseAsMosquitto(data)
	if !ok {
		m, err = ParseMosquittoACL(path, data)
		if err != nil {
			return nil, nil, err
		}
	}
	for _, rules := range m.Users {
		slices.SortStableFunc(rules, deniesFirst)
	}
	slices.SortStableFunc(m.Anonymous, deniesFirst)
	slices.SortStableFunc(m.Everybody, deniesFirst)
	return m, warnings, nil
}

func deniesFirst(a, b acl.Rule) int { return cmp.Compare(a.Effect, b.Effect) }

// blanks are the characters that mosquitto removes around names and topics. Only a space separates
// words.
const blanks = " \t\n\v\f\r"

// parseAsMosquitto returns false if mosquitto would refuse the file.
func parseAsMosquitto(data []byte) (m *MosquittoACL, warnings []Warning, ok bool) {
	m = newMosquittoACL()
	name := ""
	number := 0
	for line := range strings.Lines(textfile.Decode(data)) {
		number++
		line = strings.TrimRight(line, blanks)
		if line == "" || line[0] == '#' {
			continue
		}
		word, rest, _ := strings.Cut(strings.TrimLeft(line, " "), " ")
		problem := checkCharacters(line)
		switch {
		case rest == "":
			return nil, nil, false
		case word == "user":
			name = strings.Trim(rest, blanks)
			m.Lines[name] = number
			problem = cmp.Or(problem, checkName(name))
		case word == "topic", word == "pattern":
			r, ok := ruleAsMosquitto(rest)
			if !ok {
				return nil, nil, false
			}
			problem = cmp.Or(problem, checkUnquoted(r.Filter), checkAccessInTopic(r.Filter))
			err := topics.ValidateFilter(r.Filter)
			r.Filter = escape(r.Filter, word == "pattern")
			if strings.HasPrefix(r.Filter, access.GroupPrefix) {
				_, err = acl.Compile(acl.DenyWins, []acl.Rule{r})
			}
			if err != nil { // no topic matches it
				problem = cmp.Or(problem, err)
				break
			}
			m.add(number, name, word == "pattern", r)
		default:
			return nil, nil, false
		}
		if problem != nil && len(warnings) < maxProblems {
			warnings = append(warnings, Warning{number, problem})
		}
	}
	return m, warnings, true
}

// ruleAsMosquitto parses what follows "topic" or "pattern". A single word is always the topic.
func ruleAsMosquitto(text string) (r acl.Rule, ok bool) {
	access, topic, found := strings.Cut(strings.TrimLeft(text, " "), " ")
	if found {
		topic = strings.Trim(topic, blanks)
	} else {
		access, topic = "readwrite", access
	}
	r, ok = accessWords[access]
	r.Filter = topic
	levels := strings.Split(topic, "/")
	for i, level := range levels {
		if strings.ContainsAny(level, "+#") && level != "+" && (level != "#" || i < len(levels)-1) {
			return r, false
		}
	}
	return r, ok
}

// checkAccessInTopic returns an error if a topic starts with an access word that no space follows.
func checkAccessInTopic(topic string) error {
	word, _ := cutWord(topic)
	if _, is := accessWords[word]; is {
		return errors.New("the access word is a part of the topic; put a space and a topic behind it")
	}
	return nil
}
