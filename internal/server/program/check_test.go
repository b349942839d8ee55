package program

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/testkit/testports"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// withFiles writes shoal.yml and further files, given by name and contents, and returns its path.
func withFiles(t *testing.T, conf string, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	files = append(files, "shoal.yml", conf)
	for i := 0; i < len(files); i += 2 {
		require.NoError(t, os.WriteFile(filepath.Join(dir, files[i]), []byte(files[i+1]), 0o600))
	}
	return filepath.Join(dir, "shoal.yml")
}

func freeAddress(t *testing.T) string { return fmt.Sprint("127.0.0.1:", testports.Reserve(t, 1)[0]) }

func check(t *testing.T, conf string, files ...string) (status int, output string) {
	t.Helper()
	var out strings.Builder
	status = runWith([]string{"-check", "-conf", withFiles(t, conf, files...)},
		Streams{Out: &out, Err: &out})
	return status, out.String()
}

func TestCheckFindsListenersOnOnePort(t *testing.T) {
	listeners := func(addresses ...string) string {
		return "storage: memory\nlisteners: [{address: '" + strings.Join(addresses, "'}, {address: '") + "'}]"
	}
	for conf, collides := range map[string]bool{
		listeners("tcp://:1883", "ws://:1883"):                            true,
		listeners("tcp://0.0.0.0:1883", "tcp://[::]:1883"):                true,
		listeners("tcp://localhost:1883", "ws://127.0.0.1:01883/a"):       true,
		listeners("tcp://:1883?only=ipv4", "tcp://:1883"):                 true,
		listeners("unix:///run/a", "unix:///run//a"):                      true,
		listeners("tcp://:1883") + "\nmqtt: {http: ':1883'}":              true,
		listeners("tcp://127.0.0.1:8946") + "\ncluster: {node-name: a}":   true,
		listeners("quic://127.0.0.1:7946") + "\ncluster: {node-name: a}":  true,
		"mqtt: {tcp: ':1', ws: ':1'}":                                     true,
		"cluster: {node-name: a, raft-port: 7946}":                        true,
		listeners("tcp://:1883?only=ipv4", "tcp://:1883?only=ipv6"):       false,
		listeners("tcp://127.0.0.1:1883", "tcp://:1883?only=ipv6"):        false,
		listeners("tcp://127.0.0.1:1883", "tcp://127.0.0.2:1883"):         false,
		listeners("tcp://:1883", "quic://:1883", "tcp://:0", "ws://:0/a"): false,
		listeners("tcp://:8080"):                                          false,
		"mqtt: {tcp: ':1882'}":                                            false,
	} {
		status, said := check(t, conf)
		assert.Equal(t, collides, status != 0, "%s\n%s", conf, said)
		assert.Equal(t, collides, strings.Contains(said, "an address of its own"), "%s\n%s", conf, said)
	}
}

func TestCheckNamesAllFilesThatCannotBeRead(t *testing.T) {
	_, said := check(t, "mqtt: {tls: {server-cert: /, server-key: /, crl: [a.crl, b.crl]}}")
	for _, part := range []string{"server-cert in", "server-key in", "a.crl", "b.crl"} {
		assert.Contains(t, said, part)
	}
}

func TestCheckShowsMistypedFilters(t *testing.T) {
	const users = "rules: [{deny: both, topic: 'pump/*'}]"
	for source, content := range map[string]string{
		"type: file, path: f":           users,
		"type: builtin, first-users: f": users,
		"type: anonymous, " + users:     "",
		"type: anonymous, acl-file: f":  "topic deny pump/*",
		"type: ledger, path: f":         "acl: [{filters: {'pump/*': 0}}]",
		"path: f, type: ledger":         `{"acl": [{"filters": {"pump/*": 0}}]}`,
	} {
		status, said := check(t, "mqtt: {sources: s}\nsources: {s: {"+source+"}}", "f", content)
		assert.Zero(t, status, said)
		assert.Contains(t, said, `the filter "pump/*" looks mistyped`, source)
	}
}

// The value of a variable is in no answer of the API and in no error, but the rule works with it.
func TestVariablesAreShownByTheirNames(t *testing.T) {
	const secret, token = "s3cr3t-value", "0123456789abcdefg"
	t.Setenv("KEY", secret)
	_, said := check(t, `rules: [{name: r, filters: a, if: '${KEY} +', actions: [{topic: b, bridge: '${KEY}'}]}]`)
	assert.Contains(t, said, "${KEY}")
	assert.NotContains(t, said, secret)

	t.Setenv("SHOAL_BRIDGES_HUB_CLIENT_ID", secret+"-2")
	address := freeAddress(t)
	conf := withFiles(t, `
storage: memory
mqtt: {http: "`+address+`", info: {operator-token: `+token+`}}
listeners: [{address: "tcp://127.0.0.1:0"}]
bridges:
  hub: {type: mqtt, addresses: "mqtt://`+freeAddress(t)+`", user-name: "${KEY}", topics: [{filter: x}]}
rules:
  - {name: r, filters: a, actions: [{topic: b, payload: '"${KEY}"'}]}
  - {name: s, filters: a, actions: [{topic: c, payload: 'int("${KEY}" + payload)'}]}
`)
	l, err := config.Load([]string{"-conf", conf}, os.Environ(), io.Discard)
	require.NoError(t, err)
	logFile, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	defer func() { _ = logFile.Close() }()
	a := &App{Loaded: l, Streams: Streams{Err: logFile}, inForce: l}
	a.logging, err = newLogging(l, logFile)
	require.NoError(t, err)
	a.Log = a.logging.Logger
	require.NoError(t, a.prepare())
	b, err := createSingle(a)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	require.NoError(t, a.Start(ctx, b))
	ready := make(chan struct{})
	done := make(chan error)
	go func() { done <- a.Serve(ctx, b, admin.Config{}, func() { close(ready) }) }()
	defer func() { stop(); assert.NoError(t, <-done) }()
	<-ready

	ask := func(method, path, body string) string {
		r, err := http.NewRequestWithContext(ctx, method, "http://"+address+"/api/v2"+path, strings.NewReader(body))
		require.NoError(t, err)
		r.Header.Set("Authorization", "Bearer "+token)
		r.Close = true
		response, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		defer func() { _ = response.Body.Close() }()
		text, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		assert.NotContains(t, string(text), secret, path)
		return string(text)
	}
	sub, err := b.Subscribe(ctx, []string{"b"}, shoal.SubscribeOptions{})
	require.NoError(t, err)
	defer func() { _ = sub.Close() }()
	require.NoError(t, b.Publish(ctx, shoal.Message{TopicName: "a", Payload: []byte("x"), QoS: 1}))
	m, err := sub.Next(ctx)
	require.NoError(t, err)
	assert.Equal(t, secret, string(m.Payload))
	require.Eventually(t, func() bool {
		return strings.Contains(ask("GET", "/dead-letters?bridge=shoal.rules", ""), "actions[0]")
	}, timelimit.Of(10*time.Second), 5*time.Millisecond)
	assert.Contains(t, ask("GET", "/settings", ""), "${KEY}")
	ask("GET", "/bridges", "")
	var list struct {
		Items []struct{ Rule json.RawMessage }
	}
	require.NoError(t, json.Unmarshal([]byte(ask("GET", "/rules", "")), &list))
	for _, item := range list.Items {
		assert.Contains(t, ask("POST", "/rules/try", `{"topic": "a", "rule": `+string(item.Rule)+`}`), "${KEY}")
	}
	a.Log.With("bridge", "hub").Info("connecting", slog.String("as", secret))
	logged, err := os.ReadFile(logFile.Name())
	require.NoError(t, err)
	assert.NotContains(t, string(logged), secret)
}

func TestCheckWarnsOfBridgesThatMissTheTenants(t *testing.T) {
	const start = "listeners: [{address: 'tcp://127.0.0.1:1883', sources: [anonymous], tenant: acme}]\n" +
		"bridges:\n  history: {type: postgres, url: 'postgres://shoal@127.0.0.1:5432/plant'"
	for keys, warns := range map[string]bool{
		"": true, ", filters: ['#']": true, ", all-tenants: true": false,
		", filters: ['$shoal/tenant/acme/#']": false, ", filters: ['$presence/#']": false,
	} {
		status, output := check(t, start+keys+"}\n")
		require.Zero(t, status, output)
		require.Equal(t, warns, strings.Contains(output, "set all-tenants: true"), "%s: %s", keys, output)
	}
}

func TestCheckOfResponseInformation(t *testing.T) {
	for template, valid := range map[string]bool{"replies/%u/%c": true, "replies/#": false, "replies/%x": false} {
		status, output := check(t, "response-information: '"+template+"'\n")
		require.Equal(t, valid, status == 0, output)
	}
}

func TestCheckRefusesFiltersThatNeverMatch(t *testing.T) {
	const streams = "streams: {history: {filters: [h/#]}}\n"
	bridge := func(filter string) string {
		return "bridges: {b: {type: webhook, url: 'http://127.0.0.1:1', filters: [a, '" + filter + "']}}"
	}
	for conf, valid := range map[string]bool{
		bridge("$stream/history/#"):           true,
		streams + bridge("$stream/history/#"): false,
		bridge("$shoal/tenant/acme"):          false,
		streams + "rules: [{name: r, filters: '$stream/history/#', actions: [{topic: b}]}]": false,
	} {
		status, output := check(t, conf)
		require.Equal(t, valid, status == 0, output)
		require.Equal(t, valid, !strings.Contains(output, "the filter"), output)
	}
}

func TestCheckNamesTheKeyForTheExpiryOfMessages(t *testing.T) {
	_, output := check(t, "mqtt: {options: {capabilities: {maximum-message-expiry-interval: 60}}}")
	require.Contains(t, output, "limits.message-expiry-maximum")

	l := new(config.Loaded)
	l.Limits.MessageExpiryMaximum = 60
	require.EqualValues(t, 60, limits(l).MessageExpiryMaximum)
}

func TestCheckFindsDataThatCannotBeCreated(t *testing.T) {
	for _, key := range []string{"data-dir: %s", "storage-path: %s", "cluster: {node-name: a, raft-bootstrap: true, raft-dir: %s}"} {
		status, said := check(t, fmt.Sprintf(key, "file/below"), "file", "")
		assert.NotZero(t, status, key)
		assert.Contains(t, said, "cannot be created", key)

		dir := t.TempDir()
		status, said = check(t, fmt.Sprintf(key, filepath.Join(dir, "new", "below")))
		assert.Zero(t, status, said)
		left, err := os.ReadDir(dir)
		require.NoError(t, err)
		assert.Empty(t, left, "-check writes nothing")
	}
	status, said := check(t, "", "data", "a file in the place of the default")
	assert.NotZero(t, status)
	assert.Contains(t, said, "-data-dir")
	status, said = check(t, "storage: memory", "data", "")
	assert.Zero(t, status, said)
}

func TestCheckLimitsExpandedAliases(t *testing.T) {
	rules := func(actions, copies int) string {
		return "storage: memory\nrules:\n- &r {name: r, filters: [a], actions: [&a {topic: b}" +
			strings.Repeat(", *a", actions) + "]}\n" + strings.Repeat("- *r\n", copies)
	}
	for _, conf := range []string{rules(200, 200), "rules: &a [*a]"} {
		status, said := check(t, conf)
		assert.NotZero(t, status)
		assert.Regexp(t, `shoal.yml:\d+:\d+: .*aliases`, fmt.Sprintf("%.300s", said))
	}
	status, said := check(t, rules(3, 0))
	assert.Zero(t, status, said)
}
