package program

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

const (
	workers = "$share/workers/jobs/#"
	// backendUser has the password "pw".
	backendUser = "users: {backend: {password: '$6$c2FsdHNhbHRzYWx0$upfVVfdk1wuq4oaO0WskiLMD8f29DsnYAbie2XwdOw4NXP6IO55bx2FJikHnOlHKP4NSNTDTTlFFWzDMm6RxhA==', " +
		"rules: [{allow: subscribe, topic: " + workers + "}]}}"
)

func TestCheckWarnsOfProtectedNamesThatAnybodyMayUse(t *testing.T) {
	const (
		open  = `"group:workers", but anybody may join`
		taken = `"client:backend", but anybody may take`
	)
	for source, want := range map[string][]string{
		"type: anonymous": {open, taken},
		"type: anonymous, rules: [{allow: both, topic: " + workers + "}]": {taken},
		"type: file, path: f":                     nil,
		"type: builtin, first-users: f":           nil,
		"type: builtin":                           nil,
		"type: redis, url: 'redis://127.0.0.1:1'": nil,
		"type: redis, url: 'redis://127.0.0.1:1', rules: [{deny: subscribe, topic: $share/workers}]": nil,
	} {
		status, said := check(t, "limits: {refuse-when-full: ['group:workers', 'client:backend']}\n"+
			"mqtt: {sources: s}\nsources: {s: {"+source+"}}", "f", backendUser)
		require.Zero(t, status, said)
		assert.Equal(t, len(want), strings.Count(said, "anybody may"), "%s: %s", source, said)
		for _, text := range want {
			assert.Contains(t, said, text, source)
		}
	}
	status, said := check(t, "mqtt: {sources: s}\nsources: {s: {type: anonymous, rules: [{allow: both, topic: $share/workers}]}}")
	assert.NotZero(t, status)
	assert.Contains(t, said, "a filter must follow")
}

func TestGroupIsClosedOnAllListeners(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var asked map[string]string
		assert.NoError(t, json.NewDecoder(r.Body).Decode(&asked))
		if strings.HasPrefix(asked["topic"], "$share/") && asked["user_name"] != "backend" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	}))
	defer service.Close()
	listeners := map[string]string{
		"file": "sources: [file]", "anonymous": "sources: [open]", "service": "sources: [service]",
		"acme":           "sources: [acme], tenant: acme",
		"acme anonymous": "sources: [open], tenant: acme",
		"beta anonymous": "sources: [open], tenant: beta",
	}
	addresses := make(map[string]string)
	conf := fmt.Sprintf(`
storage: memory
mqtt: {http: "%s"}
sources:
  file: {type: file, path: f}
  acme: {type: file, path: f}
  open: {type: anonymous}
  service: {type: http, auth-url: "%s", acl-url: "%[2]s", per-topic: true, rules: [{deny: subscribe, topic: $share/audit}]}
listeners:
`, freeAddress(t), service.URL)
	for name, keys := range listeners {
		addresses[name] = freeAddress(t)
		conf += fmt.Sprintf("  - {address: 'tcp://%s', %s}\n", addresses[name], keys)
	}
	l, err := config.Load([]string{"-conf", withFiles(t, conf, "f", backendUser)},
		os.Environ(), io.Discard)
	require.NoError(t, err)
	a := &App{Loaded: l, Streams: Streams{Err: io.Discard}, inForce: l}
	a.logging, err = newLogging(l, io.Discard)
	require.NoError(t, err)
	a.Log = a.logging.Logger
	require.NoError(t, a.prepare())
	defer func() { assert.NoError(t, a.auth.close()) }()
	b, err := createSingle(a)
	require.NoError(t, err)
	require.NoError(t, a.Start(t.Context(), b))
	defer func() { assert.NoError(t, b.Shutdown(context.Background())) }()

	joins := func(listener, user, filter string) bool {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addresses[listener])
		require.NoError(t, err)
		c := mqtttest.New(t, conn, packets.V5)
		defer c.Close()
		c.Connect(&packets.Connect{CleanStart: true, UserName: packets.Some(user), Password: []byte("pw")})
		return c.MaySubscribe(filter)
	}
	for listener, want := range map[string]bool{
		"file": true, "acme": true, "beta anonymous": true,
		"anonymous": false, "acme anonymous": false, "service": false,
	} {
		assert.Equal(t, want, joins(listener, "backend", workers), listener)
	}
	assert.True(t, joins("service", "backend", "$share/audit/jobs/#"))
	assert.False(t, joins("service", "device", "$share/audit/jobs/#"))
	assert.False(t, joins("anonymous", "backend", "$share/audit/jobs/#"))
	assert.True(t, joins("anonymous", "device", "$share/others/jobs/#"))
}
