// Package sqltest has the tests that the Authenticators of MySQL and PostgreSQL must both pass.
package sqltest

import (
	"bytes"
	"crypto/tls"
	"database/sql"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/auth/sqlsource"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// Config has the fields of mysql.Config and postgres.Config, and so converts to both.
type Config struct {
	DSN                   string
	TLS                   *tls.Config
	MaxOpen, MaxIdle      int
	Tables                sqlsource.Tables
	UserQuery, RulesQuery string
	Source                source.Config
}

// Database is what differs between the two.
type Database struct {
	Name       string // of the package, as in its errors
	Driver     string // for sql.Open
	Quote      string // before and after an identifier
	NarrowType string // of a column that can hold '7', but cannot be compared with an emoji
	DSN        func(*testservers.Server) string
	New        func(Config) (*source.Authenticator, error)
}

// Fill creates comqtt's tables with the users and rules of package authtest.
func (d *Database) Fill(t testing.TB, server *testservers.Server) {
	t.Helper()
	do := d.Executor(t, server)
	do("CREATE TABLE auth (id SERIAL PRIMARY KEY, username VARCHAR(255) NOT NULL UNIQUE, password VARCHAR(255) NOT NULL, " +
		"allow SMALLINT DEFAULT 1 NOT NULL, created TIMESTAMP DEFAULT CURRENT_TIMESTAMP)")
	do("CREATE TABLE acl (id SERIAL PRIMARY KEY, username VARCHAR(255) NOT NULL, topic VARCHAR(255) NOT NULL, " +
		"access SMALLINT DEFAULT 3 NOT NULL)")
	do("CREATE INDEX acl_username_idx ON acl(username)")
	for name, u := range map[string][2]string{
		authtest.User: {authtest.Password, "1"}, authtest.DisabledUser: {
			authtest.DisabledPassword,
			"0",
		},
		authtest.PlainUser: {authtest.PlainPassword, "1"},
	} {
		do(fmt.Sprintf("INSERT INTO auth (username, password, allow) VALUES ('%s', '%s', %s)", name,
			u[0], u[1]))
	}
	for filter, access := range authtest.Access() {
		do(fmt.Sprintf("INSERT INTO acl (username, topic, access) VALUES ('%s', '%s', %d)",
			authtest.User, filter, access))
	}
}

// Executor returns a function that executes statements.
func (d *Database) Executor(t testing.TB, server *testservers.Server) func(string) {
	t.Helper()
	db, err := sql.Open(d.Driver, d.DSN(server))
	require.NoError(t, err)
	db.SetMaxIdleConns(-1) // the server is killed between statements
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return func(statement string) {
		t.Helper()
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err, statement)
	}
}

// Open returns an Authenticator for passwords in plain text.
func (d *Database) Open(t testing.TB, cfg Config) *source.Authenticator {
	t.Helper()
	cfg.Source.Passwords = password.Format{Algorithm: password.Plain}
	a, err := d.New(cfg)
	require.NoError(t, err)
	return a
}

// Run fills the database of a new server, and tests the Authenticator against it.
func (d *Database) Run(t *testing.T, server *testservers.Server) {
	d.Fill(t, server)
	do := d.Executor(t, server)
	suite := authtest.Suite{
		Revoke: func(*testing.T) func() {
			do("UPDATE auth SET username = 'gone' WHERE username = '" + authtest.User + "'")
			return func() {
				do("UPDATE auth SET username = '" + authtest.User + "' WHERE username = 'gone'")
			}
		},
		Open: func(t *testing.T, s source.Config) *source.Authenticator {
			s.Order = acl.LongestWins
			return d.Open(t, Config{DSN: d.DSN(server), Source: s})
		},
		Down: func(*testing.T) { server.Kill() }, Up: func(*testing.T) { server.Start() },
	}
	authtest.Run(t, suite)
	t.Run("standstill", func(t *testing.T) {
		longtest.Only(t, "three timeouts")
		suite.Down = func(*testing.T) { server.Suspend() }
		suite.Up = func(*testing.T) { server.Resume() }
		authtest.Run(t, suite)
	})
	t.Run("tables of one's own", func(t *testing.T) { d.ownTables(t, server) })
	t.Run("queries of one's own", func(t *testing.T) { d.ownQueries(t, server) })
	t.Run("what is missing", func(t *testing.T) { d.missing(t, server) })
	t.Run("input is no outage", func(t *testing.T) { d.inputIsNoOutage(t, server) })
	t.Run("odd rows", func(t *testing.T) { d.oddRows(t, server) })
}

// User returns the credentials of a user.
func User(name, password string) *shoal.Credentials {
	return &shoal.Credentials{ClientID: "c-" + name, UserName: name, Password: []byte(password)}
}

// Publish returns the request of a user to publish to a topic.
func Publish(p *shoal.Principal, topic string) *shoal.AccessRequest {
	return &shoal.AccessRequest{
		ClientID: "c-" + p.Name, Principal: p, Action: shoal.ActionPublish,
		Topic: topic,
	}
}

func (d *Database) ownTables(t *testing.T, server *testservers.Server) {
	do := d.Executor(t, server)
	q := func(s string) string { return d.Quote + s + d.Quote }
	do("CREATE TABLE " + q("my users") + " (" + q("user") +
		" VARCHAR(50), pw VARCHAR(200), salt VARCHAR(50), root BOOLEAN, tenant VARCHAR(50))")
	do("CREATE TABLE " + q("select") + " (n INT, who VARCHAR(50), " + q("from") +
		" VARCHAR(50), p VARCHAR(10), a VARCHAR(10), q VARCHAR(10), r BOOLEAN)")
	do("INSERT INTO " + q("my users") + " VALUES ('dee', '" + sha256salted +
		"', 'salt', FALSE, 't1'), ('root', '" + sha256salted + "', 'salt', TRUE, NULL)")
	do("INSERT INTO " + q("select") +
		" VALUES (2, 'dee', 'a/#', 'allow', 'both', NULL, NULL), (1, 'dee', 'a/b', 'deny', 'publish', NULL, NULL), " +
		"(3, 'dee', '%{tenantID}/x', 'allow', 'publish', '0,1', FALSE)")
	a, err := d.New(Config{
		DSN: d.DSN(server), MaxOpen: 2, MaxIdle: 1,
		Tables: sqlsource.Tables{
			Users: "my users", UserName: "user", Password: "pw", Allow: "-", Salt: "salt",
			Superuser:  "root",
			Attributes: map[string]string{"tenantID": "tenant"}, Rules: "select", RuleName: "who",
			Topic: "from", Permission: "p", Action: "a",
			QoS: "q", Retain: "r", OrderBy: "n",
		},
		Source: source.Config{
			Order:     acl.AsWritten,
			Passwords: password.Format{Algorithm: password.SHA256, Salt: password.SaltBefore},
		},
	})
	require.NoError(t, err)
	defer func() { require.NoError(t, a.Close()) }()
	dee := authtest.Login(t, a, User("dee", "päss word"))
	require.NoError(t, a.Authorize(t.Context(), Publish(dee, "a/c")))
	authtest.RequireCode(t, packets.NotAuthorized, a.Authorize(t.Context(), Publish(dee, "a/b")))
	r := Publish(dee, "t1/x")
	require.NoError(t, a.Authorize(t.Context(), r))
	r.Retain = true
	authtest.RequireCode(t, packets.NotAuthorized, a.Authorize(t.Context(), r))
	root := authtest.Login(t, a, User("root", "päss word"))
	require.NoError(t, a.Authorize(t.Context(), Publish(root, "any")))
	_, err = a.Authenticate(t.Context(), User("dee", "other"))
	authtest.RequireCode(t, packets.BadUserNameOrPassword, err)
}

func (d *Database) ownQueries(t *testing.T, server *testservers.Server) {
	a := d.Open(t, Config{
		DSN:        d.DSN(server),
		UserQuery:  "SELECT password, allow, 'blue' AS colour FROM auth WHERE username = ${name} AND ${name} <> 'nobody'",
		RulesQuery: "SELECT topic, access FROM acl WHERE username = ${name} UNION SELECT 'c/%{colour}', 3",
	})
	defer func() { require.NoError(t, a.Close()) }()
	ann := authtest.Login(t, a, User(authtest.User, authtest.Password))
	require.NoError(t, a.Authorize(t.Context(), Publish(ann, "c/blue")))
	require.NoError(t, a.Authorize(t.Context(), Publish(ann, "up/x")))
	_, err := a.Authenticate(t.Context(), User(authtest.DisabledUser, authtest.DisabledPassword))
	authtest.RequireCode(t, packets.NotAuthorized, err)
}

// missing checks the errors for missing tables and invalid configurations.
func (d *Database) missing(t *testing.T, server *testservers.Server) {
	a := d.Open(t, Config{DSN: d.DSN(server), Tables: sqlsource.Tables{Users: "nowhere"}})
	defer func() { require.NoError(t, a.Close()) }()
	_, err := a.Authenticate(t.Context(), User(authtest.User, authtest.Password))
	authtest.RequireCode(t, packets.ServerUnavailable, err)
	require.ErrorContains(t, err, "nowhere")
	require.ErrorContains(t, a.Check(t.Context()), "nowhere")
	b := d.Open(t, Config{DSN: d.DSN(server)})
	defer func() { require.NoError(t, b.Close()) }()
	require.NoError(t, b.Check(t.Context()))
	for _, cfg := range []Config{
		{},
		{DSN: "secret@:::/%%%"},
		{DSN: d.DSN(server), UserQuery: "SELECT 1"},
		{DSN: d.DSN(server), RulesQuery: "SELECT 1"},
		{DSN: d.DSN(server), Source: source.Config{Login: "x"}},
		{DSN: d.DSN(server), Tables: sqlsource.Tables{Users: "-"}},
	} {
		_, err := d.New(cfg)
		require.ErrorContains(t, err, d.Name)
		require.NotContains(t, err.Error(), "secret")
	}
}

func (d *Database) oddRows(t *testing.T, server *testservers.Server) {
	do := d.Executor(t, server)
	do("INSERT INTO acl (username, topic, access) VALUES ('cat', 'ok/x', 3), ('cat', 'odd/1', 9), ('cat', '#', 3), ('cat', 'odd#', 3), " +
		"('CAT', 'other/#', 0)")
	defer do("DELETE FROM acl WHERE username IN ('cat', 'CAT')")
	var logged bytes.Buffer
	a := d.Open(t, Config{DSN: d.DSN(server), Source: source.Config{
		Logger: slog.New(slog.NewTextHandler(&logged, nil)), Order: acl.LongestWins,
	}})
	defer func() { require.NoError(t, a.Close()) }()
	cat := authtest.Login(t, a, User("cat", authtest.PlainPassword))
	require.NoError(t, a.Authorize(t.Context(), Publish(cat, "other/x")),
		"the rules of CAT are another's")
	require.NoError(t, a.Authorize(t.Context(), Publish(cat, "ok/x")))
	authtest.RequireCode(t, packets.NotAuthorized, a.Authorize(t.Context(), Publish(cat, "odd/1")))
	require.Contains(t, logged.String(), "from 0 to 3")
	require.Contains(t, logged.String(), "odd#")
}

// This is the hash of the salt and "päss word".
const sha256salted = "dd3223b4d146f9e3e87a8cbd4466599afd96ae58f75942b4edebde0ff1d78776"

// Benchmark fills the database of a new server, and runs a benchmark of package authtest.
func (d *Database) Benchmark(b *testing.B, server *testservers.Server,
	run func(*testing.B, func(ttl time.Duration) *source.Authenticator),
) {
	d.Fill(b, server)
	run(b, func(ttl time.Duration) *source.Authenticator {
		return d.Open(b, Config{
			DSN:    d.DSN(server),
			Source: source.Config{TTL: ttl, NegativeTTL: ttl},
		})
	})
}

// inputIsNoOutage checks names that the database cannot compare with a column.
func (d *Database) inputIsNoOutage(t *testing.T, server *testservers.Server) {
	do := d.Executor(t, server)
	do("CREATE TABLE narrow (username " + d.NarrowType + ", password VARCHAR(50), allow SMALLINT)")
	do("INSERT INTO narrow VALUES ('7', 'right', 1)")
	a := d.Open(t, Config{
		DSN: d.DSN(server), Tables: sqlsource.Tables{Users: "narrow"},
		Source: source.Config{WhenDown: source.Allow, NegativeTTL: -1},
	})
	defer func() { require.NoError(t, a.Close()) }()
	for range 6 {
		_, err := a.Authenticate(t.Context(), User("😀", "x"))
		require.Error(t, err)
	}
	authtest.Login(t, a, User("7", "right"))
	require.Zero(t, a.Stats().Failures)
}
