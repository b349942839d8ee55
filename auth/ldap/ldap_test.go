//go:build integration

package ldap_test

import (
	"crypto/tls"
	"syscall"
	"testing"
	"time"

	client "github.com/go-ldap/ldap/v3"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/ldap"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

const entries = `dn: dc=example,dc=com
objectClass: domain
dc: example

dn: ou=people,dc=example,dc=com
objectClass: organizationalUnit
ou: people

dn: ou=groups,dc=example,dc=com
objectClass: organizationalUnit
ou: groups

dn: uid=ann,ou=people,dc=example,dc=com
objectClass: inetOrgPerson
uid: ann
cn: Ann (the first)
sn: A
mail: ann@example.com
departmentNumber: t1
userPassword: lovelace

dn: uid=bob,ou=people,dc=example,dc=com
objectClass: inetOrgPerson
uid: bob
cn: Bob
sn: B
userPassword: builder

dn: uid=cat,ou=people,dc=example,dc=com
objectClass: inetOrgPerson
uid: cat
cn: Cat
sn: C
userPassword: meow

dn: uid=twin,ou=people,dc=example,dc=com
objectClass: inetOrgPerson
uid: twin
cn: Twin
sn: T
userPassword: x

dn: cn=other,ou=people,dc=example,dc=com
objectClass: inetOrgPerson
uid: twin
cn: other
sn: T
userPassword: x

dn: uid=star*)(uid=\\,ou=people,dc=example,dc=com
objectClass: inetOrgPerson
uid: star*)(uid=\
cn: Star
sn: S
userPassword: x

dn: cn=writers,ou=groups,dc=example,dc=com
objectClass: groupOfNames
cn: writers
member: uid=ann,ou=people,dc=example,dc=com

dn: cn=readers,ou=groups,dc=example,dc=com
objectClass: groupOfUniqueNames
cn: readers
uniqueMember: uid=ann,ou=people,dc=example,dc=com

dn: cn=clients,ou=groups,dc=example,dc=com
objectClass: groupOfNames
cn: clients
member: uid=ann,ou=people,dc=example,dc=com
member: uid=cat,ou=people,dc=example,dc=com
member: uid=star*)(uid=\\,ou=people,dc=example,dc=com

dn: cn=admins,ou=groups,dc=example,dc=com
objectClass: groupOfNames
cn: admins
member: uid=star*)(uid=\\,ou=people,dc=example,dc=com
`

func config(server *testservers.Server) ldap.Config {
	return ldap.Config{
		URL: "ldap://" + server.Addr(), BindDN: testservers.LDAPAdmin,
		BindPassword: testservers.LDAPAdminPassword,
		BaseDN:       "ou=people,dc=example,dc=com", GroupBaseDN: "ou=groups,dc=example,dc=com",
		Required: "clients",
		Groups: map[string][]acl.Rule{
			"writers": {
				{Effect: acl.Allow, Filter: "a/%u/#"},
				{Effect: acl.Allow, Actions: acl.Publish, Filter: "up/+"},
			},
			"readers": {
				{Effect: acl.Allow, Actions: acl.Subscribe, Filter: "news/+"},
				{Effect: acl.Deny, Filter: "a/%u/secret"},
			},
			"admins": {},
		},
	}
}

func open(t testing.TB, cfg ldap.Config) *source.Authenticator {
	t.Helper()
	a, err := ldap.New(cfg)
	require.NoError(t, err)
	return a
}

func suite(cfg ldap.Config) authtest.Suite {
	return authtest.Suite{
		CanonicalNames: true,
		Open: func(t *testing.T, c source.Config) *source.Authenticator {
			cfg := cfg
			cfg.Source = c
			return open(t, cfg)
		},
	}
}

func TestContract(t *testing.T) {
	server := testservers.Slapd(t, entries)
	s := suite(config(server))
	s.Down = func(*testing.T) { server.Kill() }
	s.Up = func(*testing.T) { server.Start() }
	s.Revoke = func(t *testing.T) func() {
		const clients, ann = "cn=clients,ou=groups,dc=example,dc=com", "uid=ann,ou=people,dc=example,dc=com"
		change := func(fn func(*client.ModifyRequest)) {
			c, err := client.DialURL("ldap://" + server.Addr())
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()
			require.NoError(t, c.Bind(testservers.LDAPAdmin, testservers.LDAPAdminPassword))
			r := client.NewModifyRequest(clients, nil)
			fn(r)
			require.NoError(t, c.Modify(r))
		}
		change(func(r *client.ModifyRequest) { r.Delete("member", []string{ann}) })
		return func() { change(func(r *client.ModifyRequest) { r.Add("member", []string{ann}) }) }
	}
	authtest.Run(t, s)
	t.Run("standstill", func(t *testing.T) {
		longtest.Only(t, "three timeouts")
		s.Down = func(*testing.T) {
			server.Signal(syscall.SIGSTOP)
		}
		s.Up = func(*testing.T) { server.Signal(syscall.SIGCONT) }
		authtest.Run(t, s)
	})
	t.Run("anonymous searches", func(t *testing.T) {
		cfg := config(server)
		cfg.BindDN, cfg.BindPassword = "", ""
		authtest.Run(t, suite(cfg))
	})
	t.Run("entries", func(t *testing.T) { names(t, server) })
	t.Run("login by mail", func(t *testing.T) { byMail(t, server) })
	t.Run("what is wrong", func(t *testing.T) { wrong(t, server) })
}

func user(name, password string) *shoal.Credentials {
	return &shoal.Credentials{ClientID: "c-" + name, UserName: name, Password: []byte(password)}
}

func publish(p *shoal.Principal, topic string) *shoal.AccessRequest {
	return &shoal.AccessRequest{
		ClientID: "c-" + p.Name, Principal: p, Action: shoal.ActionPublish,
		Topic: topic,
	}
}

func names(t *testing.T, server *testservers.Server) {
	cfg := config(server)
	cfg.Superusers = "admins"
	cfg.Attributes = map[string]string{"tenant": "departmentNumber"}
	cfg.Source.Everybody = []acl.Rule{{Effect: acl.Allow, Filter: "t/%{tenant}"}}
	a := open(t, cfg)
	defer func() { require.NoError(t, a.Close()) }()
	p := authtest.Login(t, a, user("ANN", authtest.Password))
	require.Equal(t, "ann", p.Name)
	require.NoError(t, a.Authorize(t.Context(), publish(p, "a/ann/x")))
	require.NoError(t, a.Authorize(t.Context(), publish(p, "t/t1")))
	star := `star*)(uid=\`
	p = authtest.Login(t, a, user(star, "x"))
	require.Equal(t, star, p.Name)
	require.NoError(t, a.Authorize(t.Context(), publish(p, "any")), "a superuser")
	_, err := a.Authenticate(t.Context(), user("twin", "x"))
	authtest.RequireCode(t, packets.BadUserNameOrPassword, err, "there are two")
	require.ErrorContains(t, err, "several entries")
	_, err = a.Authenticate(t.Context(), user("bob", "builder"))
	authtest.RequireCode(t, packets.NotAuthorized, err, "not in the required group")
	require.NoError(t, a.Check(t.Context()))
}

// byMail logs in with another attribute than that with the name of the principal.
func byMail(t *testing.T, server *testservers.Server) {
	cfg := config(server)
	cfg.UserFilter = "(mail=${name})"
	a := open(t, cfg)
	defer func() { require.NoError(t, a.Close()) }()
	p := authtest.Login(t, a, user("ann@example.com", authtest.Password))
	require.Equal(t, "ann", p.Name)
	require.NoError(t, a.Authorize(t.Context(), publish(p, "a/ann/x")))
	a.InvalidateAll()
	lost := publish(p, "a/ann/will") // of a client whose node was lost
	lost.Principal = &shoal.Principal{Name: p.Name}
	require.NoError(t, a.Authorize(t.Context(), lost))
}

// TestBindsThatAreNotAccepted checks that the errors name the reason if the directory accepts no
// passwords at all. They must not look like wrong passwords.
func TestBindsThatAreNotAccepted(t *testing.T) {
	cfg := config(testservers.Slapd(t, entries, "security simple_bind=1"))
	cfg.BindDN, cfg.BindPassword = "", ""
	a := open(t, cfg)
	defer func() { require.NoError(t, a.Close()) }()
	_, err := a.Authenticate(t.Context(), user(authtest.User, authtest.Password))
	authtest.RequireCode(t, packets.ServerUnavailable, err)
	require.ErrorContains(t, err, "Confidentiality Required")
}

func wrong(t *testing.T, server *testservers.Server) {
	for want, change := range map[string]func(*ldap.Config){
		"bind as Config.BindDN": func(c *ldap.Config) { c.BindPassword = "wrong" },
		"search below Config.BaseDN": func(c *ldap.Config) {
			c.BaseDN = "ou=nowhere,dc=example,dc=com"
		},
		// This server does not support the option.
		"StartTLS":   func(c *ldap.Config) { c.StartTLS = true },
		"connect to": func(c *ldap.Config) { c.URL = "ldap://127.0.0.1:1" },
	} {
		cfg := config(server)
		change(&cfg)
		a := open(t, cfg)
		_, err := a.Authenticate(t.Context(), user(authtest.User, authtest.Password))
		authtest.RequireCode(t, packets.ServerUnavailable, err, want)
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, a.Check(t.Context()), want)
		require.NotContains(t, err.Error(), authtest.Password)
		require.NoError(t, a.Close())
	}
}

func TestTLS(t *testing.T) {
	authority := authtest.NewAuthority(t)
	own := authority.Issue(t, nil)
	ca, cert, key := authority.Files(t, &own)
	server := testservers.Slapd(t, entries, "TLSCACertificateFile "+ca, "TLSCertificateFile "+cert,
		"TLSCertificateKeyFile "+key, "security ssf=1")
	cfg := config(server)
	cfg.StartTLS = true
	cfg.TLS = &tls.Config{RootCAs: authority.Pool, MinVersion: tls.VersionTLS12}
	authtest.Run(t, suite(cfg))
	cfg.TLS = &tls.Config{RootCAs: authtest.NewAuthority(t).Pool, MinVersion: tls.VersionTLS12}
	a := open(t, cfg)
	defer func() { require.NoError(t, a.Close()) }()
	_, err := a.Authenticate(t.Context(), user(authtest.User, authtest.Password))
	authtest.RequireCode(t, packets.ServerUnavailable, err)
	require.ErrorContains(t, err, "StartTLS")
}

func BenchmarkLogin(b *testing.B)   { bench(b, authtest.BenchmarkLogins) }
func BenchmarkPublish(b *testing.B) { bench(b, authtest.BenchmarkPublishes) }

func bench(b *testing.B, run func(*testing.B, func(ttl time.Duration) *source.Authenticator)) {
	server := testservers.Slapd(b, entries)
	run(b, func(ttl time.Duration) *source.Authenticator {
		cfg := config(server)
		cfg.Source.TTL, cfg.Source.NegativeTTL = ttl, ttl
		return open(b, cfg)
	})
}
