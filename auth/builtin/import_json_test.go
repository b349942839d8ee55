package builtin_test

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// dynsecPassword has the keys of a client with the password "pw".
const dynsecPassword = `"salt": "MDEyMzQ1Njc4OWFi", "iterations": 101, "password": ` +
	`"vFbTB7Kf+gJLaly5vZjJVEn8l0QbC4MOGo84CxUMylg93aIeQWQJMp9tQfk5VldCj2oBULOWKYvvn1FCLgTk5g=="`

var dynsec = strings.ReplaceAll(`{
	"defaultACLAccess": {"publishClientSend": false, "publishClientReceive": true},
	"clients": [
		{"username": "nora", "textname": "\ud83d\udc1f", PW},
		{"username": "otto", "disabled": true, PW},
		{"username": "pump", "clientid": "p1", PW},
		{"username": "new", "encoded_password": "HASH"},
		{"username": "none"}],
	"groups": [{"groupname": "staff", "roles": [{"rolename": "r"}], "clients": [{"username": "nora"}]}],
	"roles": [{"rolename": "r", "acls": [
		{"acltype": "publishClientSend", "topic": "a/#", "allow": false},
		{"acltype": "publishClientSend", "topic": "a/b", "priority": 1, "allow": true},
		{"acltype": "publishClientSend", "topic": "#", "allow": true}]}]
}`, "PW", dynsecPassword)

func (r *rig) mayPublish(name, topic string) bool {
	r.t.Helper()
	v, err := r.Explain(r.t.Context(), name,
		shoal.AccessRequest{Action: shoal.ActionPublish, Topic: topic})
	require.NoError(r.t, err)
	return v.Allowed
}

func TestImportFromDynamicSecurity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		notes := r.mustImport(builtin.ImportOptions{}, dynsec).Notes
		assert.Contains(t, strings.Join(notes, "\n"), `"none" has no password`)
		assert.True(t, r.mayPublish("nora", "a/b"))
		assert.False(t, r.mayPublish("nora", "a/c"))
		r.connect("nora", "pw")
		r.connect("new", "pw")
		r.refuses("otto", "pw")
		r.refuses("pump", "pw")
		conn, err := r.b.Dial(t.Context())
		require.NoError(t, err)
		mqtttest.New(t, conn, packets.V5).Connect(&packets.Connect{
			ClientID: "p1", UserName: packets.Some("pump"), Password: []byte("pw"),
		})
		assert.NotContains(t, r.export(builtin.MosquittoPasswords, true), "pump:")
		again := r.mustImport(builtin.ImportOptions{}, dynsec)
		assert.Zero(t, again.Created+again.Updated)

		// Another order would change the permissions of the users that exist.
		r = start(t, builtin.Config{})
		r.create(builtin.User{Name: "old", Rules: rules(t, "allow both #; deny both x")})
		notes = r.mustImport(builtin.ImportOptions{}, dynsec).Notes
		assert.Contains(t, strings.Join(notes, "\n"), "as-written")
		assert.False(t, r.mayPublish("old", "x"))
	})
}

func TestImportJSONOfEMQX(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		digest := fmt.Sprintf("%x", sha256.Sum256([]byte("saltpw")))
		r := start(t, builtin.Config{})
		r.mustImport(builtin.ImportOptions{},
			`[{"user_id": "five", "password_hash": "`+digest+`", "salt": "salt", "is_superuser": false},
		  {"user_id": "'7", "password": "#NAME?", "is_superuser": true, "salt": null}]`,
			`{"meta": {"hasnext": false}, "data": [{"username": "five", "rules": [
			{"topic": "a/${username}/x", "permission": "deny", "action": "all"},
			{"topic": "a/#", "permission": "allow", "action": "publish", "qos": [0, 1], "retain": "all"}
		]}]}`,
			`{"version": "4.4", "users": [{"username": "admin"}], "auth_mnesia": [{"login": "four",
			"type": "username", "password": "`+base64.StdEncoding.EncodeToString([]byte("salt"+digest))+`"}],
		  "acl_mnesia": [{"type": "username", "type_value": "four", "topic": "b/%u", "action": "pub",
			"access": "allow"}, {"type": "all", "topic": "c", "action": "pubsub", "access": "allow"}]}`)
		r.connect("five", "pw")
		r.connect("'7", "#NAME?")
		r.connect("four", "pw")
		assert.True(t, r.mayPublish("five", "a/b") && r.mayPublish("four", "b/four") &&
			r.mayPublish("four", "c") && r.mayPublish("'7", "z"))
		assert.False(t, r.mayPublish("five", "a/five/x"))

		for text, says := range map[string]string{
			"[\n{\"user_id\": \"a\",}]":                               "f:2: it is no valid JSON",
			"[{\"user_id\": \"a\"},\n{\"user_id\": \"b\", \"x\": 1}]": `f:2: the key "x" is unknown`,
			`[null]`:                         "must be an object",
			`{"clients": [null]}`:            "null",
			`{"clients": [{"username": 7}]}`: "clients.0.username",
			`{"roles": [{"rolename": "r", "acls": [{"acltype": "send"}]}]}`:               `"send" is unknown`,
			`{"data": [{"clientid": "c", "rules": []}]}`:                                  "clientid",
			`{"data": [{"username": "five", "rules": [{"ipaddr": "::1"}]}]}`:              "ipaddr",
			`{"data": [], "meta": {"hasnext": true}}`:                                     "one page",
			`{"auth_mnesia": [], "acl_mnesia": [{"type": "clientid", "access": "deny"}]}`: "ClientID",
			"\x1f\x8b\x08": "archive",
		} {
			_, err := r.Import(t.Context(), builtin.ImportOptions{}, files(text)...)
			assert.ErrorContains(t, err, says, text)
		}
	})
}

func TestImportNotesRowsThatWereSkippedOrHaveNoTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notes := func(text string) string {
			return strings.Join(start(t, builtin.Config{}).mustImport(builtin.ImportOptions{DryRun: true}, text).Notes, "\n")
		}
		assert.Contains(t, notes("nora,pw\nuser,password\nguest,guest"), "skipped (line 1)")
		assert.NotContains(t, notes("\n,\nuser,password\nguest,guest"), "skipped")
		assert.Contains(t, notes("tenant,name,password\nacme,a1,pw\n,a2,pw\nbeta,b1,pw\n,b2,pw"), "no tenant (lines 3, 5)")
		assert.NotContains(t, notes("tenant,name,password\n,a1,pw"), "no tenant")
	})
}

func TestImportNamespacesAndRulesOfEMQX(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		r.mustImport(builtin.ImportOptions{}, `[{"user_id": "a1", "password_hash": "HASH", "namespace": "acme"},
		{"user_id": "pump", "password_hash": "HASH", "namespace": null}]`)
		assert.Equal(t, []string{"a1"}, r.names(builtin.ListOptions{Tenant: "acme"}))
		r.mustImport(builtin.ImportOptions{}, `{"data": [{"username": "pump", "rules": [
		{"permission": "allow", "action": "all", "topic": "d/${username}/#", "qos": [0, 1, 2], "retain": "all"},
		{"permission": "deny", "action": "all", "topic": "#", "qos": [0, 1, 2], "retain": "all"}]}]}`)
		assert.True(t, r.mayPublish("pump", "d/pump/x"))
		assert.False(t, r.mayPublish("pump", "d/other/x"))

		digest := fmt.Sprintf("%x", sha256.Sum256([]byte("saltpw")))
		r.mustImport(builtin.ImportOptions{}, `{"auth_mnesia": [{"login": "four", "type": "username",
		"password": "`+base64.StdEncoding.EncodeToString([]byte("salt"+digest))+`"}], "acl_mnesia": [
		{"type": "username", "type_value": "four", "topic": "b/%u", "action": "pub", "access": "allow"},
		{"type": "all", "topic": "#", "action": "pubsub", "access": "deny"}]}`)
		assert.True(t, r.mayPublish("four", "b/four") && r.mayPublish("pump", "d/pump/x"))
		assert.False(t, r.mayPublish("four", "c"))
	})
}

func TestImportSharedFilterOfDynamicSecurity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		notes := r.mustImport(builtin.ImportOptions{}, `{
		"clients": [{"username": "worker", "roles": [{"rolename": "worker"}], `+dynsecPassword+`}],
		"roles": [{"rolename": "worker", "acls": [
			{"acltype": "subscribePattern", "topic": "$share/work/a/#", "allow": true},
			{"acltype": "subscribePattern", "topic": "$share/+/a/any", "allow": true},
			{"acltype": "publishClientReceive", "topic": "a/#", "allow": true},
			{"acltype": "publishClientReceive", "topic": "#", "allow": false}]}]}`).Notes
		assert.Contains(t, strings.Join(notes, "\n"), "may also join the group")
		assert.Contains(t, strings.Join(notes, "\n"), "closes that group")
		worker := r.connect("worker", "pw")
		worker.Subscribe(1, "$share/work/a/#")
		require.NoError(t, r.b.Publish(t.Context(), shoal.Message{TopicName: "a/b", QoS: 1}))
		assert.Equal(t, "a/b", worker.NextPublish().TopicName)
		assert.False(t, worker.MaySubscribe("$share/work/b/#"))
		assert.False(t, worker.MaySubscribe("a/#"))
		assert.True(t, worker.MaySubscribe("$share/other/a/any"))
	})
}

func TestImportBansOfEMQX(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		hash := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "salt%x", sha256.Sum256([]byte("saltpw"))))
		notes := strings.Join(r.mustImport(builtin.ImportOptions{}, `{"version": "4.3", "auth_mnesia": [
		{"login": "stolen", "type": "username", "password": "`+hash+`"},
		{"login": "forgiven", "type": "username", "password": "`+hash+`"}],
		"rules": [{"id": "r"}], "apps": [], "blacklist": [
		{"who": {"username": "stolen"}, "until": 4000000000},
		{"who": {"username": "forgiven"}, "until": 2},
		{"who": {"username": "stranger"}, "until": "undefined"},
		{"who": {"clientid": "forgiven"}, "until": 2}]}`).Notes, "\n")
		assert.Contains(t, notes, `"stolen" is disabled`)
		assert.Contains(t, notes, `the ban of the username "stranger" was left out`)
		assert.Contains(t, notes, `the part "rules" was left out`)
		assert.NotContains(t, notes, "apps")
		stolen, err := r.Get(t.Context(), "stolen")
		require.NoError(t, err)
		assert.True(t, stolen.Disabled)
		r.connect("forgiven", "pw")
	})
}

func TestImportNamesAnEMQXThatIsTooOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		for _, parts := range []string{
			`"auth_mnesia": [], "acl_mnesia": [{"login": "c", "topic": "t", "action": "sub", "allow": true}]`,
			`"auth_mnesia": [{"login": "c", "password": "pw", "is_superuser": false}]`,
		} {
			_, err := r.Import(t.Context(), builtin.ImportOptions{}, files(`{"version": "4.2.11", `+parts+`}`)...)
			assert.ErrorContains(t, err, "EMQX 4.2")
		}
	})
}
