package postgres

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/topics"
)

// Config is the configuration of a [Bridge].
type Config struct {
	// Name is the name of the bridge; see shoal.Bridge. Default "postgres".
	Name string
	// DSN is the address of the database: postgres://user:password@host:port/database or
	// "host=… port=… user=…", with the parameters of pgx. Required.
	DSN string
	// TLS enables TLS for all connections, if it is not nil. It overrides the parameter sslmode.
	TLS *tls.Config

	// Filters are the TopicFilters of the messages that are written. Without any, the bridge
	// writes only what rules give it.
	Filters []string
	// AllTenants applies the Filters within each tenant too, and makes "#" their default. The table
	// gets the column tenant, which is NULL for a message without a tenant. Columns and expressions
	// have the topic and the ClientID as the tenant's clients know them.
	AllTenants bool
	// Table is the name of the table, with a schema and a dot in front if it needs one. Its case
	// matters. The bridge creates it if it does not exist, unless there is one whose name differs
	// only in case. Default "mqtt_messages".
	Table string
	// Columns are written in addition to the standard columns: time, topic, client_id, qos, retain,
	// payload, properties, id, user_name and created. A column with one of these names replaces the
	// standard one. If the table exists, the bridge fills only the standard columns that the table
	// has, and time, retain and the last three only if their types fit. It adds each of these
	// Columns that the table lacks, or logs the statement for that if the database user lacks the
	// permission.
	//
	// The column time is the arrival of the message, which restarts and backups keep. A message
	// becomes a dead letter if real or double precision would change a digit before the point, or
	// if a text has invalid UTF-8 or a NUL byte.
	Columns []Column
	// DeadLetterTopic is where messages are published that cannot become a row. Default
	// "$dead-letter/bridge/" and the Name.
	DeadLetterTopic string

	// Batch and BatchBytes are the maximum number of rows in a transaction, and the size of their
	// payloads at which a transaction is closed to further rows. Defaults 2,000 and 4 MiB.
	Batch, BatchBytes int
	// Linger is how long a batch waits for more messages. Default 20 ms; it does not wait if
	// Linger is negative.
	Linger time.Duration
	// QueuedBytes is the size up to which messages wait for the database; see
	// shoal.BridgeSubscription. Default 1 GiB.
	QueuedBytes int
	// Timeout is the maximum duration of a transaction, and of connecting. Default 30 s.
	Timeout time.Duration
	// DedupWindow is how long the bridge remembers which messages it has written. A duplicate that
	// arrives later becomes a second row. Default 8 days, so that a site can repeat its last
	// messages after an outage of a week.
	DedupWindow time.Duration
}

// Column is a column whose values come from an expression.
type Column struct {
	Name string
	// Type is the type with which the bridge creates the column, if the table lacks it. Default
	// "text", or that of the standard column with this Name.
	Type string
	// Value is the expression, such as levels[1] or json.temperature. Its result nil is NULL.
	Value string
}

func (c *Config) setDefaults() {
	c.Name, c.Table = cmp.Or(c.Name, "postgres"), cmp.Or(c.Table, "mqtt_messages")
	c.DeadLetterTopic = cmp.Or(c.DeadLetterTopic, delivery.LetterTopic(c.Name))
	c.Batch, c.BatchBytes = cmp.Or(c.Batch, 2000), cmp.Or(c.BatchBytes, 4<<20)
	c.Linger, c.Timeout = cmp.Or(c.Linger, 20*time.Millisecond), cmp.Or(c.Timeout, 30*time.Second)
	c.QueuedBytes = cmp.Or(c.QueuedBytes, 1<<30)
	c.DedupWindow = cmp.Or(c.DedupWindow, 8*24*time.Hour)
	if c.AllTenants && len(c.Filters) == 0 {
		c.Filters = []string{"#"}
	}
	if c.AllTenants {
		c.Filters = inventory.WithAllTenants(c.Filters)
	}
}

const (
	maxBatch = 10_000
	// maxName is the length at which PostgreSQL would cut a name off.
	maxName = 63
)

// typePattern matches the types that a column may have, such as numeric(10, 2) and text[]. The type
// becomes a part of a statement.
var typePattern = regexp.MustCompile(`^[a-zA-Z][a-zA-Z0-9_. ]*(\([a-zA-Z0-9, ]+\)[a-zA-Z ]*)?(\[\])?$`)

func isName(name string) bool {
	return name != "" && len(name) <= maxName && !strings.ContainsRune(name, 0)
}

// validate returns all errors in the configuration, except those of DSN and of expressions.
func (c *Config) validate() error {
	var errs []error
	wrong := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("postgres: "+format, args...))
	}
	table := c.table()
	if !isName(table[0]) || !isName(table[len(table)-1]) || table[len(table)-1] == keysName {
		wrong("Table: %q: write NAME or SCHEMA.NAME, each with 1 to %d bytes, and not %s", c.Table,
			maxName, keysName)
	}
	for i, col := range c.Columns {
		if !isName(col.Name) ||
			slices.ContainsFunc(c.Columns[:i], func(o Column) bool { return o.Name == col.Name }) {
			wrong("column %q: each needs a name of its own, with 1 to %d bytes", col.Name, maxName)
		}
		if col.Type != "" && !typePattern.MatchString(col.Type) {
			wrong("column %q: %q is no type such as text, double precision or numeric(10, 2)",
				col.Name, col.Type)
		} else if right := typeInPostgres(col.Type); right != "" {
			wrong("column %q: PostgreSQL has no type %q; write %s", col.Name, col.Type, right)
		}
	}
	for _, f := range c.Filters {
		if err := topics.ValidateFilter(f); err != nil {
			wrong("Filters: %q: %w", f, err)
		}
	}
	if err := delivery.CheckLetterTopic(c.DeadLetterTopic); err != nil {
		wrong("DeadLetterTopic: %q: %w", c.DeadLetterTopic, err)
	}
	if c.Batch < 0 || c.Batch > maxBatch {
		wrong("Batch is %d; it must be from 1 to %d", c.Batch, maxBatch)
	}
	if c.DedupWindow < 0 {
		wrong("DedupWindow is %v; it must not be negative", c.DedupWindow)
	}
	if c.BatchBytes < 0 || c.QueuedBytes < 0 || c.Timeout < 0 {
		wrong("BatchBytes %d, QueuedBytes %d and Timeout %v must not be negative", c.BatchBytes,
			c.QueuedBytes, c.Timeout)
	}
	return errors.Join(errs...)
}

func (c *Config) table() pgx.Identifier { return strings.SplitN(c.Table, ".", 2) }

// connection returns the settings of a connection.
func (c *Config) connection() (*pgx.ConnConfig, error) {
	conn, err := pgx.ParseConfig(c.DSN)
	if err != nil || c.DSN == "" { // the original error may contain the password
		return nil, errors.New("postgres: DSN cannot be read; write it as postgres://user:password@host:5432/database")
	}
	if c.TLS != nil {
		conn.TLSConfig = verifying(c.TLS, conn.Host)
		for _, f := range conn.Fallbacks { // there must be no connection without TLS
			f.TLSConfig = verifying(c.TLS, f.Host)
		}
	}
	// A host that does not answer must leave time for the next one in the DSN.
	conn.ConnectTimeout = cmp.Or(conn.ConnectTimeout, 5*time.Second)
	conn.RuntimeParams["client_encoding"] = "UTF8"
	conn.RuntimeParams["application_name"] = cmp.Or(conn.RuntimeParams["application_name"], "shoal")
	// Without prepared statements, the bridge also works through a pooler such as PgBouncer.
	conn.DefaultQueryExecMode = pgx.QueryExecModeExec
	return conn, nil
}

// verifying returns a copy of c that verifies the certificate of the host.
func verifying(c *tls.Config, host string) *tls.Config {
	c = c.Clone()
	c.ServerName = cmp.Or(c.ServerName, host)
	return c
}
