// Package mysql authenticates clients by users and rules in tables of MySQL 8.0 or later, or of
// MariaDB 10.11 or later.
//
//	a, err := mysql.New(mysql.Config{DSN: "shoal:secret@tcp(127.0.0.1:3306)/shoal"})
//	b, err := shoal.New(shoal.WithAuthenticator(a), …)
//
// By default, the tables have the structure that comqtt uses:
//
//	CREATE TABLE auth (username VARCHAR(255) PRIMARY KEY, password VARCHAR(255) NOT NULL,
//	                   allow SMALLINT NOT NULL DEFAULT 1);
//	CREATE TABLE acl  (username VARCHAR(255) NOT NULL, topic VARCHAR(255) NOT NULL,
//	                   access SMALLINT NOT NULL DEFAULT 3, INDEX (username));
//
// Config.Tables sets other names of tables and columns. Config.UserQuery and RulesQuery replace
// the queries; ${name} is the name of the user in them. Package auth/sqlsource describes the
// columns.
//
// To evaluate the tables as comqtt does, set Source.Order to acl.LongestWins, Source.Passwords
// to password.Comqtt with comqtt's password-hash, and Source.Login and Source.ACL to
// source.ComqttMode with comqtt's modes.
package mysql
