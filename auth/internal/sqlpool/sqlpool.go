// Package sqlpool has what the Authenticators of MySQL and PostgreSQL share: the settings of their
// pools of connections, and the way from a pool to an Authenticator.
package sqlpool

import (
	"cmp"
	"database/sql"
	"errors"
	"time"

	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/auth/sqlsource"
)

// DialTimeout is the time for opening a connection, unless the DSN sets another.
const DialTimeout = 5 * time.Second

const (
	defaultOpen = 16
	// lifetime limits the age of a connection, so that the address of the database is looked up
	// again.
	lifetime = 30 * time.Minute
)

// Limit sets the numbers of open and of idle connections, and their age. A number that is not
// positive means the default.
func Limit(db *sql.DB, maxOpen, maxIdle int) {
	if maxOpen <= 0 {
		maxOpen = defaultOpen
	}
	if maxIdle <= 0 {
		maxIdle = maxOpen
	}
	db.SetMaxOpenConns(maxOpen)
	db.SetMaxIdleConns(maxIdle)
	db.SetConnMaxLifetime(lifetime)
}

// NewAuthenticator returns an Authenticator that asks a database. It closes database.DB if it
// fails.
func NewAuthenticator(database sqlsource.Config, cfg source.Config) (*source.Authenticator, error) {
	database.Order = cfg.Order
	s, err := sqlsource.New(database)
	if err != nil {
		return nil, errors.Join(err, database.DB.Close())
	}
	cfg.Name = cmp.Or(cfg.Name, database.Name)
	a, err := source.New(s, cfg)
	if err != nil {
		return nil, errors.Join(err, database.DB.Close())
	}
	return a, nil
}
