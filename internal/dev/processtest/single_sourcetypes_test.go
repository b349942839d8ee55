//go:build integration

package processtest

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

func hashOf(t *testing.T, flag string) string {
	t.Helper()
	status, hash, _ := shoal.Output(t, "secret\n", flag)
	require.Zero(t, status)
	return strings.TrimSpace(hash)
}

func sqlUsers(t *testing.T) []string {
	t.Helper()
	return []string{
		"CREATE TABLE people (login VARCHAR(99), hash VARCHAR(255))",
		"CREATE TABLE acl (username VARCHAR(99), topic VARCHAR(99), access SMALLINT)",
		"INSERT INTO people VALUES ('ann', '" + hashOf(t, "-hash-password") + "')",
		"INSERT INTO acl VALUES ('ann', 'own', 3)",
	}
}

const userQuery = `user-query: "SELECT hash AS password FROM people WHERE login = ${name}"`

// typesOfSources has functions that return the keys of a source in which ann has the password
// secret and may publish to own.
var typesOfSources = map[string]func(t *testing.T, s *site) string{
	"file": func(t *testing.T, s *site) string {
		s.file("users.yml", "users: {ann: {password: '"+hashOf(t, "-hash-password")+
			"', rules: [{allow: both, topic: own}]}}")
		return "path: users.yml"
	},
	"ledger": func(_ *testing.T, s *site) string {
		s.file("ledger.yml", "users: {ann: {password: secret, acl: {own: 3, other: 0}}}")
		return "path: ledger.yml"
	},
	"http": func(t *testing.T, _ *site) string {
		service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var got map[string]string
			if json.NewDecoder(r.Body).Decode(&got) != nil || got["password"] != "secret" ||
				r.Header.Get("X-Key") != "from a variable" {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			_, _ = fmt.Fprint(w, `{"result": "allow", "rules": [{"allow": "both", "topic": "own"}]}`)
		}))
		t.Cleanup(service.Close)
		return "auth-url: '" + service.URL + "', headers: {X-Key: '${KEY}'}"
	},
	"redis": func(t *testing.T, s *site) string {
		server := testservers.Redis(t)
		for _, command := range [][]string{
			{"HSET", "users", "ann", `'{"password":"secret","allow":true}'`},
			{"CONFIG", "SET", "requirepass", "p@ss/word"},
		} {
			_, err := server.Redis(command...)
			require.NoError(t, err)
		}
		s.file("redis.password", "p@ss/word\n")
		return "url: 'redis://" + server.Addr() + "', password-file: redis.password, users-key: users, " +
			"password-hash: plain, rules: [{allow: both, topic: own}]"
	},
	"mysql": func(t *testing.T, _ *site) string {
		server := testservers.MariaDB(t)
		root := "root@tcp(" + server.Addr() + ")/"
		execute(t, "mysql", root, "CREATE DATABASE mqtt")
		execute(t, "mysql", root+"mqtt", sqlUsers(t)...)
		execute(t, "mysql", root, "SET PASSWORD = PASSWORD('from a variable')")
		return "url: 'mysql://root@" + server.Addr() + "/mqtt?charset=utf8mb4,utf8', " +
			"password: '${KEY}', " + userQuery
	},
	"postgres": func(t *testing.T, _ *site) string {
		url := "postgres://postgres@" + testservers.Postgres(t).Addr() + "/postgres?sslmode=disable"
		execute(t, "pgx", url, sqlUsers(t)...)
		return "url: '" + url + "', " + userQuery
	},
	"ldap": func(t *testing.T, _ *site) string {
		server := testservers.Slapd(t, `dn: dc=example,dc=com
objectClass: domain
dc: example

dn: uid=ann,dc=example,dc=com
objectClass: inetOrgPerson
uid: ann
cn: Ann
sn: Ann
userPassword: secret

dn: cn=staff,dc=example,dc=com
objectClass: groupOfNames
cn: staff
member: uid=ann,dc=example,dc=com
`)
		return fmt.Sprintf("url: 'ldap://%s', bind-dn: %q, bind-password: %q, base-dn: %[4]q, "+
			"group-base-dn: %[4]q, groups: [{name: staff, rules: [{allow: both, topic: own}]}]",
			server.Addr(), testservers.LDAPAdmin, testservers.LDAPAdminPassword, testservers.LDAPSuffix)
	},
}

func TestTypesOfSources(t *testing.T) {
	t.Parallel()
	for name, keys := range longtest.Cases(t, typesOfSources, "ledger", "http") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			s.start("storage: memory\nlisteners: [{address: 'tcp://PORT0', sources: [users]}]\n"+
				"sources: {users: {type: "+name+", "+keys(t, s)+"}}", "KEY=from a variable")
			c, _ := s.connect(0, login{id: "c", user: "ann", password: "secret"})
			mayOnly(t, c, "own", "other")
			s.refuses(packets.BadUserNameOrPassword, 0, login{id: "x", user: "ann", password: "wrong"})
			s.Interrupt(t)
		})
	}
}

// loginBySCRAM is the client of RFC 5802. It returns the CONNACK.
func loginBySCRAM(t *testing.T, c *mqtttest.Client, l login) *packets.ConnAck {
	t.Helper()
	method := packets.Some("SCRAM-SHA-256")
	first := "n=" + l.user + ",r=nonce"
	p := login{id: l.id}.packet()
	p.Properties.AuthenticationMethod = method
	p.Properties.AuthenticationData = []byte("n,," + first)
	c.Send(p)
	next := c.Next()
	auth, ok := next.(*packets.Auth)
	if !ok {
		return next.(*packets.ConnAck)
	}
	challenge := string(auth.Properties.AuthenticationData)
	fields := strings.Split(challenge, ",")
	salt, err := base64.StdEncoding.DecodeString(fields[1][2:])
	require.NoError(t, err)
	rounds, err := strconv.Atoi(fields[2][2:])
	require.NoError(t, err)
	salted, err := pbkdf2.Key(sha256.New, l.password, salt, rounds, sha256.Size)
	require.NoError(t, err)
	mac := func(key []byte, text string) []byte {
		h := hmac.New(sha256.New, key)
		_, _ = h.Write([]byte(text))
		return h.Sum(nil)
	}
	proof := mac(salted, "Client Key")
	last := "c=biws," + fields[0]
	stored := sha256.Sum256(proof)
	subtle.XORBytes(proof, proof, mac(stored[:], first+","+challenge+","+last))
	auth.Properties.AuthenticationData = []byte(last + ",p=" + base64.StdEncoding.EncodeToString(proof))
	c.Send(auth)
	return mqtttest.Expect[*packets.ConnAck](c)
}

// With SCRAM, a user has the session, the rules and the mount point that it has with its password.
func TestSCRAMSource(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	hash := hashOf(t, "-hash-scram")
	s.file("users.yml", "users: {ann: {password: '"+hash+
		"', mount-point: m, rules: [{allow: both, topic: m/own}]}}")
	s.start(`
storage: memory
listeners:
  - {address: "tcp://PORT0", sources: [challenge]}
  - {address: "tcp://PORT1", sources: [people]}
sources:
  challenge: {type: scram, source: people}
  people: {type: file, path: users.yml}
`)
	ann := login{id: "c", user: "ann", password: "secret"}
	s.connect(1, ann)
	s.refuses(packets.BadAuthenticationMethod, 0, ann)
	require.Equal(t, packets.BadAuthenticationMethod, loginBySCRAM(t, s.dial(1, ann), ann).ReasonCode)
	require.Equal(t, packets.BadUserNameOrPassword,
		loginBySCRAM(t, s.dial(0, ann), login{id: "c", user: "ann", password: "wrong"}).ReasonCode)
	c := s.dial(0, ann)
	require.True(t, loginBySCRAM(t, c, ann).SessionPresent)
	mayOnly(t, c, "own", "other")

	with := func(keys string) {
		s.file("users.yml", "users: {ann: {password: '"+hash+"', mount-point: m, "+keys+"}}")
	}
	with("limits: {connections: 1}, superuser: true")
	c.ExpectDisconnect(packets.AdministrativeAction)
	c = s.dial(0, ann)
	require.Equal(t, packets.Success, loginBySCRAM(t, c, ann).ReasonCode)
	second := login{id: "d", user: "ann", password: "secret"}
	require.Equal(t, packets.QuotaExceeded, loginBySCRAM(t, s.dial(0, second), second).ReasonCode)
	with("limits: {connections: 1}, networks: 192.0.2.0/24")
	c.ExpectDisconnect(packets.NotAuthorized)
	require.Equal(t, packets.BadUserNameOrPassword, loginBySCRAM(t, s.dial(0, ann), ann).ReasonCode)

	with("superuser: true")
	require.Eventually(t, func() bool {
		c = s.dial(0, ann)
		return loginBySCRAM(t, c, ann).ReasonCode == packets.Success
	}, wait, tick)
	s.file("users.yml", "users: {}")
	c.ExpectDisconnect(packets.NotAuthorized)
	s.Interrupt(t)
}
