//go:build integration

package processtest

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

const sourcesOfTenants = `
storage: memory
listeners:
  - {address: "tcp://PORT0", sources: [anonymous], tenant: %s}
  - {address: "tcp://PORT1", sources: [people, tokens, challenge]}
  - {address: "tcp://PORT2", sources: [people], tenant: beta}
  - {address: "tls://PORT3", sources: [devices], tls: {TLS}}
sources:
  people: {type: file, path: users.yml}
  challenge: {type: scram, source: people}
  tokens: {type: jwt, secret-file: token.key, tenant-claim: org, rules: [{allow: both, topic: "#"}]}
  devices: {type: certificate, tenant-from: OU}
tenants: {defaults: {connections: %d, queued-bytes: 1MiB}}
`

func TestSourcesOfTenants(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	hash := hashOf(t, "-hash-scram")
	users := func(tenant string) {
		s.file("users.yml", "rules: [{allow: both, topic: '#'}]\nusers: {ann: {password: '"+hash+
			"', tenant: "+tenant+"}, bob: {password: '"+hash+"'}}")
	}
	users("acme")
	s.start(fmt.Sprintf(sourcesOfTenants, "acme", 100))
	withClaim := func(org any) login {
		claims := jwt.MapClaims{"sub": "tom", "org": org, "exp": time.Now().Add(time.Hour).Unix()}
		text, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(tokenKey))
		require.NoError(t, err)
		return login{id: "token", user: "tom", password: text}
	}
	withUnits := func(units ...string) *mqtttest.Client {
		conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", s.ports[3]))
		require.NoError(t, err)
		shown := s.authority.Issue(t, func(c *x509.Certificate) {
			c.Subject.CommonName, c.Subject.OrganizationalUnit = "device", units
		})
		c := newClient(t, tls.Client(conn, &tls.Config{
			RootCAs: s.authority.Pool, ServerName: "localhost", Certificates: []tls.Certificate{shown},
		}), packets.V5)
		c.TryConnect(login{id: "device"}.packet())
		return c
	}

	acme, _ := s.connect(0, login{id: "c"})
	acme.Subscribe(1, "#")
	beta, _ := s.connect(2, login{id: "c", user: "bob", password: "secret"})
	beta.Subscribe(1, "#")
	none, _ := s.connect(1, login{id: "c", user: "bob", password: "secret"})
	none.Publish(1, "from", "no tenant")
	ann := login{id: "ann", user: "ann", password: "secret"}
	byFile, _ := s.connect(1, ann)
	byToken, _ := s.connect(1, withClaim("acme"))
	bySCRAM := s.dial(1, ann)
	require.Equal(t, packets.Success, loginBySCRAM(t, bySCRAM, login{id: "scram", user: "ann", password: "secret"}).ReasonCode)
	for name, c := range map[string]*mqtttest.Client{"file": byFile, "token": byToken, "SCRAM": bySCRAM, "certificate": withUnits("acme")} {
		c.Publish(1, "from", name)
		acme.ExpectPublish("from", name)
	}
	withUnits("beta").Publish(1, "from", "beta")
	beta.ExpectPublish("from", "beta")

	s.refuses(packets.NotAuthorized, 2, ann)
	for _, org := range []any{nil, "", 7, true, []string{"acme"}, "acme/x", "+", "$SYS"} {
		s.refuses(packets.NotAuthorized, 1, withClaim(org))
	}
	for _, units := range [][]string{nil, {"acme", "beta"}, {"#"}} {
		require.True(t, withUnits(units...).Ack.ReasonCode.IsError(), units)
	}

	users("beta")
	byFile.ExpectDisconnect(packets.NotAuthorized)
	bySCRAM.ExpectDisconnect(packets.NotAuthorized)
	require.Regexp(t, `applied=.*tenants.defaults.connections.*needs_restart=\[\]`,
		s.reload(fmt.Sprintf(sourcesOfTenants, "gamma", 1)))
	acme.ExpectDisconnect(packets.NotAuthorized)
	s.connect(0, login{id: "first"})
	s.refuses(packets.QuotaExceeded, 0, login{id: "second"})
	s.Interrupt(t)

	status, _, stderr := shoal.Output(t, "", "-check", "-conf", write(t, "wrong.yml", `
listeners: [{address: "tcp://127.0.0.1:1", sources: [anonymous]}]
sources: {devices: {type: certificate, tenant-from: street}}
tenants: {defaults: {sessions: -1}}`))
	require.NotZero(t, status)
	require.Regexp(t, `tenant-from .*wrong.yml:3`, stderr)
	require.Regexp(t, `wrong.yml:4.*negative`, stderr)
	_, _, stderr = shoal.Output(t, "", "-check", "-conf", write(t, "wrong.yml", `
listeners: [{address: "tcp://127.0.0.1:1", tenant: a/b}]`))
	require.Regexp(t, `wrong.yml:2.*not a valid tenant name`, stderr)
}

func TestTenantsInADirectory(t *testing.T) {
	longtest.Only(t, "it starts slapd")
	t.Parallel()
	entries := "dn: dc=example,dc=com\nobjectClass: domain\ndc: example\n"
	for name, companies := range map[string]string{"ann": "o: acme\n", "bob": "o: acme\no: beta\n", "cy": ""} {
		entries += fmt.Sprintf("\ndn: uid=%s,dc=example,dc=com\nobjectClass: inetOrgPerson\nuid: %[1]s\ncn: x\nsn: x\nuserPassword: secret\n%s", name, companies)
	}
	s := newSite(t)
	s.start(fmt.Sprintf(`
storage: memory
listeners: [{address: "tcp://PORT0", sources: [users]}, {address: "tcp://PORT1", sources: [users], tenant: beta}]
sources: {users: {type: ldap, url: 'ldap://%s', bind-dn: %q, bind-password: %q, base-dn: %q, tenant-attribute: o,
  rules: [{allow: both, topic: "#"}]}}`,
		testservers.Slapd(t, entries).Addr(), testservers.LDAPAdmin, testservers.LDAPAdminPassword, testservers.LDAPSuffix))
	s.connect(0, login{id: "c", user: "ann", password: "secret"})
	s.refuses(packets.NotAuthorized, 1, login{id: "c", user: "ann", password: "secret"})
	s.refuses(packets.NotAuthorized, 0, login{id: "c", user: "bob", password: "secret"})
	s.refuses(packets.NotAuthorized, 0, login{id: "c", user: "cy", password: "secret"})
	s.Interrupt(t)
}
