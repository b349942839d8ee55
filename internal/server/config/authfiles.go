package config

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"reflect"
	"regexp"
	"strings"
)

// AuthRedis has the keys of comqtt's auth-redis.yml.
type AuthRedis struct {
	RedisOptions RedisOptions `key:"redis-options"`
	AuthMode     int          `key:"auth-mode" empty:"refused" names:"mode" doc:"0 everyone may connect, 1 users are found by user name, 2 by client ID"`
	AuthPrefix   string       `key:"auth-prefix" empty:"literal" default:"comqtt:auth" doc:"key of the hash with all users"`
	ACLMode      int          `key:"acl-mode" empty:"refused" names:"mode" doc:"0 everything is allowed, 1 rules are found by user name, 2 by client ID"`
	ACLPrefix    string       `key:"acl-prefix" empty:"literal" default:"comqtt:acl" doc:"prefix of the keys of the hashes with rules"`
	PasswordHash int          `key:"password-hash" empty:"literal" names:"hash" doc:"how passwords are stored: 0 plain text, 1 bcrypt, 2 md5, 3 sha1, 4 sha256, 5 sha512, 6 to 8 HMACs with sha1, sha256 and sha512"`
	HashKey      string       `key:"hash-key" empty:"literal" is:"secret" doc:"key for the HMACs"`
}

// AuthSQL has the keys of comqtt's auth-mysql.yml and auth-postgresql.yml.
type AuthSQL struct {
	AuthMode int          `key:"auth-mode" empty:"refused" names:"mode" doc:"0 everyone may connect, 1 users are found by user name, 2 by client ID"`
	ACLMode  int          `key:"acl-mode" empty:"refused" names:"mode" doc:"0 everything is allowed, 1 rules are found by user name, 2 by client ID"`
	DSN      SQLSource    `key:"dsn"`
	Auth     SQLAuthTable `key:"auth"`
	ACL      SQLACLTable  `key:"acl"`
}

// SQLSource says how to connect to the database.
type SQLSource struct {
	Host          string `key:"host" empty:"literal" is:"name" default:"localhost" doc:"host of the database, or the path of its socket"`
	Port          int    `key:"port" empty:"allowed" doc:"port of the database (default 3306 or 5432)"`
	Schema        string `key:"schema" empty:"literal" is:"name" default:"comqtt" doc:"name of the database"`
	Charset       string `key:"charset" empty:"allowed" is:"word" doc:"character set of the connection, for MySQL"`
	SSLMode       string `key:"sslmode" empty:"literal" is:"word" doc:"TLS mode of the connection, for PostgreSQL: disable, require, verify-ca or verify-full"`
	LoginName     string `key:"login-name" empty:"allowed" doc:"user name for the database"`
	LoginPassword string `key:"login-password" empty:"literal" is:"secret" doc:"password for the database"`
	PasswordFile  string `key:"login-password-file" empty:"literal" is:"path" doc:"file with the password"`
	MaxOpenConns  int    `key:"max-open-conns" empty:"allowed" doc:"maximum number of connections to the database"`
	MaxIdleConns  int    `key:"max-idle-conns" empty:"allowed" doc:"maximum number of idle connections"`
}

// SQLAuthTable describes the table with the users.
type SQLAuthTable struct {
	Table          string `key:"table" empty:"literal" is:"name" default:"auth" doc:"table with the users"`
	UserColumn     string `key:"user-column" empty:"literal" is:"name" default:"username" doc:"column with the user name or the client ID"`
	PasswordColumn string `key:"password-column" empty:"literal" is:"name" default:"password" doc:"column with the password, stored as password-hash says"`
	AllowColumn    string `key:"allow-column" empty:"literal" is:"name" default:"allow" doc:"column that is 0 for users who may not connect"`
	PasswordHash   int    `key:"password-hash" empty:"literal" names:"hash" doc:"how passwords are stored: 0 plain text, 1 bcrypt, 2 md5, 3 sha1, 4 sha256, 5 sha512, 6 to 8 HMACs with sha1, sha256 and sha512"`
	HashKey        string `key:"hash-key" empty:"literal" is:"secret" doc:"key for the HMACs"`
}

// SQLACLTable describes the table with the rules.
type SQLACLTable struct {
	Table        string `key:"table" empty:"literal" is:"name" default:"acl" doc:"table with the rules"`
	UserColumn   string `key:"user-column" empty:"literal" is:"name" default:"username" doc:"column with the user name or the client ID"`
	TopicColumn  string `key:"topic-column" empty:"literal" is:"name" default:"topic" doc:"column with the topic filter"`
	AccessColumn string `key:"access-column" empty:"literal" is:"name" default:"access" doc:"column with the access number: 0 deny, 1 subscribe, 2 publish, 3 both"`
}

// AuthHTTP has the keys of comqtt's auth-http.yml.
type AuthHTTP struct {
	AuthMode    int    `key:"auth-mode" empty:"refused" names:"mode" doc:"0 everyone may connect, 1 users are found by user name, 2 by client ID"`
	ACLMode     int    `key:"acl-mode" empty:"refused" names:"mode" doc:"0 everything is allowed, 1 rules are found by user name, 2 by client ID"`
	TLSEnable   bool   `key:"tls-enable" empty:"literal" doc:"require https, and use the client certificate"`
	TLSCert     string `key:"tls-cert" empty:"literal" is:"path" doc:"client certificate"`
	TLSKey      string `key:"tls-key" empty:"literal" is:"path" doc:"key of the certificate"`
	TLSCA       string `key:"tls-ca" empty:"refused" is:"path" doc:"certificates of the authorities that sign the service's certificate"`
	Method      string `key:"method" empty:"allowed" default:"post" is:"word" doc:"HTTP method of the requests: get or post"`
	ContentType string `key:"content-type" empty:"allowed" default:"application/json" is:"word" doc:"format of the requests: application/json or application/x-www-form-urlencoded"`
	AuthURL     string `key:"auth-url" empty:"literal" is:"name" doc:"URL for logins; the response 1 accepts the client"`
	ACLURL      string `key:"acl-url" empty:"literal" is:"name" doc:"URL for rules; the response is an object with topic filters and access numbers"`
	ReviewURL   string `key:"review-url" empty:"refused" is:"name" doc:"URL that is asked every auth.recheck whether a connected client may stay, without its password; the response 1 means yes"`
	ExistsURL   string `key:"exists-url" empty:"allowed" is:"name" doc:"URL that is asked whether the owner of a session still exists, when another user connects with its client ID; the response 0 ends the session"`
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
	d.variables.names = l.variables.names
	err := d.decodeFile(path, into)
	l.variables.names = d.variables.names
	l.Dead = append(l.Dead, d.notes...)
	l.Notes = append(l.Notes, d.warnings...)
	if err != nil {
		return nil, &UsageError{err}
	}
	v := &validator{l: l, leaves: leaves(into), origins: d.origins}
	v.givenBy = func(key string) string {
		return key + " in " + cmp.Or(d.origins[key], path)
	}
	for _, leaf := range v.leaves {
		if leaf.is == "path" {
			for _, err := range l.findLeaf(leaf) {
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
	v.passwordHash("", f.PasswordHash, f.HashKey)
	o := &f.RedisOptions
	v.hostPort("redis-options.addr", o.Addr, "127.0.0.1:6379")
	v.oneOf("redis-options.db", o.DB, 0, math.MaxInt32)
	v.secret("redis-options.password", &o.Password, "redis-options.password-file", o.PasswordFile)
}

// passwordHash checks the keys password-hash and hash-key, which start with prefix.
func (v *validator) passwordHash(prefix string, hash int, key string) {
	const firstHMAC = 6
	v.oneOf(prefix+"password-hash", hash, 0, 8)
	v.requires(prefix+"password-hash", hash >= firstHMAC, prefix+"hash-key", key != "")
	v.needs(prefix+"password-hash", hash >= firstHMAC, "hmac-sha1, hmac-sha256 or hmac-sha512",
		prefix+"hash-key")
}

func (f *AuthSQL) validate(v *validator) {
	v.modes(f.AuthMode, f.ACLMode, "acl.table", "acl.user-column", "acl.topic-column",
		"acl.access-column")
	v.passwordHash("auth.", f.Auth.PasswordHash, f.Auth.HashKey)
	f.DSN.validate(v)
	for _, l := range v.leaves {
		if l.key != "table" && !strings.HasSuffix(l.key, "-column") {
			continue
		}
		switch name := l.value.String(); {
		case strings.ContainsAny(name, "`\"'[]"):
			v.bad(l.path, "write the name without quotes; the query adds them")
		case name == "-" && l.key != "allow-column" && l.key != "access-column":
			v.bad(l.path, "the query needs it; write the name of the table or the column")
		}
	}
}

// isSocket reports whether Host is the path of a Unix socket, or for PostgreSQL of its directory.
func (d *SQLSource) isSocket() bool { return strings.HasPrefix(d.Host, "/") }

var charsets = regexp.MustCompile(`^[a-z0-9,]*$`)

func (d *SQLSource) validate(v *validator) {
	v.oneOf("dsn.port", d.Port, 0, 65535)
	if !d.isSocket() && v.hostPort("dsn.host", d.Host, "db.example.org") {
		host, port, _ := splitAddress(d.Host)
		if port != 0 && d.Port != 0 && port != d.Port {
			v.bad("dsn.host", "it has another port than %s; remove one", v.givenBy("dsn.port"))
		}
		d.Host, d.Port = host, cmp.Or(d.Port, port)
	}
	v.secret("dsn.login-password", &d.LoginPassword, "dsn.login-password-file", d.PasswordFile)
	if v.l.Auth.Datasource == DatasourcePostgres {
		d.SSLMode = spelled(d.SSLMode, sslModes...)
		v.word("dsn.sslmode", d.SSLMode, sslModes...)
		return
	}
	if d.SSLMode != "" && d.SSLMode != "disable" {
		v.bad("dsn.sslmode", "it is only for PostgreSQL, and the connection to MySQL would have "+
			"no TLS; remove it")
	}
	if d.Charset == "utf-8" {
		d.Charset = "utf8mb4"
	}
	if !charsets.MatchString(d.Charset) {
		v.bad("dsn.charset", "write MySQL's name of a character set, such as utf8mb4 or latin1")
	}
}

func (f *AuthHTTP) validate(v *validator) {
	v.modes(f.AuthMode, f.ACLMode, "acl-url")
	v.requires("auth-mode", f.AuthMode != 0, "auth-url", f.AuthURL != "")
	v.requires("acl-mode", f.ACLMode != 0, "acl-url", f.ACLURL != "")
	tlsKey := v.firstSet("tls-enable", "tls-ca")
	use := func(used bool) string { // comqtt's file has URLs for modes that are off
		if used {
			return tlsKey
		}
		return ""
	}
	v.httpURL("auth-url", f.AuthURL, use(f.AuthMode != 0))
	v.httpURL("acl-url", f.ACLURL, use(f.ACLMode != 0))
	v.httpURL("review-url", f.ReviewURL, tlsKey)
	v.httpURL("exists-url", f.ExistsURL, tlsKey)
	v.word("method", f.Method, "get", "post")
	f.ContentType, _, _ = strings.Cut(f.ContentType, ";") // the charset is always UTF-8
	f.ContentType = strings.TrimSpace(f.ContentType)
	v.word("content-type", f.ContentType, "application/json", "application/x-www-form-urlencoded")
	v.pair("tls-cert", f.TLSCert, "tls-key", f.TLSKey)
	v.needs("tls-enable", tlsKey != "", "true", "tls-cert")
	if tlsKey != "" {
		v.clientTLS("", f.TLSCert, f.TLSKey, f.TLSCA)
	}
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
