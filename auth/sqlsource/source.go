package sqlsource

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// Config is the configuration of a [Source].
type Config struct {
	// Name is the name of the database in errors, such as "mysql".
	Name    string
	DB      *sql.DB // closed with the Source
	Dialect Dialect
	// Prepare prepares the queries once for each connection. Set it unless the driver does this
	// by itself.
	Prepare bool
	Tables  Tables
	// UserQuery and RulesQuery replace the queries that are made from Tables.
	UserQuery, RulesQuery string
	Order                 acl.Order
}

// byName gives the embedded field of Source a name that is not exported.
type byName = access.ByName //nolint:unused // access.FindsByName looks for its method

// Source implements [source.Source]. Create one with [New].
type Source struct {
	byName //nolint:unused // the same

	cfg          Config
	users, rules query
}

var _ interface {
	source.Source
	io.Closer
} = (*Source)(nil)

// query is one of the two queries. It is prepared when it is used for the first time.
type query struct {
	text string
	args int

	mu   sync.Mutex // guards stmt; held only for a short time
	stmt *sql.Stmt
}

// New creates a [Source]. It does no I/O.
func New(cfg Config) (*Source, error) {
	s := &Source{cfg: cfg}
	users, rules, err := cfg.Tables.queries(cfg.Dialect)
	if err != nil {
		return nil, fmt.Errorf("%s: Config.Tables: %w", cfg.Name, err)
	}
	if cfg.UserQuery != "" {
		users = cfg.UserQuery
	}
	if cfg.RulesQuery != "" {
		rules = cfg.RulesQuery
	}
	s.users.text, s.users.args, err = cfg.Dialect.bind(users)
	if err != nil {
		return nil, fmt.Errorf("%s: Config.UserQuery: %w", cfg.Name, err)
	}
	s.rules.text, s.rules.args, err = cfg.Dialect.bind(rules)
	if err != nil {
		return nil, fmt.Errorf("%s: Config.RulesQuery: %w", cfg.Name, err)
	}
	return s, nil
}

// Close closes the database.
func (s *Source) Close() error { return s.cfg.DB.Close() }

// Check connects to the database and tries both queries with a name that does not exist. It
// returns an error if one of them fails.
func (s *Source) Check(ctx context.Context) error {
	if err := s.cfg.DB.PingContext(ctx); err != nil {
		return fmt.Errorf("%s: connect by Config.DSN: %w", s.cfg.Name, err)
	}
	_, err := s.User(ctx, &source.Query{})
	if errors.Is(err, source.ErrUnknownUser) || errors.Is(err, source.ErrMalformed) {
		err = nil
	}
	_, err2 := s.Rules(ctx, &source.Subject{})
	return errors.Join(err, err2)
}

// maxRows is the maximum number of rows that are read.
const maxRows = acl.MaxRules + 1

// row has the values of a row by column name. NULL values are missing.
type row map[string]string

// ask runs a query for a name.
func (s *Source) ask(ctx context.Context, q *query, name string) (rows []row, err error) {
	defer func() {
		if rejects := s.cfg.Dialect.Rejects; err != nil && rejects != nil && rejects(err) {
			err = fmt.Errorf("%w: %w", source.ErrRejected, err)
		}
	}()
	args := make([]any, q.args)
	for i := range args {
		args[i] = name
	}
	found, err := s.open(ctx, q, args)
	if err != nil {
		return nil, fmt.Errorf("%s: %s: %w", s.cfg.Name, q.text, err)
	}
	defer func() { err = errors.Join(err, found.Close()) }()
	columns, err := found.Columns()
	if err != nil {
		return nil, fmt.Errorf("%s: %s: %w", s.cfg.Name, q.text, err)
	}
	values := make([]sql.NullString, len(columns))
	to := make([]any, len(columns))
	for i := range values {
		to[i] = &values[i]
	}
	for found.Next() && len(rows) < maxRows {
		if err := found.Scan(to...); err != nil {
			return nil, fmt.Errorf("%s: %s: %w", s.cfg.Name, q.text, err)
		}
		r := make(row, len(columns))
		for i, c := range columns {
			c = meaning(c)
			if values[i].Valid || c == "allow" || c == "name" {
				// NULL means no.
				r[c] = values[i].String
			}
		}
		if stored, ok := r["name"]; ok && stored != name {
			continue // the database has ignored a difference, for example in case
		}
		rows = append(rows, r)
	}
	if err := found.Err(); err != nil {
		return nil, fmt.Errorf("%s: %s: %w", s.cfg.Name, q.text, err)
	}
	return rows, nil
}

// meanings has the names of all columns that are not attributes.
var meanings = []string{
	"name", "password", "salt", "allow", "superuser", "topic", "access", "permission", "action",
	"qos", "retain",
}

// meaning returns the name of a column in lower case, because databases may change it. Names of
// attributes remain as they are: rules contain them.
func meaning(column string) string {
	if lower := strings.ToLower(column); slices.Contains(meanings, lower) {
		return lower
	}
	return column
}

func (s *Source) open(ctx context.Context, q *query, args []any) (*sql.Rows, error) {
	if !s.cfg.Prepare {
		return s.cfg.DB.QueryContext(ctx, q.text, args...)
	}
	q.mu.Lock()
	stmt := q.stmt
	q.mu.Unlock()
	if stmt == nil {
		made, err := s.cfg.DB.PrepareContext(ctx, q.text)
		if err != nil {
			return nil, err
		}
		q.mu.Lock()
		if q.stmt == nil {
			q.stmt = made
		}
		stmt = q.stmt
		q.mu.Unlock()
		if stmt != made { // another goroutine was faster
			if err := made.Close(); err != nil {
				return nil, err
			}
		}
	}
	return stmt.QueryContext(ctx, args...)
}

// User implements source.Source.
func (s *Source) User(ctx context.Context, q *source.Query) (*source.User, error) {
	rows, err := s.ask(ctx, &s.users, q.Name)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, source.ErrUnknownUser
	}
	if len(rows) > 1 {
		return nil, fmt.Errorf("%w: %s: there are %d rows for one name", source.ErrMalformed,
			s.cfg.Name, len(rows))
	}
	r := rows[0]
	u := &source.User{Hash: r["password"], Salt: r["salt"]}
	if allow, ok := r["allow"]; ok {
		u.Disabled = !parseBool(allow)
	}
	u.Superuser = parseBool(r["superuser"])
	for name, value := range r {
		switch name {
		case "name", "password", "salt", "allow", "superuser":
			continue
		}
		if u.Attributes == nil {
			u.Attributes = make(map[string]string)
		}
		u.Attributes[name] = value
	}
	return u, nil
}

// parseBool parses a number or a boolean in the formats of databases.
func parseBool(s string) bool {
	switch strings.ToLower(s) {
	case "t", "true", "y", "yes":
		return true
	}
	n, err := strconv.ParseInt(s, 10, 64)
	return err == nil && n != 0 || s == "\x01" // the value of a BIT column
}

// UserExists implements shoal.UserChecker.
func (s *Source) UserExists(ctx context.Context, name string) (bool, error) {
	return source.Has(ctx, s, name)
}

// Rules implements source.Source.
func (s *Source) Rules(ctx context.Context, subject *source.Subject) (*acl.List, error) {
	rows, err := s.ask(ctx, &s.rules, subject.Name)
	if err != nil {
		return nil, err
	}
	var rules []acl.Rule
	var errs []error
	for _, r := range rows {
		list, err := s.rule(r)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: rule of %q: %w", s.cfg.Name, subject.Name, err))
		}
		rules = append(rules, list...)
	}
	list, err := acl.Compile(s.cfg.Order, rules)
	return list, errors.Join(append(errs, err)...)
}

// rule converts a row to rules. An invalid row denies.
func (s *Source) rule(r row) ([]acl.Rule, error) {
	denied := []acl.Rule{{Effect: acl.Deny, Filter: r["topic"]}}
	permission, ok := r["permission"]
	if !ok {
		n, err := strconv.Atoi(r["access"])
		if err != nil {
			return denied, fmt.Errorf("topic %q has neither an access number nor a permission",
				r["topic"])
		}
		return acl.FromNumber(s.cfg.Order, r["topic"], n)
	}
	action, ok := r["action"]
	if !ok {
		action = "both"
	}
	spec := acl.Spec{Topic: r["topic"]}
	switch permission {
	case "allow":
		spec.Allow = action
	case "deny":
		spec.Deny = action
	default:
		return denied, fmt.Errorf("topic %q: permission is %q; it must be allow or deny",
			r["topic"], permission)
	}
	if list := r["qos"]; list != "" {
		for text := range strings.SplitSeq(list, ",") {
			q, err := strconv.Atoi(strings.TrimSpace(text))
			if err != nil {
				return denied, fmt.Errorf("topic %q: qos is %q; it must be numbers with commas between", r["topic"], list)
			}
			spec.QoS = append(spec.QoS, q)
		}
	}
	if retain, ok := r["retain"]; ok {
		spec.Retain = new(bool)
		*spec.Retain = parseBool(retain)
	}
	rules, err := spec.Rules()
	if err != nil {
		return denied, err
	}
	return rules, nil
}
