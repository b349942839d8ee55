package config_test

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/server/config"
)

// Each mistake is in line 2, and OTHER is a file that exists.
func TestMistakesInSourcesAndBridges(t *testing.T) {
	source := func(keys string) string { return "mqtt: {sources: s}\nsources: {s: {" + keys + "}}" }
	bridge := func(keys string) string {
		return "\nbridges: {b: {type: mqtt, client-id: c, " + keys + "}}"
	}
	listener := func(keys string) string {
		return "sources: {s: {type: certificate}, f: {type: file, path: OTHER}}\n" +
			"listeners: [{address: 'tcp://:1', " + keys + "}]"
	}
	other := file(t, "x")
	const to, topic = "addresses: 'mqtt://a', ", "topics: [{filter: a}]"
	for text, says := range map[string]string{
		"\nsources: [a]":                                                            `\{NAME: \{type`,
		"\nsources: {a/b: {type: file}}":                                            "letters, digits",
		"sources: {a: {type: anonymous},\n a: }":                                    "already in line 1",
		"\nsources: {s: {type: file, path: OTHER}}":                                 "say which listener",
		"\nsources: {anonymous: {type: file, path: OTHER}}":                         "choose another",
		"auth: {password-file: OTHER}\nsources: {default: {type: anonymous}}":       "choose another",
		"mqtt: {sources: anonymous}\nauth: {password-file: OTHER}":                  "add default to",
		source("path: x"):                                                           "needs the key type, with one of anonymous, builtin, file",
		source("type: builtin}, t: {type: builtin"):                                 "one set of built-in users",
		"\nbridges: {b: {type: postgres, url: 'postgres://a:1,b:x/db'}}":            "write it as postgres://",
		"\nbridges: {b: {type: postgres, url: 'postgres://u:1,s3cret/x@a/db'}}":     "write it as postgres://",
		source("type: redis, url: 'redis://a:1,b:2'"):                               "write it as redis://",
		"\nrules: [{name: r, filters: a, actions: [{topic: b, payload: ''}]}]":      "for an empty payload",
		source("type: radius"):                                                      `"radius" is not one of`,
		source("type: file"):                                                        "needs path",
		source("type: file, path: /none"):                                           "there is no file /none",
		source("type: file, issuer: x"):                                             "the keys here are path",
		source("type: mosquitto, acl-file: OTHER"):                                  "type anonymous or certificate",
		"sources: {s: {type: certificate}}\nmqtt: {sources: s}":                     "ca-cert",
		source("type: anonymous, rules: []"):                                        "everything would be allowed",
		source("type: anonymous, rules: "):                                          "everything would be allowed",
		source("type: anonymous, acl-file: '${EMPTY}'"):                             "EMPTY is empty",
		source("type: anonymous, acl-file: OTHER, rules: [{deny: both, topic: a}]"): "only one",
		source("type: anonymous, rules: [{allow: read, topic: a}]"):                 "publish, subscribe, both",
		source("type: anonymous, rules: [{allow: both, topic: a, qos: x}]"):         "0, 1, 2",
		source("type: jwt"):                                                         "secret, public-key or jwks-url",
		source("type: jwt, secret: s3cret"):                                         "at least 32",
		source("type: jwt, secret: s3cret, secret-file: OTHER"):                     "only one",
		source("type: ldap, url: 'ldap://a', base-dn: dc=a"):                        "could do nothing",
		source("type: ldap, url: 'ldap://a', tls-ca: OTHER"):                        "plain text",
		source("type: ldap, url: 'ldap://a', bind-dn: cn=a"):                        "bind-password",
		source("type: mysql, url: 'mysql://u:12/s3cret@a/db'"):                      "key of its own",
		source("type: postgres, url: 'postgres://a?sslmode=disabled'"):              "disable, allow",
		"\nstorage: {type: disk}":                                                   "storage: disk",
		source("type: http"):                                                        "needs auth-url",
		source("type: redis, url: 'a:6379'"):                                        "redis://host:port",
		source("type: mysql, url: 'root:s3cret@tcp(a)/db'"):                         "mysql://host:port",
		source("type: postgres, url: 'postgres://a', password-hash: hmac-sha1"):     "needs hash-key",
		source("type: scram, source: s"):                                            "file, redis, mysql or postgres",
		listener(""):                                                                "say which sources",
		listener("sources: []"):                                                     "the list is empty",
		listener("sources: [g]"):                                                    `no source "g"; there are anonymous, s, f`,
		listener("sources: [anonymous, f]"):                                         "put it last",
		listener("sources: [s]"):                                                    "ca-cert",
		listener("sources: [f], mount-point: a/#"):                                  "mount point",
		bridge(topic): "needs addresses",
		bridge(to):    "needs topics",
		bridge("addresses: 'mqtt://u:s3cret@a', " + topic):                "keys of their own",
		bridge(to + "tls-ca: OTHER, " + topic):                            "mqtts://",
		bridge(to + "version: 4, " + topic):                               "5, 3.1.1",
		bridge(to + "topics: [{filter: a, direction: up}]"):               "out, in, both",
		bridge(to + "topics: [{filter: a, remote-prefix: +/}]"):           "wildcard",
		bridge(to + "topics: [{filter: a, priority: high}]"):              "urgent, normal, bulk",
		bridge(to + "topics: [{filter: a, direction: in, ring-age: 1h}]"): "only outgoing",
		bridge(to + "topics: [{filter: $SYS/a, all-tenants: true}]"):      `without \$`,
		bridge(to + "proxy: 'ftp://u:s3cret@a', " + topic):                "socks5://",
		bridge("addresses: 'ws://a/mqtt', tls-ca: OTHER, " + topic):       "wss://",
		bridge(to + "in-flight: 70000, " + topic):                         "from 1 to 65535",
		"\nbridges: {b: {type: kafka}}":                                   "out, in or events-topic",
		"\nbridges: {b: {type: webhook, url: 'https://a'}}":               "filters or events",
		"\nstorage: sqlite":                            "memory, disk, badger, redis",
		"storage: disk\nstorage-way: 2":                "set only that",
		"storage-url: 'redis://a'\nstorage: disk":      "contradicts",
		"\nopentelemetry: {address: 'collector:4317'}": "https://",
		"\nopentelemetry: {protocol: grpc}":            "set address",
	} {
		path := file(t, strings.ReplaceAll(text, "OTHER", other))
		_, err := config.Load([]string{"-conf", path}, []string{"EMPTY="}, new(bytes.Buffer))
		if assert.Error(t, err, text) {
			assert.Regexp(t, `yml:2:.*`+says, err.Error(), text)
			assert.NotContains(t, err.Error(), "s3cret")
		}
	}
}

func TestPostgresWithSeveralHosts(t *testing.T) {
	for _, hosts := range []string{"a:5432,b:5433", "a:5432,b", "a,b", "[::1]:5432,[::1],127.0.0.1"} {
		const rest = "/db?target_session_attrs=read-write"
		keys := "{type: postgres, password: 'a,b', url: 'postgres://u@" + hosts + rest + "'}"
		load(t, []string{"-conf", file(t, "mqtt: {sources: s}\nsources: {s: "+keys+"}\nbridges: {b: "+keys+"}")})
		b := config.PostgresBridge{URL: "postgres://u@" + hosts + rest, Password: "a@b"}
		require.Equal(t, "postgres://u:a%40b@"+hosts+rest, b.DSN())
	}
}

func TestStorageByName(t *testing.T) {
	for want, args := range map[string][]string{
		"disk":   nil,
		"badger": {"-conf", file(t, "storage-way: 0"), "-storage", "Badger"},
		"memory": {"-conf", file(t, "storage: redis"), "-storage-way", "0"},
		"redis":  {"-conf", file(t, "storage-url-file: "+file(t, "redis://:x@a\n"))},
	} {
		require.Equal(t, want, load(t, args).Storage)
	}
}

func TestRemovedSettingsNameTheirReplacement(t *testing.T) {
	for _, c := range []struct {
		args, env []string
		want      string
	}{
		{args: []string{"-storage", "bolt"}, want: "write disk"},
		{args: []string{"-conf", file(t, "storage: Bolt")}, want: "write disk"},
		{args: []string{"-conf", file(t, "limits: {per-tenant: {sessions: 1}}")}, want: "tenants.defaults"},
		{args: []string{"-conf", file(t, "limits: {tenant-separator: /}")}, want: "a tenant"},
		{env: []string{"SHOAL_LIMITS_PER_TENANT_SESSIONS=1"}, want: "tenants.defaults"},
		{env: []string{"SHOAL_LIMITS_TENANT_SEPARATOR=/"}, want: "a tenant"},
	} {
		_, err := config.Load(c.args, c.env, new(bytes.Buffer))
		require.ErrorContains(t, err, "was removed")
		require.ErrorContains(t, err, c.want)
	}
}

func TestBadgerGetsNoWarning(t *testing.T) {
	for _, args := range [][]string{{"-storage", "badger"}, {"-storage-way", "2"}} {
		l := load(t, args)
		require.Equal(t, "badger", l.Storage)
		require.Empty(t, l.Notes)
	}
}

// Secrets come from the file, from other files and from variables, and are never printed.
func TestChangedStreams(t *testing.T) {
	with := func(text string) *config.Loaded {
		return load(t, []string{"-conf", file(t, "streams: {"+text+"}")})
	}
	one := with("a: {filters: [a]}")
	require.Empty(t, config.Changed(one, with("a: {filters: [a]}")))
	for _, other := range []string{"", "a: {filters: [b]}", "a: {filters: [a]}, b: {filters: [b]}"} {
		require.Equal(t, []string{"streams"}, config.Changed(one, with(other)), other)
	}
}

func TestPrintOfSourcesAndBridges(t *testing.T) {
	conf := file(t, `mqtt: {sources: [db]}
sources: {db: {type: postgres, url: "postgres://u:s3cret@a/db", password-hash: hmac-sha1,
  hash-key-file: `+file(t, "s3cret")+`, rules: [{allow: both, topic: own}]}}
bridges:
  my-hub: {type: mqtt, addresses: "mqtt://a", client-id: c, topics: [{filter: a}]}
  hook: {type: webhook, url: "https://a/?token=s3cret", headers: {X-Key: "${KEY}"}, filters: a}
`)
	l, err := config.Load([]string{"-conf", conf},
		[]string{"KEY=s3cret", "SHOAL_BRIDGES_MY_HUB_PASSWORD=s3cret"}, new(bytes.Buffer))
	require.NoError(t, err)
	require.Empty(t, l.Notes)
	var out strings.Builder
	require.NoError(t, l.Print(&out, nil))
	require.NotContains(t, out.String(), "s3cret")
	for _, line := range []string{
		`sources.db.type +"postgres" +# .*yml:2`, `sources.db.hash-key +"\(secret\)"`,
		`sources.db.rules\[0\].topic +"own"`, `bridges.my-hub.topics\[0\].qos +"2" +# default`,
		`bridges.my-hub.password +"\(secret\)" +# SHOAL_BRIDGES_MY_HUB_PASSWORD`,
	} {
		require.Regexp(t, line, out.String())
	}
}

// The examples of the manual, and the packaged file with its settings uncommented, fit the schema
// and have no other mistake than missing files.
func TestExamplesOfTheManual(t *testing.T) {
	schema, err := jsonschema.NewCompiler().Compile("schema.json")
	require.NoError(t, err)
	fits := func(text string) error {
		var value any
		require.NoError(t, yaml.Unmarshal([]byte(text), &value))
		return schema.Validate(value)
	}
	require.Error(t, fits("sources: {s: {type: file, issuer: x}}"))
	require.Error(t, fits("bridges: {b: {url: x}}"))
	const secret = "5f0c9a7be31d48a2c6b09e74d1f8a3b5"
	read := func(path string) string {
		text, err := os.ReadFile("../../../" + path)
		require.NoError(t, err)
		return string(text)
	}
	examples := []string{
		regexp.MustCompile(`(?m)^#(\w|  +(-|[\w-]+:))`).ReplaceAllString(read("packaging/shoal.yml"), "$1"),
		read("examples/deploy/readings/shoal.yml"),
	}
	for _, page := range []string{
		"docs/server.md", "docs/cluster.md", "docs/bridges.md",
		"docs/access.md", "docs/streams.md", "docs/capacity.md",
	} {
		// The rest of the page on clusters has parts of files, and values of the chart.
		text, _, _ := strings.Cut(read(page), "\n## Secure a cluster\n")
		blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(text, -1)
		require.NotEmpty(t, blocks)
		for _, block := range blocks {
			if !strings.HasPrefix(block[1], "users:") {
				examples = append(examples, block[1])
			}
		}
	}
	for _, text := range examples {
		dir := t.TempDir()
		require.NoError(t, fits(text), text)
		for _, name := range regexp.MustCompile(`/etc/shoal/([\w.]+)`).FindAllStringSubmatch(text, -1) {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name[1]), []byte(secret), 0o600))
		}
		if !strings.Contains(text, "listeners:") && strings.HasPrefix(text, "sources:") {
			text += "mqtt: {sources: anonymous}\n"
		}
		_, err := config.Load([]string{"-conf", file(t, strings.ReplaceAll(text, "/etc/shoal", dir))},
			[]string{"PASSWORD=x", "TOKEN=x"}, new(bytes.Buffer))
		require.NoError(t, err, text)
	}
}

func TestBridgesThatGetTheirMessagesBack(t *testing.T) {
	const keys = "type: mqtt, addresses: 'mqtt://a', client-id: c, version: 3.1.1, "
	const echoing = "{" + keys + "topics: [{filter: a/#, direction: both}]}"
	conf := func(second string) []string {
		return []string{"-conf", file(t, "bridges: {one: "+echoing+", two: {"+keys+second+"}}")}
	}
	for _, second := range []string{
		"topics: [{filter: a/#, direction: both, local-prefix: two/}]",
		"topics: [{filter: a/#, direction: both}], try-private: true",
		"topics: [{filter: a/#}]",
	} {
		notes := strings.Join(load(t, conf(second)).Notes, "\n")
		require.Regexp(t, `bridges.one.topics\[0\].*get them twice`, notes)
	}
	_, err := config.Load(conf("topics: [{filter: +/b, direction: both}]"), nil,
		new(bytes.Buffer))
	require.ErrorContains(t, err, "it and the bridge one both get their messages back")
}
