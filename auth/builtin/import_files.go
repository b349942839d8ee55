package builtin

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userfile"
	"github.com/shoalmq/shoal/internal/base/textfile"
)

// yamlKey matches a key at the top of a users file.
const yamlKey = `["']?(users|groups|rules|order|anonymous|anonymous-rules)["']?\s*:`

// The lines by which the formats are recognised.
var (
	yamlStart = regexp.MustCompile(`\A(\s*(#.*|---)\n)*\s*(\{|` + yamlKey +
		`[ \t]*([\n{\[#]|\z|\S+[ \t]*(#.*)?\n))`)
	yamlLine      = regexp.MustCompile(`(?m)^\s*` + yamlKey + `(\s|$)`)
	passwordsLine = regexp.MustCompile(`(?m)^[^#\n].*:\s*(\$\w|SCRAM-)`)
	aclLine       = regexp.MustCompile(`(?m)^\s*(topic|pattern)[ \t]`)
)

// formatOf returns the format that a text looks like. A single heading says little, because
// "- user" and "user name" are lines of other formats too. The errors of CSV explain most.
func formatOf(text string) Format {
	start := text[:min(len(text), 1<<20)]
	_, skip, headings := findHeader(start)
	switch {
	case foreignJSON.MatchString(text):
		return JSON
	case yamlStart.MatchString(start):
		return YAML
	case headings > 1:
	case yamlLine.MatchString(start):
		return YAML
	case aclLine.MatchString(start) && !passwordsLine.MatchString(start):
		return MosquittoACL
	case headings == 1 && skip == 0:
	case passwordsLine.MatchString(start):
		return MosquittoPasswords
	}
	return CSV
}

// readFile adds the contents of p.file to the plan.
func (p *plan) readFile() {
	f := p.file
	if len(f.Data) > MaxFileSize {
		p.wrong(0, "it has more than %d MiB; split it", MaxFileSize>>20)
		return
	}
	text := textfile.Decode(f.Data)
	f.Format = cmp.Or(f.Format, formatOf(text))
	switch {
	case strings.HasPrefix(text, "PK\x03\x04"), strings.HasPrefix(text, "\xd0\xcf\x11\xe0"):
		p.wrong(0, `it is a workbook or an archive; save the sheet as "CSV UTF-8"`)
	case strings.HasPrefix(text, "\x1f\x8b"):
		p.wrong(0, "it is an archive; unpack it, or for a backup of EMQX 5, see docs/migrating.md#users-of-emqx")
	case strings.TrimSpace(text) == "":
		p.wrong(0, "it is empty")
	case (f.Format == CSV || f.Format == MosquittoPasswords) && rowsIn(text) > maxRows:
		p.wrong(0, "an import can have %d users; split the file", maxImported)
	case f.Format == CSV:
		p.readCSV(text)
	case f.Format == YAML:
		p.readYAML()
	case f.Format == JSON:
		p.readJSON(text)
	case f.Format == MosquittoPasswords:
		p.readPasswords()
	case f.Format == MosquittoACL:
		p.readACL()
	default:
		p.wrong(0, "%v", unknownFormat(f.Format))
	}
}

// maxRows leaves space for titles and headings. plan.add counts the users themselves.
const maxRows = maxImported + 1000

// rowsIn counts the rows that are neither empty nor comments, without building them.
func rowsIn(text string) (rows int) {
	inQuotes := false
	for line := range strings.Lines(text) {
		if !inQuotes && strings.Trim(line, ",;|\" \t\n") != "" && line[0] != '#' {
			rows++
		}
		inQuotes = inQuotes != (strings.Count(line, `"`)%2 == 1)
	}
	return rows
}

func unknownFormat(f Format) error {
	return invalidf("the format is %.100q; it must be %s, %s, %s or %s, or for an import %s", f,
		YAML, CSV, MosquittoPasswords, MosquittoACL, JSON)
}

// failed records the mistakes in an error of package userfile, which has one on each line.
func (p *plan) failed(err error) bool {
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			p.problem(line)
		}
	}
	return err != nil
}

func (p *plan) readYAML() {
	f := userfile.Parse(p.file.Name, p.file.Data)
	if p.failed(f.Err()) {
		return
	}
	for _, d := range f.Typos {
		p.warn(d.Line, d.Problem)
	}
	policy := &Policy{
		Order: f.Order, Rules: f.Rules, Anonymous: f.Anonymous, AnonymousRules: f.AnonymousRules,
	}
	if f.Order != acl.DenyWins || f.Anonymous || len(f.Rules)+len(f.AnonymousRules) > 0 {
		p.add(policyKey, 0, func(r *record) { r.setPolicy(policy) })
	}
	if f.Anonymous {
		p.note("the policy of the file accepts clients without a user name")
	}
	for _, name := range slices.Sorted(maps.Keys(f.Groups)) {
		g := f.Groups[name]
		p.add(groupPrefix+name, 0, func(r *record) {
			r.setGroup(&Group{Rules: g.Rules, Networks: g.Networks, Limits: Limits(g.Limits)})
		})
	}
	for _, u := range f.Users {
		p.add(userPrefix+u.Name, u.Line, func(r *record) {
			r.hash = cmp.Or(u.Hash, r.hash)
			r.setUser(&User{
				Groups: u.Groups, Rules: u.Rules, Attributes: u.Attributes, Tenant: u.Tenant,
				MountPoint: u.MountPoint, Superuser: u.Superuser, Disabled: u.Disabled,
				Networks: u.Networks, Limits: Limits(u.Limits),
			})
		})
	}
}

func (p *plan) readPasswords() {
	users, warnings := userfile.ParseMosquittoPasswords(p.file.Data)
	for _, d := range warnings {
		p.wrong(d.Line, "%s", strings.NewReplacer("it is ignored: ", "", "; this line counts", "").
			Replace(d.Problem.Error()))
	}
	if len(warnings) > 0 {
		return
	}
	for _, u := range users {
		p.add(userPrefix+u.Name, u.Line, func(r *record) { r.hash = u.Hash })
	}
}

func (p *plan) readACL() {
	m, err := userfile.ParseMosquittoACL(p.file.Name, p.file.Data)
	if p.failed(err) {
		return
	}
	for _, d := range m.Typos {
		p.warn(d.Line, d.Problem)
	}
	p.filtersOnDelivery = true
	if len(m.Everybody)+len(m.Anonymous) > 0 {
		p.addRules(policyKey, 0, func(r *record) {
			r.rules, r.anonymousRules = deniesFirst(m.Everybody), deniesFirst(m.Anonymous)
		})
	}
	if len(m.Anonymous) > 0 {
		p.note("the lines before the first user are for anonymous clients, which can connect " +
			"only if the policy accepts them")
	}
	if slices.ContainsFunc(m.Everybody, func(r acl.Rule) bool { return r.Effect == acl.Deny }) {
		p.note("a pattern that denies wins over the lines of a user, unlike in mosquitto, unless " +
			"the order of the policy is as-written")
	}
	for _, name := range slices.Sorted(maps.Keys(m.Lines)) {
		rules := deniesFirst(m.Users[name])
		p.addRules(userPrefix+name, m.Lines[name], func(r *record) { r.rules = rules })
	}
}

// deniesFirst sorts rules as mosquitto does, so that they mean the same in the order as-written.
func deniesFirst(rules []acl.Rule) []acl.Rule {
	slices.SortStableFunc(rules, func(a, b acl.Rule) int { return cmp.Compare(a.Effect, b.Effect) })
	return rules
}
