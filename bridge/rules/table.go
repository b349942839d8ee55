package rules

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// A record of the table has the name of a rule as its key, and the rule's JSON as its value.

func encode(s spec.Rule) []byte {
	s.Version = 0
	value, _ := json.Marshal(s) // all fields can be encoded
	return value
}

// decode returns the rule in a record. One that this version cannot run has a problem.
func (e *Engine) decode(record shoal.Record) *rule {
	var s spec.Rule
	d := json.NewDecoder(bytes.NewReader(record.Value))
	d.DisallowUnknownFields() // to ignore a field of a later version would change what a rule does
	err := d.Decode(&s)
	s.Name, s.Version = record.Key, record.Version
	var r *rule
	if err == nil {
		r, err = e.compile(e.withUsableFilters(s))
	}
	if err != nil {
		e.cfg.Logger.Error("a stored rule does not run", "rule", s.Name, "error", err)
		return &rule{Rule: clone(s), problem: err.Error()}
	}
	return r
}

// withUsableFilters leaves out the filters of a stored rule that can never match, unless it has no
// others. It may have been stored before there were streams, and its other filters still work.
func (e *Engine) withUsableFilters(s spec.Rule) spec.Rule {
	usable := slices.DeleteFunc(slices.Clone(s.Filters), func(f string) bool {
		return inventory.Of(e.b).CheckFilters(f) != nil
	})
	if len(usable) > 0 && len(usable) < len(s.Filters) {
		e.cfg.Logger.Warn("filters of a stored rule can never match, and are left out", "rule", s.Name,
			"error", inventory.Of(e.b).CheckFilters(s.Filters...))
		s.Filters = usable
	}
	return s
}

// compile also checks the filters against the limits of the broker. The rules share one SUBSCRIBE,
// so a filter that is refused would stop all of them.
func (e *Engine) compile(s spec.Rule) (*rule, error) {
	l := e.b.Limits()
	for _, f := range s.Filters {
		if l.TopicLength > 0 && len(f) > l.TopicLength ||
			l.TopicLevels > 0 && strings.Count(f, "/") >= l.TopicLevels {
			return nil, invalid{fmt.Errorf("filters: %.100q has more levels or bytes than the broker allows", f)}
		}
	}
	r, err := compile(s)
	if err != nil {
		return nil, err
	}
	if err := inventory.Of(e.b).CheckFilters(s.Filters...); err != nil {
		return nil, err
	}
	return r, nil
}

// loadAll reads all rules of the table.
func (e *Engine) loadAll(ctx context.Context) error {
	records, err := e.table.List(ctx, shoal.TableListOptions{Limit: 2 * maxRules})
	if err != nil {
		return err
	}
	e.changing.Lock()
	defer e.changing.Unlock()
	stored := make(map[string]*rule, len(records))
	for _, record := range records {
		stored[record.Key] = e.ruleOf(record)
	}
	e.stored = stored
	if err := e.install(ctx); err != nil {
		return err
	}
	e.hold.Release()
	if !e.isLoaded {
		if !e.hasBridge {
			e.deleteSession(ctx) // of fixed rules that were removed before this start
		}
		e.isLoaded = true
		close(e.loaded)
	}
	return nil
}

// loadChanged reads the rules with some names again, after loadAll.
func (e *Engine) loadChanged(ctx context.Context, names []string) error {
	records := make(map[string]shoal.Record)
	for _, name := range names {
		record, err := e.table.Get(ctx, name)
		if err != nil {
			return err
		}
		records[name] = record
	}
	e.changing.Lock()
	defer e.changing.Unlock()
	var added, removed []*rule
	for name, record := range records {
		old := e.stored[name]
		if record.Version == 0 {
			delete(e.stored, name)
		} else {
			e.stored[name] = e.ruleOf(record)
		}
		r := e.stored[name]
		if r == old || e.fixed[name] != nil {
			continue
		}
		if r != nil {
			added = append(added, r)
		}
		if old != nil {
			removed = append(removed, old)
		}
	}
	e.wanted.Load().change(added, removed)
	e.filters.change(added, removed)
	return e.adjustBridge(ctx)
}

// ruleOf returns the rule in a record. A rule that has not changed is kept, with its counters. The
// caller holds e.changing.
func (e *Engine) ruleOf(record shoal.Record) *rule {
	old := e.stored[record.Key]
	if old != nil && old.Version == record.Version {
		return old
	}
	if old == nil && e.fixed[record.Key] != nil {
		e.cfg.Logger.Warn("a rule in the configuration hides a stored one with its name",
			"rule", record.Key)
	}
	return e.decode(record)
}

// bridges returns the names that an action may use.
func (e *Engine) bridges() []string {
	names := []string{}
	for _, br := range e.b.Bridges() {
		if br.Name != bridgeName {
			names = append(names, br.Name)
		}
	}
	return names
}

func (e *Engine) checkBridges(r *rule) error {
	for i, a := range r.Actions {
		if a.Bridge != "" && !inventory.Of(e.b).HasBridge(a.Bridge) {
			return invalid{fmt.Errorf("actions[%d]: there is no bridge %.100q; the server's file has %s",
				i, a.Bridge, cmp.Or(strings.Join(e.bridges(), ", "), "none"))}
		}
	}
	return nil
}

// checkSpaces refuses a filter or a topic that starts or ends with white space. MQTT allows that,
// but nobody sees it, and the rule then matches nothing. Rules that are stored or fixed still run.
func checkSpaces(s spec.Rule) error {
	const mistake = "%s: %.100q starts or ends with white space; remove that"
	for _, f := range s.Filters {
		if strings.TrimSpace(f) != f {
			return invalid{fmt.Errorf(mistake, "filters", f)}
		}
	}
	for i, a := range s.Actions {
		if strings.TrimSpace(a.Topic) != a.Topic {
			return invalid{fmt.Errorf(mistake, fmt.Sprintf("actions[%d]: topic", i), a.Topic)}
		}
	}
	return nil
}

// refusal is an error that matches one of package fs, without its text.
type refusal struct {
	kind error
	text string
}

func (r refusal) Error() string { return r.text }

func (r refusal) Unwrap() error { return r.kind }

func errFixed(name string) error {
	return refusal{fs.ErrExist, fmt.Sprintf("the rule %q is in the server's file; change it there", name)}
}

// Put stores a rule in the table, in place of one with its name, and returns it with its Version.
// When it returns, the rule gets all messages that are published on any node.
//
// The error matches [shoal.ErrInvalidArgument] for a mistake in the rule, and [fs.ErrExist] if a
// fixed rule has the name, or the stored one does not have the Version.
func (e *Engine) Put(ctx context.Context, s spec.Rule) (spec.Rule, error) {
	r, err := e.compile(s)
	if err == nil && !s.Disabled { // a rule whose bridge is gone can still be switched off
		err = cmp.Or(e.checkBridges(r), checkSpaces(s))
	}
	if err != nil {
		return s, err
	}
	present := e.wanted.Load()
	switch old := present.named(s.Name); {
	case old != nil && old.fixed:
		return s, errFixed(s.Name)
	case old == nil && present.count() >= maxRules:
		return s, invalid{fmt.Errorf("there are %d rules already; delete one first", maxRules)}
	}
	version, err := e.table.Put(ctx, shoal.Record{
		Key: s.Name, Value: encode(s), Version: cmp.Or(s.Version, shoal.AnyVersion),
	})
	if errors.Is(err, shoal.ErrConflict) {
		return s, refusal{fs.ErrExist, fmt.Sprintf("the rule %q has been changed or deleted since the version %d; load it again, or leave out the version", s.Name, s.Version)}
	}
	if err != nil {
		return s, err
	}
	s.Version = version
	return s, e.awaitRule(ctx, s.Name, version)
}

// Delete deletes a rule in the table. The error matches [fs.ErrNotExist] if there is none, and
// [fs.ErrExist] for a fixed rule.
func (e *Engine) Delete(ctx context.Context, name string) error {
	var record shoal.Record
	var err error
	if validName.MatchString(name) {
		record, err = e.table.Get(ctx, name)
	}
	switch {
	case err != nil:
		return err
	case record.Version != 0:
		return e.table.Delete(ctx, name, shoal.AnyVersion)
	case e.wanted.Load().named(name) != nil:
		return errFixed(name)
	}
	return refusal{fs.ErrNotExist, fmt.Sprintf("there is no rule %.100q", name)}
}
