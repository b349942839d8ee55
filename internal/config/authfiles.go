package config

import (
	"cmp"
	"fmt"
	"os"
	"reflect"
	"strings"
)

// AuthRedis has the keys of comqtt's auth-redis.yml.
type AuthRedis struct {
	RedisOptions RedisOptions `key:"redis-options"`
	AuthMode     int          `key:"auth-mode" doc:"0 everyone may connect, 1 users are found by user name, 2 by client ID"`
	AuthPrefix   string       `key:"auth-prefix" default:"comqtt:auth" doc:"key of the hash with all users"`
	ACLMode      int          `key:"acl-mode" doc:"0 everything is allowed, 1 rules are found by user name, 2 by client ID"`
	ACLPrefix    string       `key:"acl-prefix" default:"comqtt:acl" doc:"prefix of the keys of the hashes with rules"`
	PasswordHash int          `key:"password-hash" doc:"how passwords are stored: 0 plain text, 1 bcrypt, 2 md5, 3 sha1, 4 sha256, 5 sha512, 6 to 8 HMACs with sha1, sha256 and sha512"`
	HashKey      string       `key:"hash-key" is:"secret" doc:"key for the HMACs"`
}

// AuthSQL has the keys of comqtt's auth-mysql.yml and auth-postgresql.yml.
type AuthSQL struct {
	AuthMode int          `key:"auth-mode" doc:"0 everyone may connect, 1 users are found by user name, 2 by client ID"`
	ACLMode  int          `key:"acl-mode" doc:"0 everything is allowed, 1 rules are found by user name, 2 by client ID"`
	DSN      SQLSource    `key:"dsn"`
	Auth     SQLAuthTable `key:"auth"`
	ACL      SQLACLTable  `key:"acl"`
}

// SQLSource says how to connect to the database.
type SQLSource struct {
	Host          string `key:"host" default:"localhost" doc:"host of the database"`
	Port          int    `key:"port" doc:"port of the database (default 3306 or 5432)"`
	Schema        string `key:"schema" default:"comqtt" doc:"name of the database"`
	Charset       string `key:"charset" doc:"character set of the connection, for MySQL"`
	SSLMode       string `key:"sslmode" is:"word" doc:"TLS mode of the connection, for PostgreSQL: disable, require, verify-ca or verify-full"`
	LoginName     string `key:"login-name" doc:"user name for the database"`
	LoginPassword string `key:"login-password" is:"secret" doc:"password for the database"`
	PasswordFile  string `key:"login-password-file" is:"path" doc:"file with the password"`
	MaxOpenConns  int    `key:"max-open-conns" doc:"maximum number of connections to the database"`
	MaxIdleConns  int    `key:"max-idle-conns" doc:"maximum number of idle connections"`
}

// SQLAuthTable describes the table with the users.
type SQLAuthTable struct {
	Table          string `key:"table" default:"auth" doc:"table with the users"`
	UserColumn     string `key:"user-column" default:"username" doc:"column with the user name or the client ID"`
	PasswordColumn string `key:"password-column" default:"password" doc:"column with the password, stored as password-hash says"`
	AllowColumn    string `key:"allow-column" default:"allow" doc:"column that is 0 for users who may not connect"`
	PasswordHash   int    `key:"password-hash" doc:"how passwords are stored: 0 plain text, 1 bcrypt, 2 md5, 3 sha1, 4 sha256, 5 sha512, 6 to 8 HMACs with sha1, sha256 and sha512"`
	HashKey        string `key:"hash-key" is:"secret" doc:"key for the HMACs"`
}

// SQLACLTable describes the table with the rules.
type SQLACLTable struct {
	Table        string `key:"table" default:"acl" doc:"table with the rules"`
	UserColumn   string `key:"user-column" default:"username" doc:"column with the user name or the client ID"`
	TopicColumn  string `key:"topic-column" default:"topic" doc:"column with the topic filter"`
	AccessColumn string `key:"access-column" default:"access" doc:"column with the access number: 0 deny, 1 subscribe, 2 publish, 3 both"`
}

// AuthHTTP has the keys of comqtt's auth-http.yml.
type AuthHTTP struct {
	AuthMode    int    `key:"auth-mode" doc:"0 everyone may connect, 1 users are found by user name, 2 by client ID"`
	ACLMode     int    `key:"acl-mode" doc:"0 everything is allowed, 1 rules are found by user name, 2 by client ID"`
	TLSEnable   bool   `key:"tls-enable" doc:"use a client certificate"`
	TLSCert     string `key:"tls-cert" is:"path" doc:"client certificate"`
	TLSKey      string `key:"tls-key" is:"path" doc:"key of the certificate"`
	TLSCA       string `key:"tls-ca" is:"path" doc:"certificates of the authorities that sign the service's certificate"`
	Method      string `key:"method" default:"post" is:"word" doc:"HTTP method of the requests: get or post"`
	ContentType string `key:"content-type" default:"application/json" is:"word" doc:"format of the requests: application/json or application/x-www-form-urlencoded"`
	AuthURL     string `key:"auth-url" doc:"URL for logins; the response 1 accepts the client"`
	ACLURL      string `key:"acl-url" doc:"URL for rules; the response is an object with topic filters and access numbers"`
	ReviewURL   string `key:"review-url" doc:"URL that is asked every auth.recheck whether a connected client may stay, without its password; the response 1 means yes"`
	ExistsURL   string `key:"exists-url" doc:"URL that is asked whether a user exists, when another user has the client ID of its session; the response 0 ends the session"`
}

var deadAuthKeys = map[string]string{
	"acl.publish":   "the access numbers are fixed: 0 deny, 1 subscribe, 2 publish, 3 both",
	"acl.subscribe": "see acl.publish",
	"acl.pubsub":    "see acl.publish",
}

// readOther reads a file whose path is in the main file. As in the main file, unknown keys are
// errors. It returns a validator for the values.
func (l *Loaded) readOther(path string, into any) (*validator, error) {
	setDefaults(reflect.ValueOf(into).Elem())
	d := &decoder{dead: deadAuthKeys, origins: make(map[string]string), env: os.LookupEnv}
	err := d.decodeFile(path, into)
	l.Dead = append(l.Dead, d.notes...)
	if err != nil {
		return nil, &UsageError{err}
	}
	v := &validator{l: l, leaves: leaves(into), origins: d.origins}
	v.givenBy = func(key string) string {
		return key + " in " + cmp.Or(d.origins[key], path)
	}
	for _, leaf := range v.leaves {
		if leaf.is == "path" {
			if err := l.findLeaf(leaf); err != nil {
				v.bad(leaf.path, "%v", err)
			}
		}
	}
	return v, v.usageError()
}

// The values of Auth.Datasource.
const (
	DatasourceNone = iota
	DatasourceRedis
	DatasourceMySQL
	DatasourcePostgres
	DatasourceHTTP
	DatasourceFile
)

// Datasource reads the file auth.conf-path. It returns an *AuthRedis, an *AuthSQL or an
// *AuthHTTP. It returns nil if there is no datasource, or if the datasource is a users file, which
// package auth/file reads.
func (l *Loaded) Datasource() (any, error) {
	if l.Auth.Way == 0 {
		return nil, nil
	}
	var file interface{ validate(v *validator) }
	switch l.Auth.Datasource {
	case DatasourceRedis:
		file = new(AuthRedis)
	case DatasourceMySQL, DatasourcePostgres:
		file = new(AuthSQL)
	case DatasourceHTTP:
		file = new(AuthHTTP)
	default:
		return nil, nil
	}
	v, err := l.readOther(l.Auth.ConfPath, file)
	if err != nil {
		return nil, err
	}
	file.validate(v)
	return file, v.usageError()
}

func (f *AuthRedis) validate(v *validator) {
	v.modes(f.AuthMode, f.ACLMode, "acl-prefix")
	v.oneOf("password-hash", f.PasswordHash, 0, 8)
	o := &f.RedisOptions
	v.hostPort("redis-options.addr", o.Addr)
	v.secret("redis-options.password", &o.Password, "redis-options.password-file", o.PasswordFile)
}

func (f *AuthSQL) validate(v *validator) {
	v.modes(f.AuthMode, f.ACLMode, "acl.table", "acl.user-column", "acl.topic-column",
		"acl.access-column")
	v.oneOf("auth.password-hash", f.Auth.PasswordHash, 0, 8)
	v.oneOf("dsn.port", f.DSN.Port, 0, 65535)
	v.secret("dsn.login-password", &f.DSN.LoginPassword, "dsn.login-password-file",
		f.DSN.PasswordFile)
	mode := f.DSN.SSLMode
	if v.l.Auth.Datasource == DatasourceMySQL && mode != "" && mode != "disable" {
		v.bad("dsn.sslmode", "it is only for PostgreSQL, and the connection to MySQL would have "+
			"no TLS; remove it")
	}
}

func (f *AuthHTTP) validate(v *validator) {
	v.modes(f.AuthMode, f.ACLMode, "acl-url")
	v.word("method", f.Method, "get", "post")
	f.ContentType, _, _ = strings.Cut(f.ContentType, ";") // the charset is always UTF-8
	v.word("content-type", f.ContentType, "application/json", "application/x-www-form-urlencoded")
	v.pair("tls-cert", f.TLSCert, "tls-key", f.TLSKey)
	v.needs("tls-enable", f.TLSEnable || f.TLSCA != "", "true", "tls-cert")
}

// modes checks auth-mode and acl-mode, which let everybody do everything if they are 0. rules are
// the keys that say where the rules are.
func (v *validator) modes(authMode, aclMode int, rules ...string) {
	v.oneOf("auth-mode", authMode, 0, 2)
	v.oneOf("acl-mode", aclMode, 0, 2)
	switch {
	case !v.given("auth-mode"):
		v.errs = append(v.errs, fmt.Errorf("%s: auth-mode is missing; set it to 1 to find users by "+
			"user name, to 2 for the client ID, or to 0 to let everyone connect", v.l.Auth.ConfPath))
	case authMode == 0:
		v.warn("auth-mode", "it is 0, so everyone may connect")
	}
	v.needs("acl-mode", aclMode != 0, "1 or 2", rules...)
}
