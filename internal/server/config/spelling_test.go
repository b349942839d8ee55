package config_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/config"
)

// loadText loads a configuration file, and the files of its datasource and its bridge. In text,
// OTHER stands for the path of a second file with the contents other.
func loadText(t *testing.T, text, other string) (l *config.Loaded, second any, err error) {
	t.Helper()
	path := file(t, strings.ReplaceAll(text, "OTHER", file(t, other)))
	l, err = config.Load([]string{"-conf", path}, nil, new(bytes.Buffer))
	if err != nil {
		return nil, nil, err
	}
	second, err = l.Datasource()
	if second == nil && err == nil {
		second, err = l.Bridge()
	}
	return l, second, err
}

const (
	withRedis   = "auth: {way: 1, datasource: 1, conf-path: OTHER}"
	withMySQL   = "auth: {way: 1, datasource: 2, conf-path: OTHER}"
	withHTTP    = "auth: {way: 1, datasource: 4, conf-path: OTHER}"
	withKafka   = "{bridge-way: 1, bridge-path: OTHER}"
	withWebhook = "{bridge-way: 2, bridge-path: OTHER}"
)

func TestWhatCannotTakeEffectIsRefused(t *testing.T) {
	pem := file(t, "x")
	for _, tc := range []struct{ text, other, says string }{
		{"log: {level: info}\n---\nauth: {way: 1}\n", "", `yml:2: a second document`},
		{"\nauth: {datasource: 5, conf-path: OTHER}", "", `yml:2: .*set auth.way`},
		{"auth: {blacklist-path: OTHER}", "", `yml:1: .*set auth.way`},
		{"bridge-path: OTHER", "", `yml:1: .*set bridge-way`},
		{"auth-way: 1\nauth: {way: 0}", "", `yml:2:\d+: .*already in line 1`},
		{"log: {max-age: 1,\n maxage: 2}", "", `yml:2:\d+: .*already in line 1`},
		{"limits: {memory: 512}", "", `limits.memory in .*yml:1: .*512MiB`},
		{"limits: {connections: -1}", "", `limits.connections in .*yml:1: .*negative`},
		{"limits: {total: {sessions: -1}}", "", `limits.total.sessions in .*yml:1: `},
		{"limits: {publishes-per-client: NaN}", "", `yml:1:\d+: limits.publishes-per-client`},
		{"limits: {queued-bytes: '1,5 GB'}", "", `yml:1:\d+: limits.queued-bytes`},
		{"mqtt:\n\ttcp: :1883\n", "", `yml:2: .*indented with a tab`},
		{"mqtt:\n\u00a0\u00a0tcp: :1883\n", "", `yml:2: .*U\+00A0`},
		{"data-dir: “data”", "", `yml:1:\d+: .*typographic`},
		{"# caf\xe9\n", "", `yml:1: .*UTF-8`},
		{"data-dir: ~ann/x", "", `yml:1: .*~ann`},
		{"mqtt: {info: {token: !secret name}}", "", `yml:1:\d+: .*quotes`},
		{"mqtt:\n  info:\n    token: #abc\n", "", `yml:3:\d+: .*quotes`},
		{"mqtt:\n  info:\n    token: &abc\n", "", `yml:3:\d+: .*quotes`},
		{"mqtt: {info: {token: a, token-file: OTHER}}", "b", `yml:1: .*only one`},
		{
			"listeners:\n- address: tcp://:1\n  tls: {server-cert: OTHER, server-key: OTHER}", "",
			`yml:2: .*tls://`,
		},
		{withRedis, "auth-prefix: users", `auth-mode is missing`},
		{withRedis, "\nauth-mode: 3", `auth-mode in .*yml:2: 3 is not one of`},
		{withHTTP, "auth-mode: 1\nacl-url: http://x", `yml:2: .*set acl-mode`},
		{withHTTP, "auth-mode: 1\nmethod: put", `method in .*yml:2: `},
		{withHTTP, "auth-mode: 1\ncontent-type: json", `content-type in .*yml:2: `},
		{withHTTP, "auth-mode: 1\ntls-cert: " + pem + "\ntls-key: " + pem, `yml:2: .*set tls-enable`},
		{withMySQL, "auth-mode: 1\ndsn: {sslmode: require}", `dsn.sslmode in .*yml:2: `},
		{withKafka, "kafka-options: {tls-ca: " + pem + "}", `yml:1: .*set kafka-options.tls-enable`},
		{withWebhook, "tls-key: " + pem, `tls-key in .*yml:1: .*tls-cert`},
		{withWebhook, "filters:\n  - a\n  - #\n", `yml:3:\d+: .*'#'`},
		{withWebhook, "secret-file: " + file(t, "\n"), `is empty`},
	} {
		_, _, err := loadText(t, tc.text, tc.other)
		if assert.Error(t, err, "%s\n%s", tc.text, tc.other) {
			assert.Regexp(t, tc.says, err.Error())
		}
	}
}

func TestWhatIsSwitchedOffGivesAWarning(t *testing.T) {
	for _, tc := range []struct{ text, other, says string }{
		{"auth: {way: 0, datasource: 1, conf-path: x.yml}", "", "auth.datasource in "},
		{"{bridge-way: 0, bridge-path: x.yml}", "", "bridge-path in "},
		{"redis: {options: {addr: 'r:1'}}", "", "redis.options.addr in "},
		{withRedis, "auth-mode: 0", "everyone may connect"},
	} {
		l, _, err := loadText(t, tc.text, tc.other)
		require.NoError(t, err)
		assert.Contains(t, strings.Join(l.Notes, "\n"), tc.says)
	}
}

func inUTF16(text string) string {
	b := []byte{0xff, 0xfe}
	for _, u := range utf16.Encode([]rune(text)) {
		b = append(b, byte(u), byte(u>>8))
	}
	return string(b)
}

func TestOrdinarySpellings(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	require.NoError(t, os.WriteFile(filepath.Join(home, "token"), []byte(inUTF16("tö\r\n")), 0o600))
	const text = `---
data-dir: ~/shoal
durability: Fsync
drain-timeout: 1d 12h
pprof-enable: yes
dashboard-enable: Off
log: {level: WARNING, format: JSON}
mqtt:
  ws:
  info: {token-file: ~/token}
limits:
  queued-bytes: 64MB
  in-flight-bytes: 64 MiB
  memory: 1.5GB
  keep-alive-maximum: 5m
  total: &total {sessions: 10_000}
tenants: {defaults: *total}
---
# the end
`
	for _, saved := range []string{
		text, "\ufeff" + text, strings.ReplaceAll(text, "\n", "\r"),
		inUTF16(strings.ReplaceAll(text, "\n", "\r\n")),
	} {
		l, _, err := loadText(t, saved, "")
		require.NoError(t, err)
		require.Equal(t, filepath.Join(home, "shoal"), l.DataDir)
		require.Equal(t, "fsync", l.Durability)
		require.Equal(t, 36*time.Hour, l.DrainTimeout)
		require.True(t, l.PprofEnable)
		require.False(t, l.Dashboard)
		require.Equal(t, "json", l.Log.Format)
		require.Empty(t, l.MQTT.WS)
		require.Equal(t, "tö", l.MQTT.Info.Token)
		require.Equal(t, 64_000_000, l.Limits.QueuedBytes)
		require.Equal(t, 64<<20, l.Limits.InFlightBytes)
		require.EqualValues(t, 1_500_000_000, l.MemoryBytes())
		require.EqualValues(t, 300, l.Limits.KeepAliveMaximum)
		require.Equal(t, 10_000, l.Tenants.Defaults.Sessions)
	}
}

func TestSecondFilesTakeEffect(t *testing.T) {
	_, f, err := loadText(t, withRedis,
		"auth-mode: 1\nredis-options: {password-file: "+file(t, "\ufeffsesame\r\n")+"}")
	require.NoError(t, err)
	assert.Equal(t, "sesame", f.(*config.AuthRedis).RedisOptions.Password)

	_, f, err = loadText(t, withHTTP,
		"auth-mode: 1\nauth-url: http://a/\ncontent-type: Application/JSON; charset=utf-8")
	require.NoError(t, err)
	assert.Equal(t, "application/json", f.(*config.AuthHTTP).ContentType)

	_, f, err = loadText(t, withKafka, "out: [{filters: [a], topic: 'm.${1}', key: '$${client}'}]")
	require.NoError(t, err)
	assert.Equal(t, "m.${1}", f.(*config.BridgeKafka).Out[0].Topic)
	assert.Equal(t, "${client}", f.(*config.BridgeKafka).Out[0].Key)

	l := load(t, []string{
		"-redis-pass", "flag", "-conf",
		file(t, "redis: {options: {password-file: "+file(t, "file")+"}}"),
	})
	assert.Equal(t, "flag", l.Redis.Options.Password, "a flag overrides the file")
}

func TestErrorsHaveNoSecrets(t *testing.T) {
	for _, text := range []string{
		"storage-url: redis://u:Sesame/Sesame@host",
		"storage-url: redis://u:1#Sesame@host",
		"storage-url: u:Sesame@host",
		"redis: {options: {addr: 'redis://u:Sesame@host'}}\nstorage-way: 3",
		"redis: {options: {password:Sesame}}",
		"redis: {options: {password: open,Sesame}}",
		"redis: {options: {password: 'a${Sesame'}}",
		"redis: {options: {password: *Sesame}}",
		"redis:\n  options:\n    db: 0\n      password=Sesame",
		"listeners: [{address: 'mqtt://u:Sesame@host'}]",
		"ann:$7$101$Sesame$Sesame",
	} {
		_, _, err := loadText(t, text, "")
		if assert.Error(t, err, text) {
			assert.NotContains(t, err.Error(), "Sesame")
		}
	}
	l, _, err := loadText(t, "storage-url: redis://h?master_set=m&sentinel_password=Sesame\n"+
		"mqtt: {info: {token: 'a://Sesame'}}", "")
	require.NoError(t, err)
	var out bytes.Buffer
	require.NoError(t, l.Print(&out, nil))
	assert.NotContains(t, out.String(), "Sesame")
}

// In many countries, 25.000 is twenty-five thousand.
func TestNumberThatCanBeReadInTwoWays(t *testing.T) {
	for key, text := range map[string]string{
		"limits.queued-bytes":         "limits: {queued-bytes: 25.000}",
		"limits.memory":               "limits: {memory: 1.500 GB}",
		"limits.publishes-per-client": "limits: {publishes-per-client: 1.000}",
	} {
		_, _, err := loadText(t, text, "")
		require.ErrorContains(t, err, key)
		require.ErrorContains(t, err, "can be read in two ways")
	}
}

func TestFlappingNeedsAllItsValues(t *testing.T) {
	for text, says := range map[string]string{
		"{ban: 1h}":                    "limits.flapping.connections",
		"{connections: 5, window: 0s}": "limits.flapping.window",
		"{connections: 5, ban: 0s}":    "limits.flapping.ban",
		"{connections: -1}":            "limits.flapping.connections",
	} {
		_, _, err := loadText(t, "limits: {flapping: "+text+"}", "")
		require.ErrorContains(t, err, says, text)
	}
	_, _, err := loadText(t, "limits: {flapping: {connections: 0, ban: 1h}}", "")
	require.NoError(t, err)
}
