package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// table is the table of messages as the database has it.
type table struct {
	name    string // quoted
	oid     uint32
	columns []column // those that are written
	copy    string   // the statement
}

// prepareTable creates the table and the configured columns if they do not exist, and finds out
// which columns to write.
func prepareTable(ctx context.Context, conn *pgx.Conn, id pgx.Identifier, wanted []column,
) (*table, error) {
	name := quote(id...)
	var definitions []string
	for _, c := range wanted {
		definitions = append(definitions, c.definition())
	}
	create := fmt.Sprintf(`CREATE TABLE %[1]s (%[2]s); CREATE INDEX ON %[1]s ("time")`, name,
		strings.Join(definitions, ", "))
	if err := checkCase(ctx, conn, id); err != nil {
		return nil, err
	}
	if err := createUnlessExists(ctx, conn, name, create); err != nil {
		return nil, err
	}
	oid, err := oidOf(ctx, conn, name)
	if err != nil {
		return nil, err
	}
	types, err := columnTypes(ctx, conn, name)
	if err != nil {
		return nil, err
	}
	t := &table{name: name, oid: oid}
	var names []string
	for _, c := range wanted {
		has, exists := types[c.name]
		if !exists && c.configured {
			if err := addColumn(ctx, conn, name, &c, types); err != nil {
				return nil, err
			}
			types, err = columnTypes(ctx, conn, name)
			if err != nil {
				return nil, err
			}
			has = types[c.name]
		} else if !c.configured && (!exists || c.needs != nil && !slices.Contains(c.needs, has)) {
			continue
		}
		c.has = has
		t.columns = append(t.columns, c)
		names = append(names, quote(c.name))
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("the table %s has none of the standard columns; configure its columns",
			name)
	}
	t.copy = fmt.Sprintf("COPY %s (%s) FROM STDIN", name, strings.Join(names, ", "))
	return t, nil
}

// oidOf returns the OID of a table, or 0 if there is no such table.
func oidOf(ctx context.Context, conn *pgx.Conn, name string) (oid uint32, err error) {
	err = conn.QueryRow(ctx, "SELECT coalesce(to_regclass($1)::oid, 0::oid)", name).Scan(&oid)
	return oid, err
}

// otherCase finds a table whose name differs only in case from that of a missing one. SQL turns
// names without quotes into lower case, so its owner has probably meant that table.
const otherCase = `SELECT coalesce(min(c.relname::text), '')
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE to_regclass($1) IS NULL AND lower(c.relname) = lower($2)
		AND c.relkind IN ('r', 'p', 'f', 'v')
		AND (n.nspname = $3 OR $3 = '' AND pg_table_is_visible(c.oid))`

func checkCase(ctx context.Context, conn *pgx.Conn, id pgx.Identifier) error {
	name := id[len(id)-1]
	schema := strings.Join(id[:len(id)-1], "")
	var other string
	err := conn.QueryRow(ctx, otherCase, quote(id...), name, schema).Scan(&other)
	if err != nil || other == "" {
		return err
	}
	return fmt.Errorf("the database has the table %q, and not %q; write the name in that case, or create the second table yourself", other, name)
}

// addColumn adds a column to a table that has columns of these types.
func addColumn(ctx context.Context, conn *pgx.Conn, table string, c *column,
	types map[string]string,
) error {
	for other := range types {
		if strings.EqualFold(other, c.name) {
			return fmt.Errorf("the table %s has the column %q, and not %q; write the name in that case, or add the second column yourself", table, other, c.name)
		}
	}
	add := fmt.Sprintf("ALTER TABLE %s ADD COLUMN IF NOT EXISTS %s", table, c.definition())
	switch _, err := conn.Exec(ctx, add); codeOf(err) {
	case insufficientPrivilege:
		return fmt.Errorf("%w; let the owner of the table run: %s", err, add)
	case undefinedObject, wrongSyntax, invalidParameter:
		return fmt.Errorf("%w; correct the type of the column %q, or install its extension", err, c.name)
	default:
		return err
	}
}

// The values of SQLSTATE for which creating a table or a column has a remedy.
const (
	insufficientPrivilege = "42501"
	undefinedObject       = "42704"
	wrongSyntax           = "42601"
	invalidParameter      = "22023"
	invalidSchema         = "3F000"
)

// codeOf returns the SQLSTATE of an error, or "".
func codeOf(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}

// quote returns a name for a statement.
func quote(parts ...string) string {
	return pgx.Identifier(parts).Sanitize() //nolint:misspell // the library's name
}

func (c *column) definition() string {
	return quote(c.name) + " " + cmp.Or(c.sqlType, "text")
}

// createUnlessExists looks first, because even IF NOT EXISTS needs the privilege to create tables.
func createUnlessExists(ctx context.Context, conn *pgx.Conn, name, create string) error {
	exists := func() (yes bool, err error) {
		err = conn.QueryRow(ctx, "SELECT to_regclass($1) IS NOT NULL", name).Scan(&yes)
		return yes, err
	}
	if yes, err := exists(); yes || err != nil {
		return err
	}
	err := conn.PgConn().Exec(ctx, create).Close()
	if yes, _ := exists(); yes || err == nil { // another bridge may have been faster
		return nil
	}
	create = strings.Join(strings.Fields(create), " ")
	switch codeOf(err) {
	case insufficientPrivilege:
		return fmt.Errorf("%w; grant the privilege to create tables, or run: %s", err, create)
	case undefinedObject, wrongSyntax, invalidParameter:
		return fmt.Errorf("%w; correct the types of the columns, or install their extension: %s", err, create)
	case invalidSchema:
		return fmt.Errorf("%w; create the schema and grant its usage, or correct its name, in which case matters", err)
	}
	return fmt.Errorf("create the table %s: %w", name, err)
}

// arrayPrefix and the type of the elements make the type of an array.
const arrayPrefix = "[]"

// columnTypes returns the types of the columns that can be written, by name. For a domain it has
// the type on which that is based.
func columnTypes(ctx context.Context, conn *pgx.Conn, table string) (map[string]string, error) {
	rows, _ := conn.Query(ctx, `SELECT a.attname::text,
			CASE t.typcategory WHEN 'A' THEN $2 || coalesce(element.typname::text, '')
				ELSE coalesce(base.typname, t.typname)::text END
		FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
			LEFT JOIN pg_type base ON base.oid = t.typbasetype
			LEFT JOIN pg_type element ON element.oid = coalesce(base.typelem, t.typelem)
		WHERE a.attrelid = to_regclass($1) AND a.attnum > 0 AND NOT a.attisdropped
			AND a.attgenerated = ''`, table, arrayPrefix) // rows has the error
	types := make(map[string]string)
	var name, kind string
	_, err := pgx.ForEachRow(rows, []any{&name, &kind}, func() error {
		types[name] = kind
		return nil
	})
	return types, err
}
