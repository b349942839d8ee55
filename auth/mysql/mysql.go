package mysql

import (
	"cmp"
	"crypto/tls"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	driver "github.com/go-sql-driver/mysql"

	"github.com/shoalmq/shoal/auth/internal/sqlpool"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/auth/sqlsource"
)

// Config is the configuration for [New].
type Config struct {
	// DSN is the address of the database: user:password@tcp(host:port)/database, with the
	// parameters of go-sql-driver/mysql. Required.
	DSN string
	// TLS enables TLS for all connections, if it is not nil.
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
	c, err := driver.ParseDSN(cfg.DSN)
	if err != nil || cfg.DSN == "" { // the original error may contain the password
		return nil, errors.New("mysql: Config.DSN cannot be read; write it as user:password@tcp(host:3306)/database")
	}
	if cfg.TLS != nil {
		c.TLS = cfg.TLS
	}
	c.Timeout = cmp.Or(c.Timeout, sqlpool.DialTimeout)
	c.InterpolateParams = false // the queries are prepared
	c.MultiStatements = false
	c.Logger = &driver.NopLogger{} // the driver would log errors that it also returns
	connector, err := driver.NewConnector(c)
	if err != nil {
		return nil, fmt.Errorf("mysql: Config.DSN: %w", err)
	}
	db := sql.OpenDB(connector)
	sqlpool.Limit(db, cfg.MaxOpen, cfg.MaxIdle)
	return sqlpool.NewAuthenticator(sqlsource.Config{
		Name: "mysql", DB: db, Prepare: true, Tables: cfg.Tables, UserQuery: cfg.UserQuery,
		RulesQuery: cfg.RulesQuery,
		Dialect: sqlsource.Dialect{
			Quote: func(name string) string {
				return "`" + strings.ReplaceAll(name, "`", "``") + "`"
			},
			Placeholder: func(int) string { return "?" },
			Rejects:     rejects,
		},
	}, cfg.Source)
}

// rejects reports whether an error depends on the name in a query.
func rejects(err error) bool {
	e, ok := errors.AsType[*driver.MySQLError](err)
	if !ok {
		return errors.Is(err, driver.ErrPktTooLarge)
	}
	switch e.Number {
	case 1153, // the packet is too large
		1267, 1270, 1271, 3854, 3988, // the name does not fit the character set of a column
		1300, 1366, 1411: // an invalid string, or an invalid value for a column or a function
		return true
	}
	// The classes of SQLSTATE for too many rows, for data exceptions, and for SIGNAL.
	return slices.Contains([]string{"21", "22", "45"}, string(e.SQLState[:2]))
}
