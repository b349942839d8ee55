package sqlsource

import (
	"errors"
	"fmt"
	"sort"
	"strings"
)

// Dialect has the differences between databases.
type Dialect struct {
	// Quote quotes an identifier.
	Quote func(name string) string
	// Placeholder returns the placeholder for the n-th parameter of a query, starting with 1.
	Placeholder func(n int) string
	// Rejects reports whether the parameter of a query may have caused an error, for example with
	// characters that a column cannot have; see source.ErrRejected. It may be nil.
	Rejects func(err error) bool
}

// Tables has the names of tables and columns with users and rules. Empty fields have the
// default values of comqtt; "-" means that there is no such column.
type Tables struct {
	// Users is the table with users, optionally with its schema ("schema.table"). Default
	// "auth".
	Users string
	// UserName is the column with user names or ClientIDs. Default "username".
	UserName string
	// Password is the column with password hashes. Default "password".
	Password string
	// Allow is the column that says whether a user may connect. Default "allow".
	Allow string
	// Salt is the column with salts. Default: none.
	Salt string
	// Superuser is the column that says whether a user may do everything. Default: none.
	Superuser string
	// Attributes maps names of attributes to further columns. Default: none.
	Attributes map[string]string

	// Rules is the table with rules. Default "acl".
	Rules string
	// RuleName is the column with user names or ClientIDs. Default "username".
	RuleName string
	// Topic is the column with topic filters. Default "topic".
	Topic string
	// Access is the column with access numbers. Default "access", if Permission is empty.
	Access string
	// Permission and Action are the columns that say allow or deny, and publish, subscribe or
	// both. Default: none.
	Permission, Action string
	// QoS and Retain are the columns that restrict a rule to certain messages. Default: none.
	QoS, Retain string
	// OrderBy is the column by which rules are sorted. Default: none.
	OrderBy string
}

// none is the name in Tables for a column that does not exist.
const none = "-"

func (t *Tables) withDefaults() *Tables {
	c := *t
	for _, d := range []struct {
		to        *string
		otherwise string
	}{
		{&c.Users, "auth"},
		{&c.UserName, "username"},
		{&c.Password, "password"},
		{&c.Allow, "allow"},
		{&c.Salt, none},
		{&c.Superuser, none},
		{&c.Rules, "acl"},
		{&c.RuleName, "username"},
		{&c.Topic, "topic"},
		{&c.Permission, none},
		{&c.Action, none},
		{&c.QoS, none},
		{&c.Retain, none},
		{&c.OrderBy, none},
	} {
		if *d.to == "" {
			*d.to = d.otherwise
		}
	}
	if c.Access == "" {
		c.Access = "access"
		if c.Permission != none {
			c.Access = none
		}
	}
	return &c
}

// queries returns the queries for users and for rules.
func (t *Tables) queries(d Dialect) (users, rules string, err error) {
	t = t.withDefaults()
	columns := [][2]string{
		{"name", t.UserName},
		{"password", t.Password},
		{"allow", t.Allow},
		{"salt", t.Salt},
		{"superuser", t.Superuser},
	}
	known := make(map[string]bool)
	for _, c := range columns {
		known[c[0]] = true
	}
	for attribute, column := range t.Attributes {
		if known[strings.ToLower(attribute)] {
			return "", "", fmt.Errorf("attribute %q has the name of something else", attribute)
		}
		columns = append(columns, [2]string{attribute, column})
	}
	sort.Slice(columns[5:], func(i, j int) bool { return columns[5+i][0] < columns[5+j][0] })
	users, err = d.query(columns, t.Users, t.UserName, none)
	if err != nil {
		return "", "", err
	}
	rules, err = d.query([][2]string{
		{"name", t.RuleName},
		{"topic", t.Topic},
		{"access", t.Access},
		{"permission", t.Permission},
		{"action", t.Action},
		{"qos", t.QoS},
		{"retain", t.Retain},
	}, t.Rules, t.RuleName, t.OrderBy)
	return users, rules, err
}

// query returns a query for columns of a table. Each element of columns has the meaning and the
// name of a column.
func (d Dialect) query(columns [][2]string, table, name, order string) (string, error) {
	var fields []string
	for _, c := range columns {
		if c[1] == none {
			continue
		}
		if c[1] == "" || strings.ContainsRune(c[1]+c[0]+table, 0) {
			return "", fmt.Errorf("the column for %q has no name", c[0])
		}
		fields = append(fields, d.Quote(c[1])+" AS "+d.Quote(c[0]))
	}
	if table == none || name == none {
		return "", errors.New("the tables and their columns with names are required")
	}
	parts := strings.Split(table, ".")
	for i, p := range parts {
		parts[i] = d.Quote(p)
	}
	q := fmt.Sprintf("SELECT %s FROM %s WHERE %s = ${name}", strings.Join(fields, ", "),
		strings.Join(parts, "."), d.Quote(name))
	if order != none {
		q += " ORDER BY " + d.Quote(order)
	}
	return q, nil
}

// bind replaces each ${name} by a placeholder of the database, and returns their number.
func (d Dialect) bind(query string) (text string, n int, err error) {
	var b strings.Builder
	for {
		before, after, found := strings.Cut(query, "${")
		_, _ = b.WriteString(before) // never fails, like the other calls
		if !found {
			break
		}
		word, rest, closed := strings.Cut(after, "}")
		if !closed || word != "name" {
			return "", 0, errors.New("the only placeholder in a query is ${name}")
		}
		n++
		_, _ = b.WriteString(d.Placeholder(n))
		query = rest
	}
	if n == 0 {
		return "", 0, errors.New("a query must contain ${name}, the name of the user")
	}
	return b.String(), n, nil
}
