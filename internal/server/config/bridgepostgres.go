package config

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// PostgresBridge has the keys of a bridge that writes messages to a table in PostgreSQL.
type PostgresBridge struct {
	URL          string `key:"url" empty:"literal" is:"url" doc:"address of the database, such as postgres://user@host:5432/db?sslmode=verify-full"`
	Password     string `key:"password" empty:"literal" is:"secret" doc:"password for the database, instead of one in url"`
	PasswordFile string `key:"password-file" empty:"literal" is:"path" doc:"file with the password"`

	Filters         []string         `key:"filters" empty:"literal" doc:"topic filters of the messages that are written (default: only what message rules give to the bridge)"`
	AllTenants      bool             `key:"all-tenants" empty:"allowed" doc:"apply the filters, by default #, within each tenant too, and write the tenant into the column tenant"`
	Table           string           `key:"table" empty:"allowed" default:"mqtt_messages" is:"name" doc:"NAME or SCHEMA.NAME of the table, which is created if it does not exist"`
	Columns         []PostgresColumn `key:"columns" doc:"columns in addition to the standard ones, or in place of one with the same name"`
	DeadLetterTopic string           `key:"dead-letter-topic" empty:"allowed" doc:"topic for messages that cannot become a row (default: $dead-letter/bridge/NAME)"`

	Batch       int           `key:"batch" empty:"allowed" default:"2000" doc:"maximum number of rows in a transaction"`
	BatchBytes  int           `key:"batch-bytes" empty:"allowed" default:"4194304" is:"bytes" doc:"size of the payloads in bytes at which a transaction is full"`
	Linger      time.Duration `key:"linger" empty:"allowed" default:"20ms" doc:"how long a batch waits for more messages"`
	QueuedBytes int           `key:"queued-bytes" empty:"allowed" default:"1073741824" is:"bytes" doc:"capacity in bytes of the queue for the database; limits.queued-bytes applies instead if it is larger"`
	Timeout     time.Duration `key:"timeout" empty:"allowed" default:"30s" doc:"maximum duration of a transaction"`
	DedupWindow time.Duration `key:"dedup-window" empty:"allowed" default:"192h" doc:"how long the IDs of written messages are kept, so that a duplicate does not become a second row"`

	ClientTLS
}

// PostgresColumn is a column whose values come from an expression.
type PostgresColumn struct {
	Name  string `key:"name" empty:"allowed" doc:"name of the column"`
	Type  string `key:"type" empty:"allowed" doc:"type with which the column is created if the table lacks it (default: text)"`
	Value string `key:"value" empty:"allowed" is:"expression" doc:"expression for the value, such as levels[1] or json.temperature"`
}

// DSN returns the URL with the password.
func (p *PostgresBridge) DSN() string {
	return (&Database{URL: p.URL, Password: p.Password}).Address().String()
}

func (p *PostgresBridge) validate(v *validator) {
	v.secret("password", &p.Password, "password-file", p.PasswordFile)
	v.required("url", p.URL != "")
	if p.URL != "" {
		v.url("url", p.URL, "postgres", "postgresql")
	}
	mode := (&Database{URL: p.URL}).Address().Query().Get("sslmode")
	if !slices.Contains(sslModes, mode) {
		v.bad("url", "its sslmode is not one of %s", strings.Join(sslModes[1:], ", "))
	}
	v.filters("filters", p.Filters)
	for i, c := range p.Columns {
		if c.Name == "" || c.Value == "" {
			v.bad(fmt.Sprintf("columns[%d]", i), `it needs a name and a value, as in {name: sensor, value: "levels[1]"}`)
		}
	}
	v.oneOf("batch", p.Batch, 1, 10_000)
	v.oneOf("batch-bytes", p.BatchBytes, 1, 64<<20)
	p.ClientTLS.validate(v)
}
