package postgres

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// table is the table of messages as the database has it.
type table struct {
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
	if err := createUnlessExists(ctx, conn, name, create); err != nil {
		return nil, err
	}
	types, err := columnTypes(ctx, conn, name)
	if err != nil {
		return nil, err
	}
	t := new(table)
	var names []string
	for _, c := range wanted {
		has, exists := types[c.name]
		if !exists && c.configured {
			add := fmt.Sprintf("ALTER TABLE %s ADD COLUMN IF NOT EXISTS %s", name, c.definition())
			if _, err := conn.Exec(ctx, add); err != nil {
				return nil, fmt.Errorf("%w; let the owner of the table run: %s", err, add)
			}
			if types, err = columnTypes(ctx, conn, name); err != nil {
				return nil, err
			}
			has = types[c.name]
		} else if !c.configured && (!exists || c.needs != nil && !slices.Contains(c.needs, has)) {
			continue
		}
		c.has = has
		t.columns, names = append(t.columns, c), append(names, quote(c.name))
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("the table %s has none of the standard columns; configure its columns",
			name)
	}
	t.copy = fmt.Sprintf("COPY %s (%s) FROM STDIN", name, strings.Join(names, ", "))
	return t, nil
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
	return fmt.Errorf("%w; grant the privilege to create tables, or run: %s", err,
		strings.Join(strings.Fields(create), " "))
}

// arrayType stands for the types of all arrays.
const arrayType = "array"

// columnTypes returns the types of the columns that can be written, by name. For a domain it has
// the type on which that is based.
func columnTypes(ctx context.Context, conn *pgx.Conn, table string) (map[string]string, error) {
	rows, _ := conn.Query(ctx, `SELECT a.attname::text,
			CASE t.typcategory WHEN 'A' THEN $2 ELSE coalesce(base.typname, t.typname)::text END
		FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
			LEFT JOIN pg_type base ON base.oid = t.typbasetype
		WHERE a.attrelid = to_regclass($1) AND a.attnum > 0 AND NOT a.attisdropped
			AND a.attgenerated = ''`, table, arrayType) // rows has the error
	types := make(map[string]string)
	var name, kind string
	_, err := pgx.ForEachRow(rows, []any{&name, &kind}, func() error {
		types[name] = kind
		return nil
	})
	return types, err
}
