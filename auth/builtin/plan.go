package builtin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/internal/base/textfile"
)

const (
	maxProblems = 100
	maxImported = 1_000_000 // records in one import
)

// plan is an import that has been checked.
type plan struct {
	ImportOptions
	writes []*write       // the users last, so that they find their groups
	last   []shoal.Record // stored with the last of the writes
	result ImportResult
	// warnings are the notes about rules and users that do not do what the files say. They come
	// first in the result.
	warnings     []string
	moreWarnings int

	isFirst           bool // the table is empty
	filtersOnDelivery bool // the files are from a broker that does so
	needsOrder        bool // rules keep their meaning only if they apply as written
	policyAllows      bool // rules for all may allow what those of a user do not
	// deniesByDefault says that the stored policy lets rules that deny win, and allows nothing.
	deniesByDefault bool
	comparisons     int64

	byKey    map[string]*write
	file     *File // the one that is being read
	mistakes ImportError

	hasTenant  bool  // a row of that file has one
	tenantless []int // the lines of the rows that have none
}

// write is what the files say about one record.
type write struct {
	key  string
	file *File
	line int // 0 if it is not known
	// edits changes the record, once for each file that has it.
	edits []func(*record)
	// onlyRules says that only a file of rules has the record. It creates no user, and adds to what
	// exists without replacing it as long as that has no rules.
	onlyRules bool
	password  string // in plain text, to be hashed
	generated bool   // the password is to be generated

	record *record
	was    []byte // the value in the table; nil if the record is new
}

// planFor is newPlan for a table.
func planFor(ctx context.Context, t *shoal.Table, o ImportOptions, files []File) (*plan, error) {
	some, err := t.List(ctx, shoal.TableListOptions{Limit: 1})
	if err != nil {
		return nil, err
	}
	return newPlan(ctx, readerOf(t), len(some) == 0, o, files)
}

// newPlan reads files, and compares them with what read finds. isFirst says that it finds nothing.
func newPlan(ctx context.Context, read reader, isFirst bool, o ImportOptions, files []File,
) (*plan, error) {
	o.Existing = cmp.Or(o.Existing, RefuseExisting)
	switch {
	case !slices.Contains([]Existing{RefuseExisting, KeepExisting, UpdateExisting}, o.Existing):
		return nil, invalidf("existing is %.100q; it must be refuse, keep or update", o.Existing)
	case !slices.Contains([]string{"", "sha1", "sha256", "sha512"}, o.PBKDF2):
		return nil, invalidf("pbkdf2 is %.100q; it must be sha1, sha256 or sha512", o.PBKDF2)
	case o.Iterations != 0 && o.PBKDF2 == "":
		return nil, invalidf("iterations are for pbkdf2; name its digest too")
	}
	p := &plan{ImportOptions: o, isFirst: isFirst, byKey: make(map[string]*write)}
	policy, err := read(ctx, policyKey)
	if err != nil {
		return nil, err
	}
	p.deniesByDefault = !isFirst && policy.order != acl.AsWritten && !allowsAny(policy.rules)
	for _, f := range files {
		f.Name = cmp.Or(f.Name, "file")
		p.file = &f
		p.readFile()
		p.noteTenantless()
	}
	if err := p.compare(ctx, read); err != nil {
		return nil, err
	}
	p.byKey = nil
	if len(p.mistakes.Problems) > 0 {
		return nil, &p.mistakes
	}
	if p.moreWarnings > 0 {
		p.warnings = append(p.warnings, fmt.Sprintf("and %d more of such notes", p.moreWarnings))
	}
	p.result.Notes = slices.Concat(p.warnings, p.result.Notes)
	return p, nil
}

// wrong records a mistake in a line of the file that is being read.
func (p *plan) wrong(line int, format string, args ...any) {
	p.problem(p.place(line) + ": " + fmt.Sprintf(format, args...))
}

func (p *plan) place(line int) string {
	if line == 0 {
		return p.file.Name
	}
	return fmt.Sprint(p.file.Name, ":", line)
}

// warn records that a line of the file that is being read may not do what it says.
func (p *plan) warn(line int, why error) {
	switch text := p.place(line) + ": " + why.Error(); {
	case slices.Contains(p.warnings, text):
	case len(p.warnings) < maxProblems:
		p.warnings = append(p.warnings, text)
	default:
		p.moreWarnings++
	}
}

// warnOfTypos records the filters that look mistyped.
func (p *plan) warnOfTypos(line int, rules []acl.Rule) {
	for _, r := range rules {
		if err := textfile.TypoInFilter(r.Filter, r.Effect == acl.Deny); err != nil {
			p.warn(line, err)
		}
	}
}

// hashInText matches the hash of a password, which gets into a message if it is in the wrong place.
var hashInText = regexp.MustCompile(
	`(\$(argon2\w*|\d[a-z]?|scrypt|pbkdf2[\w-]*|salted-\w+)|SCRAM-SHA-256)\$[^\s"]{8,}|[[:xdigit:]]{40,}`)

func (p *plan) problem(text string) {
	if len(p.mistakes.Problems) < maxProblems {
		text = hashInText.ReplaceAllString(fmt.Sprintf("%.1000s", text), "(a hash)")
		p.mistakes.Problems = append(p.mistakes.Problems, text)
	} else {
		p.mistakes.More++
	}
}

func (p *plan) note(text string) {
	if len(p.result.Notes) < maxProblems && !slices.Contains(p.result.Notes, text) {
		p.result.Notes = append(p.result.Notes, text)
	}
}

// add adds what a line of the file that is being read says about a record.
func (p *plan) add(key string, line int, edit func(*record)) *write {
	return p.addWrite(key, line, false, edit)
}

// addRules is add for a file that has only the rules of a record; see write.onlyRules.
func (p *plan) addRules(key string, line int, edit func(*record)) {
	p.addWrite(key, line, true, edit)
}

func (p *plan) addWrite(key string, line int, onlyRules bool, edit func(*record)) *write {
	if strings.ContainsFunc(key, func(c rune) bool { return c >= 0x300 && c <= 0x36f }) {
		p.note(fmt.Sprintf("%s:%d: the name has a separate accent, as macOS may write it; a client "+
			"must send it in the same way", p.file.Name, line))
	}
	w := p.byKey[key]
	switch {
	case w == nil && len(p.byKey) == maxImported:
		p.wrong(line, "an import can have %d users; split the file", maxImported)
		return new(write)
	case w == nil:
		w = &write{key: key, file: p.file, line: line, onlyRules: onlyRules}
		p.byKey[key] = w
		p.writes = append(p.writes, w)
	case w.file == p.file || w.onlyRules == onlyRules:
		p.wrong(line, "%s is there twice; see %s", &record{key: key},
			strings.TrimSuffix(fmt.Sprint(w.file.Name, ":", w.line), ":0"))
		return new(write)
	case !onlyRules: // the rules of the acl_file count, whichever file comes first
		w.edits = slices.Insert(w.edits, 0, edit)
		w.onlyRules = false
		return w
	}
	w.edits = append(w.edits, edit)
	return w
}

// compare makes the record of each write, checks it, and drops the writes that change nothing.
func (p *plan) compare(ctx context.Context, read reader) error {
	named := make(map[string]bool) // a missing group is reported once, not for each member
	planned := func(ctx context.Context, key string) (*record, error) {
		if w := p.byKey[key]; w != nil && w.record != nil {
			return w.record, nil
		}
		if named[key] {
			return &record{key: key, exists: true}, nil
		}
		named[key] = true
		return read(ctx, key)
	}
	isUser := func(w *write) bool { return strings.HasPrefix(w.key, userPrefix) }
	all := slices.Concat(slices.DeleteFunc(slices.Clone(p.writes), isUser),
		slices.DeleteFunc(p.writes, func(w *write) bool { return !isUser(w) }))
	p.writes = nil
	powerless := 0
	for _, w := range all {
		r, err := read(ctx, w.key)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		p.file = w.file
		if !p.decide(w, r) {
			continue
		}
		if err := r.check(ctx, planned); errors.Is(err, fs.ErrInvalid) {
			p.wrong(w.line, "%v", err)
		} else if err != nil {
			return err
		}
		w.record = r
		p.writes = append(p.writes, w)
		if r.isUser() && !r.superuser &&
			len(r.rules)+len(r.groups) == 0 {
			powerless++
		}
	}
	policy, err := planned(ctx, policyKey)
	if err == nil && p.needsOrder && policy.order != acl.AsWritten {
		p.warnings = append(p.warnings,
			"some rules allow exceptions to later ones that deny, which "+
				"works only if the order of the policy is as-written; that applies to all users, "+
				"and until then such exceptions allow nothing")
	}
	if err == nil && powerless > 0 && len(policy.rules) == 0 {
		p.note(fmt.Sprintf("%d of the users can neither publish nor subscribe yet: they have no "+
			"rules and no groups, and the policy has no rules for all", powerless))
	}
	return err
}

// decide applies the edits of w to r, and reports whether the result is to be stored.
func (p *plan) decide(w *write, r *record) bool {
	replaces := r.exists && (!w.onlyRules || len(r.rules)+len(r.anonymousRules) > 0)
	if r.exists {
		w.was = r.encode()
	} else if w.onlyRules && r.isUser() {
		p.note(fmt.Sprintf("%s:%d: %s does not exist, so its rules were left out; import the "+
			"password file first", w.file.Name, w.line, r))
		return false
	}
	r.exists = true
	for _, edit := range w.edits {
		edit(r)
	}
	w.edits = nil
	switch {
	case replaces && p.Existing == KeepExisting,
		w.was != nil && w.password == "" && bytes.Equal(r.encode(), w.was):
		p.result.Unchanged++
		return false
	case replaces && p.Existing == RefuseExisting:
		p.wrong(w.line, "%s exists already; choose whether to keep or to update existing ones", r)
	case r.isUser() && r.hash == "" && w.password == "":
		w.generated = true
		if p.Passwords == nil {
			p.wrong(w.line, "%s has no password; give it one, or have passwords generated", r)
		}
	}
	return true
}

// count adds writes that have been stored to the result.
func (p *plan) count(writes []*write) {
	for _, w := range writes {
		switch {
		case w.was == nil:
			p.result.Created++
		case bytes.Equal(w.was, w.record.encode()) && !p.DryRun: // it has had this password
			p.result.Unchanged++
		default:
			p.result.Updated++
		}
	}
}

func (p *plan) progress(done int) {
	if p.Progress != nil {
		p.Progress(done, len(p.writes))
	}
}
