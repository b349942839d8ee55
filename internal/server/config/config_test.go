package config_test

import (
	"bytes"
	"flag"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/parsertest"
)

func load(t *testing.T, args []string, environ ...string) *config.Loaded {
	t.Helper()
	l, err := config.Load(args, environ, new(bytes.Buffer))
	require.NoError(t, err)
	return l
}

func file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "shoal.yml")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestPrecedence(t *testing.T) {
	f := file(t, "mqtt: {tcp: ':1'}\nlog: {level: warn}\n")
	require.Equal(t, ":1883", load(t, nil).MQTT.TCP)
	require.Equal(t, ":1", load(t, []string{"-conf", f}).MQTT.TCP)
	require.Equal(t, ":1", load(t, nil, "SHOAL_CONF="+f).MQTT.TCP)
	require.Equal(t, ":2", load(t, []string{"-conf", f}, "SHOAL_MQTT_TCP=:2").MQTT.TCP)
	l := load(t, []string{"-conf", f, "--tcp=:3"}, "SHOAL_MQTT_TCP=:2")
	require.Equal(t, ":3", l.MQTT.TCP)
	require.Equal(t, "warn", l.Log.Level, "a flag replaces one value, not the file")
	require.Equal(t, "-tcp", l.GivenBy("mqtt.tcp"))
	require.Equal(t, "log.level in "+f+":2", l.GivenBy("log.level"))
}

func TestMistakesInFiles(t *testing.T) {
	for _, tc := range []struct{ text, says string }{
		{"mqtt:\n  tpc: :1883\n", `:2:3: there is no key "mqtt.tpc"; did you mean "mqtt.tcp"?`},
		{"storage-wya: 1\n", `:1:1: there is no key "storage-wya"; did you mean "storage-way"?`},
		{"dashboard:\n  enabled: true\n", `there is no key "dashboard.enabled"; did you mean "dashboard-enable"?`},
		{"dashboard:\n  enable: true\n", `did you mean "dashboard-enable"?`},
		{"tenants:\n  enabled: true\n", `there is no key "tenants.enabled"; docs/configuration.md lists the keys`},
		{"node-name: c01\n", `did you mean "cluster.node-name", in another place?`},
		{"zzz: 1\n", `:1:1: there is no key "zzz"`},
		{"storage-way: many\n", `:1:14: storage-way: "many" is not a whole number`},
		{"mqtt: 7\n", ":1:7: mqtt is not a list of keys with values"},
		{"mqtt:\n  tcp: [a]\n", ":2:8: mqtt.tcp is not a single value"},
		{"mqtt: {tcp: ':1'}\nmqtt: {ws: ':2'}\n", `the key "mqtt" is already in line 1`},
		{"storage-way: 9\n", "storage-way in "},
		{"redis: {options: {password: '${NO_SUCH}'}}\n", `"${NO_SUCH}" is not set`},
		{"redis: {options: {password-file: /nowhere/x}}\n", "there is no file /nowhere/x"},
		{"mqtt: {tls: {server-cert: a.pem}}\n", "there is no file a.pem"},
		{"auth: {way: 1}\n", "nobody could connect"},
		{"listeners: [{address: 'ftp://x'}]\n", `yml:1: "ftp://x" is not a URL`},
		{
			"listeners: [{addresss: 'tcp://:1'}]\n",
			`there is no key "listeners[0].addresss"; did you mean "listeners[0].address"?`,
		},
		{"mqtt:\n\ttcp: x\n", ":2: the line is indented with a tab"},
		{"limits: {connect-timeout: 5}\n", `"5" is not a time such as 30s`},
		{"log: {level: loud}\n", `"loud" is neither debug, info, warn or error`},
		{"mqtt: {tcp: '', ws: ''}\n", "-tcp and -ws are both empty"},
	} {
		_, err := config.Load([]string{"-conf", file(t, tc.text)}, nil, new(bytes.Buffer))
		require.ErrorContains(t, err, tc.says, tc.text)
		require.ErrorAs(t, err, new(*config.UsageError), tc.text)
	}
	_, err := config.Load([]string{"-conf", file(t, "a: 1\nb: 1\nstorage-way: x\n")}, nil,
		new(bytes.Buffer))
	require.Equal(t, 3, strings.Count(err.Error(), ".yml:"),
		"all mistakes are reported together: %v", err)
}

func TestPartialCapabilitiesKeepDefaults(t *testing.T) {
	c := load(t, []string{
		"-conf",
		file(t, "mqtt: {options: {capabilities: {maximum-qos: 1, retain-available: 0}}}"),
	}).MQTT.Options.Capabilities
	require.Equal(t, 1, c.MaximumQoS)
	require.False(t, c.RetainAvailable)
	require.True(t, c.WildcardSubAvailable)
	require.EqualValues(t, 1024, c.ReceiveMaximum)
	require.EqualValues(t, 4294967295, c.MaximumSessionExpiryInterval)
}

func TestSecretsAreReadAndMasked(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "pw"), []byte("from-file\n"), 0o600))
	l := load(t, []string{
		"-conf",
		file(t, "storage-url: 'redis://u:sesame@h/0'\nmqtt: {info: {token: '${TOKEN}'}}\nredis: {options: {username: '$${x', password-file: "+filepath.Join(dir, "pw")+"}}"),
	}, "TOKEN=from-env")
	require.Equal(t, "from-file", l.Redis.Options.Password)
	require.Equal(t, "from-env", l.MQTT.Info.Token)
	require.Equal(t, "${x", l.Redis.Options.Username)
	var out bytes.Buffer
	require.NoError(t, l.Print(&out, nil))
	for _, secret := range []string{"from-file", "from-env", "sesame"} {
		require.NotContains(t, out.String(), secret)
	}
	require.Regexp(t, `(?m)^mqtt\.info\.token +"\(secret\)" +# .*shoal.yml:2$`, out.String())
	require.Regexp(t, `(?m)^mqtt\.tcp +":1883" +# default$`, out.String())
	require.NotContains(t, out.String(), "cluster.node-name", "a single broker has none")
}

func TestPathsAreFoundBesideTheFile(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "config"), 0o700))
	for _, name := range []string{"above.pem", "config/beside.pem"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	conf := filepath.Join(dir, "config", "x.yml")
	require.NoError(t, os.WriteFile(conf,
		[]byte("mqtt: {tls: {server-cert: ./above.pem, server-key: beside.pem}}"), 0o600))
	l := load(t, []string{"-conf", conf})
	require.Equal(t, filepath.Join(dir, "above.pem"), l.MQTT.TLS.ServerCert)
	require.Equal(t, filepath.Join(dir, "config", "beside.pem"), l.MQTT.TLS.ServerKey)
	t.Chdir(filepath.Join(dir, "config"))
	require.NoError(t, os.WriteFile("above.pem", nil, 0o600))
	require.Equal(t, "./above.pem", load(t, []string{"-conf", conf}).MQTT.TLS.ServerCert,
		"the working directory comes first")
}

func TestEnvironment(t *testing.T) {
	l := load(t, nil, "SHOAL_CLUSTER_NODE_NAME=c09", "SHOAL_CLUSTER_MEMBERS=a:1, b:2",
		"SHOAL_DRAIN_TIMEOUT=3s", "SHOAL_MQTT_TPC=x")
	require.Equal(t, []string{"a:1", "b:2"}, l.Cluster.Members)
	require.Equal(t, 3*time.Second, l.DrainTimeout)
	require.Equal(t, []string{"environment variable SHOAL_MQTT_TPC belongs to no key; did you mean SHOAL_MQTT_TCP?"}, l.Notes)
	_, err := config.Load(nil, []string{"SHOAL_STORAGE_WAY=x"}, new(bytes.Buffer))
	require.ErrorContains(t, err,
		"environment variable SHOAL_STORAGE_WAY: \"x\" is not a whole number")
}

func TestFlags(t *testing.T) {
	// The flags are those of comqtt's README, and all flags of its older releases.
	l := load(t, strings.Fields("--node-name=c02 --gossip-port=7947 --raft-port=8947 --members=localhost:7946 --tcp=:1885 --ws=:1886 --http=:1881"+
		" -log-enable -level 1 -env 1 -error-file e -info-file i -redis r:1 -redis-db 2 -redis-pass p -grpc-enable -nodes-file-dir x -raft-log-level warn -log-file f -auth-way 0 -auth-ds 0 -bind-ip 127.0.0.1"))
	require.Equal(t, "c02", l.Cluster.NodeName)
	require.Equal(t, 17947, l.Cluster.GRPCPort)
	require.Equal(t, "r:1", l.Redis.Options.Addr)
	require.Equal(t, "-nodes-file-dir", l.Dead[0].Key)

	for _, tc := range []struct{ args, says string }{
		{"-nodename c01", "there is no flag -nodename; did you mean -node-name?"},
		{"-zz", "there is no flag -zz"},
		{"-storage-way", "flag needs an argument"},
		{"-storage-way x", `-storage-way: "x" is not a whole number`},
		{"-raft-bootstrap true", `unexpected argument "true"`},
		{"-gossip-port 7947", "add -node-name"},
		{"-node-name c01 -storage sqlite", `-storage: "sqlite" is not the URL of a Redis server`},
		{
			"-node-name c01 -storage redis://x -storage-way 1",
			"-storage-way: disk contradicts -storage, which implies redis",
		},
	} {
		_, err := config.Load(strings.Fields(tc.args), nil, new(bytes.Buffer))
		require.ErrorContains(t, err, tc.says, tc.args)
	}
}

func TestHelpFitsAndIsComplete(t *testing.T) {
	var out bytes.Buffer
	_, err := config.Load([]string{"-h"}, nil, &out)
	require.ErrorIs(t, err, flag.ErrHelp)
	for line := range strings.Lines(out.String()) {
		require.LessOrEqual(t, len([]rune(strings.TrimSuffix(line, "\n"))), 100, line)
	}
	for _, name := range []string{
		"-conf", "-check", "-storage-way", "-log-level", "-raft-bootstrap",
		"(default 127.0.0.1:6379)", "(default :1883)", "Exit status",
	} {
		require.Contains(t, out.String(), name)
	}
}

func TestOnlyASingleBrokerAcceptsLoss(t *testing.T) {
	single := load(t, []string{"-accept-loss"})
	require.True(t, single.AcceptLoss)
	require.Empty(t, single.Dead)
	node := load(t, []string{"-accept-loss", "-node-name", "c01"})
	require.False(t, node.AcceptLoss)
	require.Len(t, node.Dead, 1)
}

// schema.json is up to date. UPDATE=1 go test writes it.
func TestSchemaIsThatOfTheCode(t *testing.T) {
	want, err := config.Schema()
	require.NoError(t, err)
	if os.Getenv("UPDATE") != "" {
		require.NoError(t, os.WriteFile("schema.json", want, 0o600))
	}
	have, err := os.ReadFile("schema.json")
	require.NoError(t, err)
	require.Equal(t, string(want), string(have), "run UPDATE=1 go test -run TestSchema")
	want, err = config.BridgeSchema()
	require.NoError(t, err)
	if os.Getenv("UPDATE") != "" {
		require.NoError(t, os.WriteFile("schema-bridge.json", want, 0o600))
	}
	bridge, err := os.ReadFile("schema-bridge.json")
	require.NoError(t, err)
	require.Equal(t, string(want), string(bridge), "run UPDATE=1 go test -run TestSchema")
	require.Contains(t, string(bridge), `"required-acks"`)
	want, err = config.WebhookSchema()
	require.NoError(t, err)
	if os.Getenv("UPDATE") != "" {
		require.NoError(t, os.WriteFile("schema-webhook.json", want, 0o600))
	}
	webhook, err := os.ReadFile("schema-webhook.json")
	require.NoError(t, err)
	require.Equal(t, string(want), string(webhook), "run UPDATE=1 go test -run TestSchema")
	require.Contains(t, string(webhook), `"retry-longest"`)
	for _, key := range []string{`"max-age"`, `"compatibilities"`, `"sampler"`, `"listeners"`} {
		require.Contains(t, string(have), key)
	}
}

// The file for a webhook can refer to files with secrets, and has headers in the format of HTTP.
// Errors contain the key.
func TestWebhookFile(t *testing.T) {
	secret, headers := file(t, "from a file\n"), file(t, "X-A: 1\r\nX-A: 2\n\n")
	path := file(t, "{url: 'https://x/y', secret-file: "+secret+", headers: ['Authorization: Bearer x:y'], headers-file: "+headers+
		", filters: [a/#], events: [connected], linger: 20ms}")
	l := load(t, []string{"-conf", file(t, "bridge-way: 2\nbridge-path: "+path)})
	f, err := l.Bridge()
	require.NoError(t, err)
	w := f.(*config.BridgeWebhook)
	require.Equal(t, "from a file", w.Secret)
	require.Equal(t, http.Header{"Authorization": {"Bearer x:y"}, "X-A": {"1", "2"}}, w.Header())
	require.Equal(t, 20*time.Millisecond, w.Linger)
	require.Equal(t, []any{100, 1 << 20, 10 * time.Second, 30 * time.Second},
		[]any{w.Batch, w.BatchBytes, w.Timeout, w.RetryLongest})
	for text, want := range map[string]string{
		"ulr: x":                    `:1:1: there is no key "ulr"; did you mean "url"`,
		"headers: [x]":              `header 1 is not of the form "Name: value"`,
		"qos: 0":                    "yml:1: 0 is not one of 1 to 2",
		"batch: 0":                  "yml:1: 0 is not one of 1 to 10000",
		"secret-file: /nonexistent": "secret-file in ",
	} {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		_, err = l.Bridge()
		require.ErrorContains(t, err, want)
	}
}

// outerPath matches the start of a path that could leave the directory of the test.
var outerPath = regexp.MustCompile(`(^|[^\w/:+]|\W[:+])/+|\.\.|\\`)

func FuzzFile(f *testing.F) {
	entries, err := os.ReadDir("testdata/comqtt")
	if err != nil {
		f.Fatal(err)
	}
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join("testdata", "comqtt", e.Name()))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(content)
	}
	limits := parsertest.Limits{Fixed: 24 << 20, PerByte: 2000, Variants: 2}
	f.Fuzz(func(t *testing.T, content []byte) {
		limits.Check(t, content, func(content []byte) {
			content = outerPath.ReplaceAll(content, []byte("${1}_"))
			path := filepath.Join(t.TempDir(), "x.yml")
			if err := os.WriteFile(path, content, 0o600); err != nil {
				t.Fatal(err)
			}
			_, _ = config.Load([]string{"-conf", path}, nil, new(bytes.Buffer)) // it must not panic
		})
	})
}

// FuzzOtherFiles loads the files for bridges and datasources.
func FuzzOtherFiles(f *testing.F) {
	for _, name := range []string{
		"bridge-kafka.yml", "auth-redis.yml", "auth-mysql.yml",
		"auth-postgresql.yml", "auth-http.yml",
	} {
		content, err := os.ReadFile(filepath.Join("testdata", "comqtt", name))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(content)
	}
	f.Add([]byte("url: https://x\nheaders: ['A: b', ':']\nfilters: [a/#]\nlinger: 5ms\nbatch-bytes: -1\nsecret-file: .\n"))
	f.Fuzz(func(t *testing.T, content []byte) {
		path := filepath.Join(t.TempDir(), "x.yml")
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		for way := config.BridgeToKafka; way <= config.BridgeToWebhook; way++ {
			l := config.Loaded{Config: config.Config{BridgeWay: way, BridgePath: path}}
			if b, err := l.Bridge(); err == nil && b == nil {
				t.Fatal("neither a bridge nor an error")
			}
		}
		for source := config.DatasourceRedis; source <= config.DatasourceHTTP; source++ {
			l := config.Loaded{Config: config.Config{Auth: config.Auth{
				Way: 1, Datasource: source,
				ConfPath: path,
			}}}
			_, _ = l.Datasource() // it must not panic
		}
	})
}

func TestPortsFollowTheGossipPort(t *testing.T) {
	c := load(t, []string{
		"-node-name", "c02", "--gossip-port=7947",
		"--members=localhost:7946",
	}).Cluster
	require.Equal(t, 8947, c.RaftPort)
	require.Equal(t, 17947, c.GRPCPort)
	l := load(t, []string{
		"-node-name", "c01", "-raft-bootstrap=true", "-tcp", "1884", "-ws",
		"",
	})
	require.Equal(t, 8946, l.Cluster.RaftPort)
	require.True(t, l.Cluster.RaftBootstrap)
	require.Equal(t, ":1884", l.MQTT.TCP)
	require.True(t, l.IsNode)
}

func TestOnlyTheFirstMistakesAreReported(t *testing.T) {
	for _, entry := range []string{"{x: 1}", "1", "{address: x}"} {
		text := "listeners: [" + strings.Repeat(entry+",", longtest.Or(t, 200, 5000)) + "]\n"
		_, err := config.Load([]string{"-conf", file(t, text)}, nil, new(bytes.Buffer))
		require.Error(t, err)
		require.Equal(t, 100, strings.Count(err.Error(), "\n"), entry)
		require.Regexp(t, `\nand \d+ more mistakes$`, err.Error())
	}
}
