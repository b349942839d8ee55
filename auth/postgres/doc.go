// Package postgres authenticates clients by users and rules in tables of PostgreSQL 15 or later.
//
//	a, err := postgres.New(postgres.Config{DSN: "postgres://shoal:secret@127.0.0.1:5432/shoal"})
//	b, err := shoal.New(shoal.WithAuthenticator(a), …)
//
// By default, the tables have the structure that comqtt uses:
//
//	CREATE TABLE auth (username text PRIMARY KEY, password text NOT NULL,
//	                   allow smallint NOT NULL DEFAULT 1);
//	CREATE TABLE acl  (username text NOT NULL, topic text NOT NULL,
//	                   access smallint NOT NULL DEFAULT 3);
//	CREATE INDEX ON acl (username);
//
// Config.Tables sets other names of tables and columns. Config.UserQuery and RulesQuery replace
// the queries; ${name} is the name of the user in them. Package auth/sqlsource describes the
// columns.
//
// To evaluate the tables as comqtt does, set Source.Order to acl.LongestWins, Source.Passwords
// to password.Comqtt with comqtt's password-hash, and Source.Login and Source.ACL to
// source.ComqttMode with comqtt's modes.
//
// Queries are not prepared, so they work through a pooler such as PgBouncer in transaction mode.
// default_query_exec_mode=cache_statement in the DSN prepares them once for each connection.
package postgres
