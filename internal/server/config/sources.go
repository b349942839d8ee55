package config

import (
	"errors"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/redisconn"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/topics"
)

// AnonymousSource accepts all clients.
type AnonymousSource struct {
	ACLFile        string `key:"acl-file" empty:"refused" is:"path" doc:"acl_file of mosquitto with the access rules; without it and without rules, clients may do everything"`
	TrustUserNames bool   `key:"trust-user-names" empty:"allowed" doc:"apply the access rules to the user name that a client sends, although nobody verifies it; otherwise clients have no name"`
	Rights
}

// BuiltinSource has its users in the broker itself.
type BuiltinSource struct {
	FirstUsers       []string `key:"first-users" empty:"literal" is:"path" doc:"one or more files whose users are imported once: YAML, CSV, or those of mosquitto"`
	FilterOnDelivery bool     `key:"filter-on-delivery" empty:"allowed" doc:"accept subscriptions that the access rules do not allow completely, and deliver only what they allow"`
}

// FileSource has its users in a file of package auth/file.
type FileSource struct {
	Path             string `key:"path" empty:"literal" is:"path" doc:"file with the users and their access rules"`
	FilterOnDelivery bool   `key:"filter-on-delivery" empty:"allowed" doc:"accept subscriptions that the access rules do not allow completely, and deliver only what they allow"`
}

// MosquittoSource has its users in the files of mosquitto.
type MosquittoSource struct {
	PasswordFile   string `key:"password-file" empty:"refused" is:"path" doc:"password_file of mosquitto with the users"`
	ACLFile        string `key:"acl-file" empty:"refused" is:"path" doc:"acl_file of mosquitto with the access rules; without it, clients may do everything"`
	AllowAnonymous bool   `key:"allow-anonymous" empty:"allowed" doc:"accept clients without a user name too"`
	StrictACLFile  bool   `key:"strict-acl-file" empty:"refused" doc:"refuse subscriptions that acl-file does not allow completely, and lines that match nothing; let deny win over all lines"`
}

// LedgerSource has its users in a ledger of mochi or comqtt. Without a Path it has no users.
type LedgerSource struct {
	Path string `key:"path" empty:"literal" is:"path" doc:"file with the users and their access rules"`
}

// CertificateSource takes the user from the certificate of the client.
type CertificateSource struct {
	UserFrom   string   `key:"user-from" empty:"allowed" default:"common-name" is:"word" doc:"field of the certificate that is the user: common-name, subject, dns, email, uri or serial; the user name that the client sends is ignored"`
	TenantFrom string   `key:"tenant-from" empty:"refused" is:"word" doc:"field of the subject that is the tenant: O or OU; certificates without exactly one are refused (default: none)"`
	CRLs       []string `key:"crl" empty:"refused" is:"path" doc:"certificate revocation lists; a change also disconnects the clients that it revokes"`
	ACLFile    string   `key:"acl-file" empty:"refused" is:"path" doc:"acl_file of mosquitto with the access rules; without it and without rules, clients may do everything"`
	Rights
}

// JWTSource accepts clients with a JSON Web Token.
type JWTSource struct {
	Secret          string        `key:"secret" empty:"literal" is:"secret" doc:"key of at least 32 bytes for tokens that are signed with an HMAC"`
	SecretFile      string        `key:"secret-file" empty:"literal" is:"path" doc:"file with the secret"`
	PublicKeys      []string      `key:"public-key" empty:"literal" is:"path" doc:"one or more files, each with a public key or a certificate in PEM format"`
	JWKSURL         string        `key:"jwks-url" empty:"literal" is:"url" doc:"URL of a JWK set with the public keys"`
	JWKSRefresh     time.Duration `key:"jwks-refresh" empty:"allowed" default:"1h" doc:"time after which the JWK set is fetched again"`
	Issuer          string        `key:"issuer" empty:"refused" doc:"value that the claim iss must have (default: any)"`
	Audience        string        `key:"audience" empty:"refused" doc:"value that the claim aud must have (default: tokens with that claim are refused)"`
	Leeway          time.Duration `key:"leeway" empty:"allowed" doc:"tolerated difference between clocks"`
	TokenIn         string        `key:"token-in" empty:"allowed" default:"password" is:"word" doc:"where clients send the token: password or user-name"`
	AnyUserName     bool          `key:"any-user-name" empty:"allowed" doc:"ignore the user name that a client sends; otherwise it must be empty or match the user in the token"`
	UserClaim       string        `key:"user-claim" empty:"literal" default:"sub" doc:"claim with the user"`
	RulesClaim      string        `key:"rules-claim" empty:"literal" default:"acl" doc:"claim with further access rules of the client"`
	ClientIDClaim   string        `key:"client-id-claim" empty:"refused" doc:"claim that must be equal to the client ID (default: none)"`
	TenantClaim     string        `key:"tenant-claim" empty:"refused" doc:"claim with the tenant; tokens in which it is missing or not a string are refused (default: none)"`
	MountPointClaim string        `key:"mount-point-claim" empty:"refused" doc:"claim with the mount point; tokens without it are refused (default: none)"`
	Rights
	ClientTLS

	PEMs [][]byte `key:"-"` // the contents of PublicKeys
}

// LDAPSource has its users in a directory.
type LDAPSource struct {
	URL              string      `key:"url" empty:"literal" is:"url" doc:"ldap://host:389, ldaps://host:636 or ldapi:///path"`
	StartTLS         bool        `key:"start-tls" empty:"refused" doc:"use TLS with ldap://"`
	BindDN           string      `key:"bind-dn" empty:"literal" doc:"name with which the directory is searched (default: anonymous)"`
	BindPassword     string      `key:"bind-password" empty:"literal" is:"secret" doc:"password of bind-dn"`
	BindPasswordFile string      `key:"bind-password-file" empty:"literal" is:"path" doc:"file with the password"`
	BaseDN           string      `key:"base-dn" empty:"literal" doc:"subtree with the users"`
	UserFilter       string      `key:"user-filter" empty:"literal" default:"(uid=${name})" is:"template" doc:"filter for the entry of a user"`
	GroupBaseDN      string      `key:"group-base-dn" empty:"literal" doc:"subtree with the groups (default: no groups)"`
	GroupFilter      string      `key:"group-filter" empty:"refused" is:"template" doc:"filter for the groups of a user, with ${dn} and ${name} (default: by member, uniqueMember and memberUid)"`
	RequiredGroup    string      `key:"required-group" empty:"refused" doc:"group whose members may connect (default: all users may)"`
	Groups           []LDAPGroup `key:"groups" doc:"LDAP groups with their access rules"`
	Rights
	Lookups
	ClientTLS
}

// LDAPGroup has the rules for the members of a group.
type LDAPGroup struct {
	Name  string `key:"name" empty:"literal" doc:"common name of the group"`
	Rules []Rule `key:"rules" doc:"access rules for its members"`
}

// HTTPSource asks an HTTP service.
type HTTPSource struct {
	AuthURL   string `key:"auth-url" empty:"literal" is:"url" doc:"URL for logins; package auth/http describes the requests and responses"`
	ACLURL    string `key:"acl-url" empty:"refused" is:"url" doc:"URL for access rules (default: only those in the response to a login, and rules)"`
	ReviewURL string `key:"review-url" empty:"refused" is:"url" doc:"URL that is asked at each recheck whether a connected client may stay"`
	ExistsURL string `key:"exists-url" empty:"allowed" is:"url" doc:"URL that is asked whether the owner of a session still exists, when another user connects with its client ID"`
	Method    string `key:"method" empty:"allowed" default:"post" is:"word" doc:"HTTP method of the requests: get or post"`
	Form      bool   `key:"form" empty:"allowed" doc:"post forms instead of JSON"`
	PerTopic  bool   `key:"per-topic" empty:"allowed" doc:"ask acl-url about each topic, and not once for all access rules of a client"`
	RequestHeaders
	Names
	Rights
	Lookups
	ClientTLS

	Comqtt bool `key:"-"` // requests and responses have comqtt's format
}

// Database has the keys of all sources that store password hashes on a server.
type Database struct {
	URL          string `key:"url" empty:"literal" is:"url" doc:"address of the server, such as redis://host:6379/0, mysql://user@host:3306/db or postgres://user@host:5432/db?sslmode=require"`
	Password     string `key:"password" empty:"literal" is:"secret" doc:"password for the server, instead of one in url"`
	PasswordFile string `key:"password-file" empty:"literal" is:"path" doc:"file with the password"`
	PasswordHash string `key:"password-hash" empty:"literal" is:"word" doc:"how passwords are stored: plain, bcrypt, md5, sha1, sha256, sha512, hmac-sha1, hmac-sha256 or hmac-sha512 (default: each hash names its own algorithm, as the output of -hash-password does)"`
	HashKey      string `key:"hash-key" empty:"literal" is:"secret" doc:"key for the HMACs"`
	HashKeyFile  string `key:"hash-key-file" empty:"literal" is:"path" doc:"file with the key"`
	Names
	Rights
	Lookups
	ClientTLS
}

// RedisSource has its users in Redis.
type RedisSource struct {
	Database
	UsersKey string `key:"users-key" empty:"literal" default:"comqtt:auth" doc:"key of the hash with all users; package auth/redis describes the data"`
	RulesKey string `key:"rules-key" empty:"literal" default:"comqtt:acl" doc:"prefix of the keys of the hashes with access rules"`
}

// SQL has the keys of MySQL and PostgreSQL.
type SQL struct {
	Database
	UserQuery   string `key:"user-query" empty:"refused" is:"template" doc:"query for the user ${name}; package auth/sqlsource describes its columns (default: username, password and allow of the table auth)"`
	RulesQuery  string `key:"rules-query" empty:"refused" is:"template" doc:"query for the access rules of ${name} (default: username, topic and access of the table acl)"`
	Connections int    `key:"connections" empty:"allowed" doc:"maximum number of connections to the database (default 16)"`

	// These come from the file of auth.conf-path.
	Idle      int          `key:"-"`
	UserTable SQLAuthTable `key:"-"`
	RuleTable SQLACLTable  `key:"-"`
}

// MySQLSource has its users in MySQL or MariaDB.
type MySQLSource struct{ SQL }

// PostgresSource has its users in PostgreSQL.
type PostgresSource struct{ SQL }

// SCRAMSource lets the users of another source log in with SCRAM-SHA-256.
type SCRAMSource struct {
	Source     string `key:"source" empty:"allowed" is:"name" doc:"source of the type file, redis, mysql or postgres with the users and their access rules; its hashes must be those of -hash-scram"`
	Secret     string `key:"secret" empty:"literal" is:"secret" doc:"secret of at least 16 bytes, the same on all nodes, that makes unknown users look like known ones to a client (default: random)"`
	SecretFile string `key:"secret-file" empty:"refused" is:"path" doc:"file with the secret"`
}

// Rights has the rules for all clients of a source.
type Rights struct {
	Rules            []Rule `key:"rules" doc:"access rules for all clients of the source, as in a file of users: allow or deny, topic or topics, qos and retain"`
	Order            string `key:"order" empty:"allowed" default:"deny-wins" is:"word" doc:"which of several access rules decides: deny-wins, as-written or longest-wins"`
	FilterOnDelivery bool   `key:"filter-on-delivery" empty:"allowed" doc:"accept subscriptions that the access rules do not allow completely, and deliver only what they allow"`
}

// Rule is a rule as in a file of users.
type Rule struct {
	Allow  string   `key:"allow" empty:"literal" is:"word" doc:"what the rule allows: publish, subscribe or both"`
	Deny   string   `key:"deny" empty:"literal" is:"word" doc:"what the rule denies: publish, subscribe or both"`
	Topic  string   `key:"topic" empty:"literal" doc:"topic filter, in which %u is the user and %c the client ID; with $share/GROUP/ in front, the rule closes that shared group for all other clients"`
	Topics []string `key:"topics" empty:"literal" doc:"several such filters"`
	QoS    []string `key:"qos" empty:"refused" doc:"levels of QoS to which the rule applies (default: all)"`
	Retain string   `key:"retain" empty:"refused" is:"word" doc:"true or false: the rule applies only to messages with or without RETAIN"`
}

// Names says by what users and rules are found.
type Names struct {
	UsersBy string `key:"users-by" empty:"allowed" default:"user-name" is:"word" doc:"how users are looked up: user-name or client-id; with anyone, all clients are accepted"`
	RulesBy string `key:"rules-by" empty:"allowed" default:"user-name" is:"word" doc:"how access rules are looked up: user-name or client-id; with anyone, everything is allowed"`
}

// Lookups says how a server with users is asked.
type Lookups struct {
	Timeout  time.Duration `key:"timeout" empty:"allowed" default:"3s" doc:"maximum duration of a query"`
	Cache    time.Duration `key:"cache" empty:"allowed" default:"1m" doc:"how long answers are cached; 0 turns the cache off"`
	Recheck  time.Duration `key:"recheck" empty:"refused" doc:"how often the users of connected clients are looked up again (default: each minute)"`
	WhenDown string        `key:"when-down" empty:"allowed" default:"refuse" is:"word" doc:"what happens to logins while the server is down: refuse, or stale (use cached answers for another hour); connected clients keep their permissions in any case"`

	TenantAttribute string `key:"tenant-attribute" empty:"refused" doc:"attribute of a user with its tenant, such as a column of user-query; users without exactly one are refused (default: none)"`
}

// Verifies reports whether a source checks who its clients are.
func (n *Named) Verifies() bool { return n.Type != "anonymous" }

// KeepsClients reports whether the clients of the source n may stay connected when next replaces
// it. That is so if next can check them again, or if it would have accepted them in the same way.
func (n *Named) KeepsClients(next *Named) bool {
	return n.Type == next.Type && (n.Blacklist == "") == (next.Blacklist == "") &&
		reflect.DeepEqual(loginOf(n.Settings), loginOf(next.Settings))
}

// loginOf returns the settings of a source whose change it could not apply to a connected client.
func loginOf(settings Settings) any {
	switch s := settings.(type) {
	case *AnonymousSource:
		return s.TrustUserNames
	case *CertificateSource:
		return []any{s.UserFrom, s.TenantFrom}
	case *JWTSource:
		login := *s
		login.Rights = Rights{Order: s.Order}
		login.ClientTLS = ClientTLS{}
		login.SecretFile = ""
		login.PublicKeys = nil
		login.JWKSRefresh = 0
		return login
	case *LDAPSource:
		return []any{
			s.URL, s.BaseDN, s.UserFilter, s.GroupBaseDN, s.GroupFilter, s.RequiredGroup, s.Groups,
			s.Order, s.TenantAttribute,
		}
	case *HTTPSource:
		return []any{s.AuthURL, s.UsersBy, s.Order, s.TenantAttribute}
	case interface{ login() any }:
		return s.login()
	case *SCRAMSource:
		return s.Source
	}
	return nil
}

func (d *Database) login() any { return []any{d.UsersBy, d.TenantAttribute} }

// rules checks the words of rules. Package acl checks their topics when the source is created.
func (v *validator) rules(path string, rules []Rule) {
	for i := range rules {
		r := &rules[i]
		path := path + "[" + strconv.Itoa(i) + "]"
		if (r.Allow == "") == (r.Deny == "") {
			v.bad(path, "a rule has either allow or deny, as in {allow: both, topic: a/#}")
		} else {
			v.word(path, r.Allow+r.Deny, "publish", "subscribe", "both")
		}
		v.requires(path, true, "topic", r.Topic != "" || len(r.Topics) > 0)
		if r.Topic != "" {
			v.ruleFilter(path+".topic", r.Topic, r.Deny != "")
		}
		for _, filter := range r.Topics {
			v.ruleFilter(path+".topics", filter, r.Deny != "")
		}
		for _, qos := range r.QoS {
			v.word(path+".qos", qos, "0", "1", "2")
		}
		if on, ok := textfile.Switch(r.Retain); ok {
			r.Retain = strconv.FormatBool(on)
		}
		v.word(path+".retain", r.Retain, "", "true", "false")
	}
}

func (v *validator) ruleFilter(path, filter string, denies bool) {
	// Package acl also checks a filter that names a shared group, which may end with that name.
	if err := topics.ValidateFilter(filter); err != nil && !errors.Is(err, topics.ErrShareFilter) {
		v.bad(path, "%q: %v", filter, err)
	} else if err := textfile.TypoInFilter(filter, denies); err != nil {
		v.warn(path, "%v", err)
	}
}

func (r *Rights) validate(v *validator) {
	v.rules("rules", r.Rules)
	v.word("order", r.Order, "deny-wins", "as-written", "longest-wins")
}

// validateBeside checks the permissions of a source that may have an acl_file instead of rules.
func (r *Rights) validateBeside(v *validator, aclFile string) {
	r.validate(v)
	switch {
	case aclFile != "" && len(r.Rules) > 0:
		v.bad("acl-file", "%s is set too; set only one of them", v.givenBy("rules"))
	case len(r.Rules) > 0:
	case v.given("rules"):
		v.bad("rules", "the list is empty, so everything would be allowed; add a rule, or remove it")
	default:
		v.needs("rules", false, "a list of rules", "order", "filter-on-delivery")
	}
}

func (n *Names) validate(v *validator) {
	ways := []string{"user-name", "client-id", "anyone"}
	n.UsersBy, n.RulesBy = spelled(n.UsersBy, ways...), spelled(n.RulesBy, ways...)
	v.word("users-by", n.UsersBy, ways...)
	v.word("rules-by", n.RulesBy, ways...)
	if n.UsersBy == "anyone" {
		v.warn("users-by", "it is anyone, so everyone may connect")
	}
	if n.RulesBy == "anyone" && v.hasValue("rules[0].allow", "rules[0].deny") {
		v.bad("rules-by", "anyone allows everything, so rules has no effect; remove one of them")
	}
}

func (l *Lookups) validate(v *validator) { v.word("when-down", l.WhenDown, "refuse", "stale") }

func (s *AnonymousSource) validate(v *validator) { s.validateBeside(v, s.ACLFile) }

func (s *BuiltinSource) validate(v *validator) {
	first := slices.IndexFunc(v.l.Sources, func(n Named) bool { return n.Type == "builtin" })
	if n := v.l.Sources[first]; n.Settings != s {
		v.bad("", "a broker has one set of built-in users, which is the source %s; let all "+
			"listeners ask that", n.Name)
	}
}

func (s *FileSource) validate(v *validator) { v.required("path", s.Path != "") }

func (s *LedgerSource) validate(v *validator) { v.required("path", s.Path != "") }

func (s *MosquittoSource) validate(v *validator) {
	if s.PasswordFile == "" {
		v.bad("", "it needs password-file; an acl-file alone belongs to the type anonymous or certificate")
	}
	v.requires("strict-acl-file", s.StrictACLFile, "acl-file", s.ACLFile != "")
}

func (s *CertificateSource) validate(v *validator) {
	fields := []string{"common-name", "subject", "dns", "email", "uri", "serial"}
	s.UserFrom = spelled(s.UserFrom, fields...)
	v.word("user-from", s.UserFrom, fields...)
	v.word("tenant-from", s.TenantFrom, "", "o", "ou")
	s.validateBeside(v, s.ACLFile)
}

func (s *JWTSource) validate(v *validator) {
	const shortestSecret = 32
	v.secret("secret", &s.Secret, "secret-file", s.SecretFile)
	if s.Secret != "" && len(s.Secret) < shortestSecret {
		v.bad(v.firstSet("secret-file", "secret"), "the secret has %d bytes; it must have at least %d",
			len(s.Secret), shortestSecret)
	}
	for _, path := range s.PublicKeys {
		data, err := textfile.ReadPEM(path)
		if err != nil {
			v.bad("public-key", "%v", err)
		}
		s.PEMs = append(s.PEMs, data)
	}
	v.required("secret, public-key or jwks-url",
		v.hasValue("secret", "secret-file", "jwks-url") || len(s.PEMs) > 0)
	v.httpURL("jwks-url", s.JWKSURL, s.tlsKey(v))
	v.needs("jwks-url", s.JWKSURL != "", "a URL", "tls-ca", "tls-cert", "jwks-refresh")
	if s.JWKSRefresh < time.Second {
		v.bad("jwks-refresh", "it must be at least 1s")
	}
	s.TokenIn = spelled(s.TokenIn, "user-name")
	v.word("token-in", s.TokenIn, "password", "user-name")
	s.Rights.validate(v)
	s.ClientTLS.validate(v)
}

func (s *LDAPSource) validate(v *validator) {
	scheme := v.url("url", s.URL, "ldap", "ldaps", "ldapi")
	if s.StartTLS && scheme != "ldap" {
		v.bad("start-tls", "it is for a url with ldap://; remove it")
	}
	if key := s.tlsKey(v); key != "" && !s.StartTLS && scheme != "ldaps" {
		v.bad(key, "passwords would be sent in plain text; write ldaps:// in url, or set start-tls")
	}
	v.secret("bind-password", &s.BindPassword, "bind-password-file", s.BindPasswordFile)
	v.pair("bind-dn", s.BindDN, "bind-password", s.BindPassword)
	v.required("base-dn", s.BaseDN != "")
	if !strings.Contains(s.UserFilter, "${name}") {
		v.bad("user-filter", "it must contain ${name}, as in (uid=${name})")
	}
	v.requires("groups", len(s.Groups) > 0, "group-base-dn", s.GroupBaseDN != "")
	v.requires("required-group", s.RequiredGroup != "", "group-base-dn", s.GroupBaseDN != "")
	for i, g := range s.Groups {
		path := "groups[" + strconv.Itoa(i) + "]"
		v.requires(path, true, "name", g.Name != "")
		v.rules(path+".rules", g.Rules)
	}
	if len(s.Rules)+len(s.Groups) == 0 {
		v.bad("", "its users could do nothing; add groups, or rules such as {allow: both, topic: \"#\"}")
	}
	s.Rights.validate(v)
	s.Lookups.validate(v)
	s.ClientTLS.validate(v)
}

func (s *HTTPSource) validate(v *validator) {
	s.Names.validate(v)
	v.required("auth-url", s.AuthURL != "" || s.UsersBy == "anyone")
	v.httpURL("auth-url", s.AuthURL, s.tlsKey(v))
	v.httpURL("acl-url", s.ACLURL, s.tlsKey(v))
	v.httpURL("review-url", s.ReviewURL, s.tlsKey(v))
	v.httpURL("exists-url", s.ExistsURL, s.tlsKey(v))
	v.requires("per-topic", s.PerTopic, "acl-url", s.ACLURL != "")
	v.word("method", s.Method, "get", "post")
	s.RequestHeaders.validate(v)
	s.Rights.validate(v)
	s.Lookups.validate(v)
	s.ClientTLS.validate(v)
}

// hashWords are the values of password-hash, in the order of comqtt's numbers.
var hashWords = []string{
	"plain", "bcrypt", "md5", "sha1", "sha256", "sha512", "hmac-sha1", "hmac-sha256", "hmac-sha512",
}

// Address returns URL with Password in it.
func (d *Database) Address() *url.URL {
	var u *url.URL
	for _, text := range eachHost(d.URL) {
		switch one, err := url.Parse(text); {
		case err != nil:
			return new(url.URL) // it was checked
		case u == nil:
			u = one
		default:
			u.Host += "," + one.Host
		}
	}
	if d.Password != "" {
		u.User = url.UserPassword(u.User.Username(), d.Password)
	}
	return u
}

// validateFor checks the keys, and returns the scheme of the URL, or "" if that is wrong.
func (d *Database) validateFor(v *validator, schemes ...string) string {
	v.secret("password", &d.Password, "password-file", d.PasswordFile)
	v.secret("hash-key", &d.HashKey, "hash-key-file", d.HashKeyFile)
	d.PasswordHash = spelled(d.PasswordHash, hashWords...)
	v.word("password-hash", d.PasswordHash, slices.Concat(hashWords, []string{""})...)
	keyed := strings.HasPrefix(d.PasswordHash, "hmac")
	v.requires("password-hash", keyed, "hash-key", d.HashKey != "")
	v.needs("password-hash", keyed, "one of the HMACs", "hash-key", "hash-key-file")
	d.Names.validate(v)
	d.Rights.validate(v)
	d.Lookups.validate(v)
	d.ClientTLS.validate(v)
	return v.url("url", d.URL, schemes...)
}

func (s *RedisSource) validate(v *validator) {
	scheme := s.validateFor(v, "redis", "rediss", "unix")
	if _, err := redisconn.ParseURL(s.URL); scheme != "" && err != nil {
		v.bad("url", "%v", err)
	}
	if key := s.tlsKey(v); key != "" && scheme != "rediss" {
		v.bad(key, "the connection would have no TLS; write rediss:// in url, or remove it")
	}
}

func (s *MySQLSource) validate(v *validator) { s.validateSQL(v, "mysql") }

func (s *PostgresSource) validate(v *validator) {
	s.validateSQL(v, "postgres", "postgresql")
	if mode := s.Address().Query().Get("sslmode"); !slices.Contains(sslModes, mode) {
		v.bad("url", "its sslmode is not one of %s", strings.Join(sslModes[1:], ", "))
	}
}

var sslModes = []string{"", "disable", "allow", "prefer", "require", "verify-ca", "verify-full"}

func (s *SQL) validateSQL(v *validator, schemes ...string) {
	s.validateFor(v, schemes...)
	v.oneOf("connections", s.Connections, 0, 10_000)
	if s.UserQuery != "" && !strings.Contains(s.UserQuery, "${name}") {
		v.bad("user-query", "it must contain ${name}, without quotes")
	}
}

func (s *SCRAMSource) validate(v *validator) {
	const shortestSecret = 16
	v.secret("secret", &s.Secret, "secret-file", s.SecretFile)
	if s.Secret != "" && len(s.Secret) < shortestSecret {
		v.bad(v.firstSet("secret-file", "secret"), "the secret has %d bytes; it must have at least %d",
			len(s.Secret), shortestSecret)
	}
	users := find(v.l.Sources, s.Source)
	if users == nil || !slices.Contains([]string{"file", "redis", "mysql", "postgres"}, users.Type) {
		v.bad("source", "it must be the name of a source of the type file, redis, mysql or postgres")
	}
}
