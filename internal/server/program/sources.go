package program

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"strings"
	"sync"

	sqldriver "github.com/go-sql-driver/mysql"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/auth/cert"
	"github.com/shoalmq/shoal/auth/file"
	authhttp "github.com/shoalmq/shoal/auth/http"
	"github.com/shoalmq/shoal/auth/jwt"
	"github.com/shoalmq/shoal/auth/ldap"
	"github.com/shoalmq/shoal/auth/mysql"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/postgres"
	"github.com/shoalmq/shoal/auth/redis"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/auth/sqlsource"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/packets"
)

// userSource is a source of users that has been created from its settings.
type userSource struct {
	config.Named
	// origin is the same for a source and those that replace it without disconnecting its clients.
	origin *config.Named

	login   shoal.Authenticator
	rights  shoal.Authorizer      // nil if everything is allowed
	users   *source.Authenticator // the part of login that has a cache and statistics; may be nil
	editor  *redis.Editor         // nil unless the users are in Redis
	builtin *builtin.Users        // nil unless the type is builtin
	keysOf  *userSource           // for the type scram: the source that has the users

	what    string                  // the description for the log
	reload  map[string]func() error // functions that read a file again, by its path
	closers []io.Closer

	stopWatching context.CancelFunc // nil until start
	watching     sync.WaitGroup
}

// newUserSource creates a source and reads its files. It does not connect to any server. All
// sources share limiter, so that slow hashes together leave processor time for messages.
func newUserSource(n config.Named, limiter *password.Limiter, log *slog.Logger,
) (*userSource, error) {
	s := &userSource{Named: n, origin: &n, reload: make(map[string]func() error)}
	base := source.Config{Limiter: limiter, Logger: log}
	if n.Name != config.Default {
		base.Name = n.Name
	}
	err := s.create(base)
	if err == nil && n.Blacklist != "" {
		err = s.ledger(file.LedgerConfig{Path: n.Blacklist, Next: s.login, Logger: log})
		s.what += ", after " + n.Blacklist
	}
	if err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

func (s *userSource) create(base source.Config) error {
	files := file.Config{Limiter: base.Limiter, Logger: base.Logger}
	switch f := s.Settings.(type) {
	case *config.AnonymousSource:
		return s.anonymous(f, base)
	case *config.BuiltinSource:
		return s.builtinUsers(f, base)
	case *config.FileSource:
		s.what = "users of " + f.Path
		files.Path = f.Path
		files.FilterOnDelivery = f.FilterOnDelivery
		return s.files(f.Path, files)
	case *config.MosquittoSource:
		s.what = "users of " + f.PasswordFile
		files.MosquittoPasswords = f.PasswordFile
		files.MosquittoACL, files.StrictACL = f.ACLFile, f.StrictACLFile
		files.Anonymous = f.AllowAnonymous
		return s.files(f.PasswordFile, files)
	case *config.LedgerSource:
		s.what = "no users"
		s.login = nobody{}
		if f.Path == "" {
			return nil
		}
		s.what = "users of " + f.Path
		return s.ledger(file.LedgerConfig{Path: f.Path, Logger: base.Logger})
	case *config.CertificateSource:
		return s.certificates(f, base)
	case *config.JWTSource:
		s.what = "JSON Web Tokens"
		return s.use(tokenSource(f, base))
	case *config.LDAPSource:
		s.what = "users of the directory at " + redact.URL(f.URL)
		return s.use(ldapSource(f, base))
	case *config.HTTPSource:
		s.what = "the service at " + redact.URL(f.AuthURL)
		return s.use(httpSource(f, base))
	case *config.RedisSource:
		s.what = "users of Redis at " + f.Address().Host
		return s.redis(f, base)
	case *config.MySQLSource:
		s.what = databaseWords(f.Address())
		return s.use(mysqlSource(&f.SQL, base))
	case *config.PostgresSource:
		s.what = databaseWords(f.Address())
		return s.use(postgresSource(&f.SQL, base))
	}
	return fmt.Errorf("the program does not know the type %s", s.Type)
}

// use makes a the authenticator of the source, unless there is an error.
func (s *userSource) use(a *source.Authenticator, err error) error {
	if err == nil {
		s.login = a
		s.rights = a
		s.users = a
		s.closers = append(s.closers, a)
	}
	return err
}

// start follows the changes that other nodes make.
func (s *userSource) start(ctx context.Context) {
	ctx, s.stopWatching = context.WithCancel(context.WithoutCancel(ctx))
	if s.editor != nil { // users may be changed through the HTTP API of any node
		s.watching.Go(func() { s.editor.Watch(ctx, s.users) })
	}
}

func (s *userSource) close() (err error) {
	if s.stopWatching != nil {
		s.stopWatching()
		s.watching.Wait()
	}
	for _, c := range s.closers {
		err = errors.Join(err, c.Close())
	}
	return err
}

// files uses the files of package auth/file. path is the one that the log names.
func (s *userSource) files(path string, cfg file.Config) error {
	f, err := file.New(cfg)
	if err != nil {
		return err
	}
	s.reload[path] = f.Reload
	return s.use(f.Authenticator, nil)
}

func (s *userSource) ledger(cfg file.LedgerConfig) error {
	l, err := file.NewLedger(cfg)
	if err != nil {
		return err
	}
	s.login = l
	s.rights = l
	s.reload[cfg.Path] = l.Reload
	s.closers = append([]io.Closer{l}, s.closers...)
	return nil
}

func (s *userSource) anonymous(f *config.AnonymousSource, base source.Config) error {
	s.what = everyone
	switch {
	case f.ACLFile != "":
		if f.TrustUserNames {
			s.what += ", so they may give any user name of " + f.ACLFile
		}
		return s.files(f.ACLFile, aclFile(f.ACLFile, base))
	case len(f.Rules) > 0:
		base = withRights(base, &f.Rights)
		base.Login = source.Anyone
		base.Local = true
		return s.use(source.New(everybody{}, base))
	}
	s.login = everybody{}
	return nil
}

// aclFile returns the configuration for an acl_file whose users are known from elsewhere.
func aclFile(path string, base source.Config) file.Config {
	return file.Config{MosquittoACL: path, Anonymous: true, Logger: base.Logger}
}

// subjectAttributes has the attributes of package cert by the values of tenant-from.
var subjectAttributes = map[string]string{
	"o": "organisation", "ou": "organisational_unit",
}

func (s *userSource) certificates(f *config.CertificateSource, base source.Config) error {
	s.what = "the " + f.UserFrom + " of the client's certificate"
	base = withRights(base, &f.Rights)
	if len(f.Rules) == 0 {
		base.ACL = source.Anyone
	}
	if f.ACLFile != "" {
		if err := s.files(f.ACLFile, aclFile(f.ACLFile, base)); err != nil {
			return err
		}
	}
	rules := s.rights
	base.TenantAttribute = subjectAttributes[f.TenantFrom]
	c, err := cert.New(cert.Config{
		Name: cert.Field(f.UserFrom), AnyUserName: true, CRLs: f.CRLs, Logger: base.Logger,
		Source: base,
	})
	if err != nil {
		return err
	}
	if len(f.CRLs) > 0 {
		s.reload[f.CRLs[0]] = c.Reload
	}
	err = s.use(c.Authenticator, nil)
	if rules != nil {
		s.rights = rules
	}
	return err
}

func withRights(c source.Config, r *config.Rights) source.Config {
	c.Order, _ = acl.ParseOrder(r.Order) // it was checked
	c.Everybody = aclRules(r.Rules)
	c.FilterOnDelivery = r.FilterOnDelivery
	return c
}

// aclRules converts rules whose words have been checked. The source checks their topics.
func aclRules(rules []config.Rule) (all []acl.Rule) {
	actions := map[string]acl.Actions{
		"publish": acl.Publish, "subscribe": acl.Subscribe, "both": acl.Both,
	}
	for _, r := range rules {
		rule := acl.Rule{Effect: acl.Deny, Actions: actions[r.Allow+r.Deny]}
		if r.Allow != "" {
			rule.Effect = acl.Allow
		}
		for _, digit := range r.QoS {
			rule.QoS = append(rule.QoS, packets.QoS(digit[0]-'0'))
		}
		switch r.Retain {
		case "true":
			rule.Retain = acl.RetainSet
		case "false":
			rule.Retain = acl.RetainNotSet
		}
		topics := r.Topics
		if r.Topic != "" {
			topics = append([]string{r.Topic}, topics...)
		}
		for _, rule.Filter = range topics {
			all = append(all, rule)
		}
	}
	return all
}

func withLookups(c source.Config, l *config.Lookups, n config.Names) source.Config {
	c.Timeout = l.Timeout
	c.TTL = l.Cache
	c.Recheck = l.Recheck
	c.TenantAttribute = l.TenantAttribute
	c.WhenDown = source.Down(l.WhenDown)
	if l.Cache == 0 {
		c.TTL = -1
	}
	c.Login, c.ACL = source.By(n.UsersBy), source.By(n.RulesBy)
	return c
}

func withDatabase(c source.Config, d *config.Database) source.Config {
	c.Passwords = password.Format{Algorithm: password.Algorithm(d.PasswordHash), Key: d.HashKey}
	return withLookups(withRights(c, &d.Rights), &d.Lookups, d.Names)
}

func tokenSource(f *config.JWTSource, base source.Config) (_ *source.Authenticator, err error) {
	base.TenantAttribute = f.TenantClaim
	base.MountAttribute = f.MountPointClaim
	cfg := jwt.Config{
		JWKS: f.JWKSURL, Refresh: f.JWKSRefresh,
		From: jwt.From(f.TokenIn), Issuer: f.Issuer, Audience: f.Audience,
		Leeway: f.Leeway, NameClaim: f.UserClaim, AnyUserName: f.AnyUserName,
		ClientIDClaim: f.ClientIDClaim, RulesClaim: f.RulesClaim,
		Source: withRights(base, &f.Rights),
	}
	if f.Secret != "" {
		cfg.Keys = append(cfg.Keys, jwt.Key{Secret: []byte(f.Secret)})
	}
	for i, data := range f.PEMs {
		key, err := jwt.ParsePublicKey(data)
		if err != nil {
			return nil, fmt.Errorf("public-key: %s: %w", f.PublicKeys[i], err)
		}
		cfg.Keys = append(cfg.Keys, jwt.Key{Public: key})
	}
	cfg.TLS, err = clientTLS(f.ClientTLS, false)
	if err != nil {
		return nil, err
	}
	return jwt.New(cfg)
}

func ldapSource(f *config.LDAPSource, base source.Config) (_ *source.Authenticator, err error) {
	cfg := ldap.Config{
		URL: f.URL, StartTLS: f.StartTLS, BindDN: f.BindDN, BindPassword: f.BindPassword,
		BaseDN: f.BaseDN, UserFilter: f.UserFilter, GroupBaseDN: f.GroupBaseDN,
		GroupFilter: f.GroupFilter, Required: f.RequiredGroup, Groups: make(map[string][]acl.Rule),
		Source: withLookups(withRights(base, &f.Rights), &f.Lookups, config.Names{}),
	}
	if f.TenantAttribute != "" {
		cfg.Attributes = map[string]string{f.TenantAttribute: f.TenantAttribute}
	}
	for _, g := range f.Groups {
		cfg.Groups[g.Name] = append(cfg.Groups[g.Name], aclRules(g.Rules)...)
	}
	cfg.TLS, err = clientTLS(f.ClientTLS, false)
	if err != nil {
		return nil, err
	}
	return ldap.New(cfg)
}

func httpSource(f *config.HTTPSource, base source.Config) (_ *source.Authenticator, err error) {
	cfg := authhttp.Config{
		AuthURL: f.AuthURL, ACLURL: f.ACLURL, ReviewURL: f.ReviewURL, ExistsURL: f.ExistsURL,
		Method: f.Method, Form: f.Form, PerTopic: f.PerTopic, Comqtt: f.Comqtt,
		Headers: headerMap(&f.RequestHeaders),
		Source:  withLookups(withRights(base, &f.Rights), &f.Lookups, f.Names),
	}
	cfg.TLS, err = clientTLS(f.ClientTLS, false)
	if err != nil {
		return nil, err
	}
	return authhttp.New(cfg)
}

func headerMap(h *config.RequestHeaders) map[string]string {
	all := make(map[string]string)
	for name, values := range h.Header() {
		all[name] = strings.Join(values, ", ")
	}
	return all
}

func (s *userSource) redis(f *config.RedisSource, base source.Config) (err error) {
	cfg := redis.Config{
		URL: f.Address().String(), UsersKey: f.UsersKey, RulesKey: f.RulesKey,
		Source: withDatabase(base, &f.Database),
	}
	cfg.TLS, err = clientTLS(f.ClientTLS, false)
	if err != nil {
		return err
	}
	s.editor, err = redis.NewEditor(cfg)
	if err != nil {
		return err
	}
	s.closers = append(s.closers, s.editor)
	return s.use(redis.New(cfg))
}

func databaseWords(u *url.URL) string {
	return fmt.Sprintf("users of the database %s at %s", strings.TrimPrefix(u.Path, "/"), u.Host)
}

func tables(f *config.SQL) sqlsource.Tables {
	users, rules := &f.UserTable, &f.RuleTable
	return sqlsource.Tables{
		Users: users.Table, UserName: users.UserColumn, Password: users.PasswordColumn,
		Allow: users.AllowColumn,
		Rules: rules.Table, RuleName: rules.UserColumn, Topic: rules.TopicColumn,
		Access: rules.AccessColumn,
	}
}

func mysqlSource(f *config.SQL, base source.Config) (_ *source.Authenticator, err error) {
	cfg := mysql.Config{
		MaxOpen: f.Connections, MaxIdle: f.Idle, Tables: tables(f), UserQuery: f.UserQuery,
		RulesQuery: f.RulesQuery, Source: withDatabase(base, &f.Database),
	}
	cfg.DSN, err = mysqlDSN(f.Address())
	if err != nil {
		return nil, err
	}
	cfg.TLS, err = clientTLS(f.ClientTLS, false)
	if err != nil {
		return nil, err
	}
	return mysql.New(cfg)
}

// mysqlDSN converts a URL to the format of the driver. The parameter socket has the path of a Unix
// socket, and all others are those of the driver.
func mysqlDSN(u *url.URL) (string, error) {
	query := u.Query()
	socket := query.Get("socket")
	query.Del("socket")
	// The driver does not decode the commas in a list of character sets.
	dsn, err := sqldriver.ParseDSN("/?" + strings.ReplaceAll(query.Encode(), "%2C", ","))
	if err != nil {
		return "", fmt.Errorf("url: %w", err)
	}
	dsn.User = u.User.Username()
	dsn.DBName = strings.TrimPrefix(u.Path, "/")
	dsn.Net = "tcp"
	dsn.Addr = u.Host
	dsn.Passwd, _ = u.User.Password()
	switch {
	case socket != "":
		dsn.Net = "unix"
		dsn.Addr = socket
	case u.Port() == "":
		dsn.Addr = net.JoinHostPort(u.Hostname(), "3306")
	}
	return dsn.FormatDSN(), nil
}

func postgresSource(f *config.SQL, base source.Config) (_ *source.Authenticator, err error) {
	cfg := postgres.Config{
		DSN: f.Address().String(), MaxOpen: f.Connections, MaxIdle: f.Idle, Tables: tables(f),
		UserQuery: f.UserQuery, RulesQuery: f.RulesQuery, Source: withDatabase(base, &f.Database),
	}
	cfg.TLS, err = clientTLS(f.ClientTLS, false)
	if err != nil {
		return nil, err
	}
	return postgres.New(cfg)
}

// clientTLS returns the TLS configuration of a client. If no file is set, it returns nil, unless
// always is set.
func clientTLS(t config.ClientTLS, always bool) (*tls.Config, error) {
	if t == (config.ClientTLS{}) && !always {
		return nil, nil
	}
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if t.TLSCert != "" {
		pair, err := textfile.ReadKeyPair(t.TLSCert, t.TLSKey)
		if err != nil {
			return nil, fmt.Errorf("%s and %s: %w", t.TLSCert, t.TLSKey, err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	if t.TLSCA != "" {
		var err error
		c.RootCAs, _, err = textfile.ReadAuthorities(t.TLSCA)
		if err != nil {
			return nil, err
		}
	}
	return c, nil
}

// everybody accepts all clients under the name that they send. As a source.Source, which is never
// asked for users, it has no rules of its own.
type everybody struct{}

// nameless is the Principal of all anonymous clients without a name, which saves memory.
var nameless = new(shoal.Principal)

// Authenticate implements shoal.Authenticator.
func (everybody) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if c.UserName == "" {
		return nameless, nil
	}
	return &shoal.Principal{Name: c.UserName}, nil
}

// User implements source.Source.
func (everybody) User(context.Context, *source.Query) (*source.User, error) {
	return &source.User{Verified: true}, nil
}

// Rules implements source.Source.
func (everybody) Rules(context.Context, *source.Subject) (*acl.List, error) { return nil, nil }
