package postgres

import (
	"cmp"
	"crypto/tls"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/shoalmq/shoal/auth/internal/sqlpool"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/auth/sqlsource"
)

// Config is the configuration for [New].
type Config struct {
	// DSN is the address of the database: postgres://user:password@host:port/database or
	// "host=… port=… user=…", with the parameters of pgx. Required.
	DSN string
	// TLS enables TLS for all connections, if it is not nil. It overrides the parameter
	// sslmode.
	TLS *tls.Config
	// MaxOpen is the maximum number of connections. Default 16.
	MaxOpen int
	// MaxIdle is the maximum number of idle connections. Default MaxOpen.
	MaxIdle int
	// Tables has the names of tables and columns. Default: see the package documentation.
	Tables sqlsource.Tables
	// UserQuery and RulesQuery replace the queries that are made from Tables.
	UserQuery, RulesQuery string
	// Source has the options for users and rules; see package auth/source.
	Source source.Config
}

// New creates an Authenticator. It does no I/O; connections are opened when clients connect.
func New(cfg Config) (*source.Authenticator, error) {
	c, err := pgx.ParseConfig(cfg.DSN)
	if err != nil || cfg.DSN == "" { // the original error may contain the password
		return nil, errors.New("postgres: Config.DSN cannot be read; write it as postgres://user:password@host:5432/database")
	}
	if cfg.TLS != nil {
		c.TLSConfig = verifying(cfg.TLS, c.Host)
		for _, f := range c.Fallbacks { // there must be no connection without TLS
			f.TLSConfig = verifying(cfg.TLS, f.Host)
		}
	}
	if !strings.Contains(cfg.DSN, "default_query_exec_mode") {
		// Without prepared statements, the source also works through a pooler such as PgBouncer.
		c.DefaultQueryExecMode = pgx.QueryExecModeExec
	}
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, sqlpool.DialTimeout)
	db := stdlib.OpenDB(*c)
	sqlpool.Limit(db, cfg.MaxOpen, cfg.MaxIdle)
	return sqlpool.NewAuthenticator(sqlsource.Config{
		Name: "postgres", DB: db, Tables: cfg.Tables, UserQuery: cfg.UserQuery,
		RulesQuery: cfg.RulesQuery,
		Dialect: sqlsource.Dialect{
			Quote: func(name string) string {
				return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
			},
			Placeholder: func(n int) string { return "$" + strconv.Itoa(n) },
			Rejects:     rejects,
		},
	}, cfg.Source)
}

// verifying returns a copy of c that verifies the certificate of the host.
func verifying(c *tls.Config, host string) *tls.Config {
	if c.ServerName != "" || c.InsecureSkipVerify {
		return c
	}
	c = c.Clone()
	c.ServerName = host
	return c
}

// rejects reports whether an error depends on the name in a query: by the classes of SQLSTATE for
// too many rows, data exceptions, violated constraints of a domain, exceeded limits, and RAISE.
func rejects(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && len(e.Code) == 5 && slices.Contains([]string{"21", "22", "23", "54", "P0"}, e.Code[:2])
}
