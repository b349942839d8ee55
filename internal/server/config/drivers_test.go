package config_test

import (
	"bytes"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/config"
)

const (
	withPostgres = "auth: {way: 1, datasource: 3, conf-path: OTHER}"
	// The first line of a file that works.
	byName  = "auth-mode: 1\n"
	aHook   = "url: https://example.org/hook\n"
	aRule   = "out: [{filters: [a], topic: t}]\n"
	aFilter = "\nfilters: [a]"
)

// Each mistake is in line 2.
func TestMistakesInFilesOfDrivers(t *testing.T) {
	t.Setenv("EMPTY", "")
	t.Setenv("BLANK", " \n")
	t.Setenv("SECRET", "s3cret")
	junk := file(t, "x")
	const login = "\nauth-url: https://a/"
	for _, tc := range []struct{ with, text, says string }{
		{withHTTP, byName + "tls-enable: true\nauth-url: http://a/", "write https://.*set tls-enable to false"},
		{withHTTP, byName + "tls-enable: true\nacl-mode: 1\nacl-url: http://a/" + login, "acl-url.*plain text"},
		{withHTTP, byName + "tls-ca: " + junk + "\nauth-url: http://a/", "plain text"},
		{withHTTP, byName + "tls-ca: " + junk + login, "PEM"},
		{withHTTP, byName + "acl-mode: 1\nacl-url:" + login, "needs acl-url"},
		{withHTTP, "\n" + byName, "needs auth-url"},
		{withHTTP, byName + "auth-url: localhost:8080/auth", "https://"},
		{withHTTP, byName + "auth-url: http://http://a/auth", "port"},
		{withHTTP, byName + "auth-url: http://a:80800/auth", "port"},
		{withHTTP, byName + "auth-url: http://a/auth?user=%u", "placeholders"},
		{withHTTP, byName + "review-url: ${EMPTY}" + login, "EMPTY is empty"},
		{withHTTP, byName + "acl-mode: all", "username, clientid"},
		{withRedis, byName + "redis-options: {addr: 'redis://:s3cret@a'}", "only the host and the port"},
		{withRedis, byName + "redis-options: {addr: 'a:1,b:2'}", "only the host and the port"},
		{withRedis, byName + "redis-options: {addr: a 6379}", "only the host and the port"},
		{withRedis, byName + "redis-options: {addr: 'a:63790000'}", "port"},
		{withRedis, byName + "redis-options: {db: -1}", "not one of"},
		{withRedis, byName + "redis-options: {password: '${EMPTY}'}", "EMPTY is empty"},
		{withRedis, byName + "password-hash: hmac-sha256", "needs hash-key"},
		{withRedis, byName + "hash-key: s3cret", "set password-hash"},
		{withRedis, byName + "password-hash: argon2", "bcrypt"},
		{withPostgres, byName + "dsn: {sslmode: disabled}", "disable, allow, prefer, require"},
		{withPostgres, byName + "dsn: {sslmode: '${EMPTY}'}", "EMPTY is empty"},
		{withPostgres, byName + "dsn: {host: 'postgres://u:s3cret@a/db'}", "only the host"},
		{withPostgres, byName + "dsn: {host: 'a:1', port: 2}", "dsn.port"},
		{withPostgres, byName + `auth: {table: '"users"'}`, "quotes"},
		{withMySQL, byName + "dsn: {host: 'tcp(a:3306)'}", "only the host"},
		{withMySQL, byName + "dsn: {charset: utf8mb4_general_ci}", "utf8mb4"},
		{withMySQL, byName + "auth: {user-column: '`name`'}", "quotes"},
		{withMySQL, byName + "auth: {password-column: '-'}", "name of"},
		{withKafka, aRule + "kafka-options: {brokers: 'SASL_SSL://a:9092'}", "tls-enable"},
		{withKafka, aRule + "kafka-options: {brokers: 'a:1;b:2'}", "only the host and the port"},
		{withKafka, aRule + "kafka-options: {brokers: []}", "at least one"},
		{withKafka, aRule + "kafka-options: {topic: mqtt/events}", "letters, digits"},
		{withKafka, aRule + "kafka-options: {sasl-mechanism: GSSAPI}", "SCRAM-SHA-512"},
		{withKafka, aRule + "kafka-options: {sasl-mechanism: plain, sasl-user: u}", "needs .*sasl-password"},
		{withKafka, aRule + "kafka-options: {sasl-mechanism: '${EMPTY}'}", "EMPTY is empty"},
		{withKafka, aRule + "kafka-options: {compression: brotli}", "none, gzip, snappy"},
		{withKafka, aRule + "rules: {topics: ['a/#/b']}", `"a/#/b"`},
		{withKafka, "\nout: [{topic: t}]", `needs out\[0\].filters`},
		{withKafka, "\nout: [{filters: [a], topic: '${key}'}]", `\$\{client\}`},
		{withKafka, "\nin: [{topics: [a]}]", `needs in\[0\].group`},
		{withKafka, "\nin: [{topics: ['a.*'], group: g}]", "letters, digits"},
		{withKafka, "\nin: [{topics: [a], group: g, topic: 'from/#'}]", "wildcard"},
		{withKafka, "in: [{topics: [a], group: g},\n {topics: [b], group: g}]", "its own"},
		{withWebhook, aHook + "secret: ${EMPTY}" + aFilter, "EMPTY is empty"},
		{withWebhook, aHook + "secret: ${BLANK}" + aFilter, "BLANK is empty"},
		{withWebhook, aHook + "secret: $SECRET" + aFilter, `write \$\{SECRET\}`},
		{withWebhook, aHook + "secret-file: " + file(t, " \n") + aFilter, "is empty"},
		{withWebhook, aHook + "secret-file: ${EMPTY}" + aFilter, "EMPTY is empty"},
		{withWebhook, aHook + "headers: ['Authorization: Bearer ${EMPTY}']" + aFilter, "EMPTY is empty"},
		{withWebhook, aHook + "headers: [Authorization: ]" + aFilter, "no value"},
		{withWebhook, aHook + "headers-file: " + file(t, "# none\n") + aFilter, "no header"},
		{withWebhook, aHook + "headers: {Content-Type: text/plain}" + aFilter, "itself"},
		{withWebhook, aHook + `headers: ['-H "X-Key: s3cret"']` + aFilter, "Name: value"},
		{withWebhook, aHook + "events: [connect]", "connected, disconnected"},
		{withWebhook, aHook + "filters: ['a/#,b/#']", `"a/#,b/#"`},
		{withWebhook, aHook + "retry-longest: 1s\nretry-first: 2s" + aFilter, "retry-first"},
		{withWebhook, aHook + "timeout: 1M" + aFilter, "30s, 5m"},
		{withWebhook, "\nurl: example.org/hook" + aFilter, "https://"},
		{withWebhook, "\n" + aHook, "filters or events"},
		{withWebhook, "url: http://a/\ntls-ca: " + junk + aFilter, "plain text"},
	} {
		_, _, err := loadText(t, tc.with, tc.text)
		if assert.Error(t, err, tc.text) {
			assert.Regexp(t, `yml:2:.*`+tc.says, err.Error(), tc.text)
			assert.NotContains(t, err.Error(), "s3cret")
		}
	}
}

func TestEmptySecretsOfTheMainFile(t *testing.T) {
	conf := file(t, "mqtt: {info: {token: '${EMPTY}'}}")
	_, err := config.Load([]string{"-conf", conf}, []string{"EMPTY="}, new(bytes.Buffer))
	require.ErrorContains(t, err, "EMPTY is empty")
	empty := []string{"SHOAL_MQTT_INFO_TOKEN="}
	_, err = config.Load(nil, empty, new(bytes.Buffer))
	require.NoError(t, err)
	conf = file(t, "mqtt: {info: {token: abc}}")
	_, err = config.Load([]string{"-conf", conf}, empty, new(bytes.Buffer))
	require.ErrorContains(t, err, "SHOAL_MQTT_INFO_TOKEN: it is empty")
}

func driverFile[T any](t *testing.T, with, text string) *T {
	t.Helper()
	_, read, err := loadText(t, with, text)
	require.NoError(t, err, text)
	f, ok := read.(*T)
	require.True(t, ok)
	return f
}

func TestSpellingsInFilesOfDrivers(t *testing.T) {
	t.Setenv("TOKEN", "abc\n")
	for _, headers := range []string{
		"\n- Authorization: Bearer ${TOKEN}\n- 'X-Id: 7'", "\n  Authorization: Bearer abc\n  X-Id: 7",
		" [{Authorization: Bearer abc, X-Id: 7}]", " |\n  Authorization: Bearer abc\n  X-Id : 7\n",
	} {
		w := driverFile[config.BridgeWebhook](t, withWebhook, aHook+"headers:"+headers+aFilter)
		require.Equal(t, http.Header{"Authorization": {"Bearer abc"}, "X-Id": {"7"}}, w.Header())
	}
	w := driverFile[config.BridgeWebhook](t, withWebhook,
		aHook+"events: [Session_Ended]\ntimeout: 10 Seconds\nlinger: 5 Milliseconds\nretry-first: 1 hr")
	require.Equal(t, []string{"session-ended"}, w.Events)
	require.Equal(t, []time.Duration{10 * time.Second, 5 * time.Millisecond, time.Hour},
		[]time.Duration{w.Timeout, w.Linger, w.RetryLongest})

	k := driverFile[config.BridgeKafka](t, withKafka, aRule+`kafka-options: {brokers: ["a:1, b:2", c],
  compression: GZIP, required-acks: all, balancer: RoundRobin,
  sasl-mechanism: scram_sha256, sasl-user: u, sasl-password: p}`).Kafka
	require.Equal(t, []string{"a:1", "b:2", "c"}, k.Brokers)
	require.Equal(t, []any{1, -1, 1, "SCRAM-SHA-256"},
		[]any{k.Compression, k.RequiredAcks, k.Balancer, k.SASL})

	r := driverFile[config.AuthRedis](t, withRedis,
		"auth-mode: Username\nacl-mode: client-id\npassword-hash: bcrypt")
	require.Equal(t, []int{1, 2, 1}, []int{r.AuthMode, r.ACLMode, r.PasswordHash})

	for host, want := range map[string][]any{
		"db:3307": {"db", 3307}, "[::1]": {"::1", 0}, "::1": {"::1", 0}, "[::1]:7": {"::1", 7},
		"/run/mysqld/mysqld.sock": {"/run/mysqld/mysqld.sock", 0},
	} {
		d := driverFile[config.AuthSQL](t, withMySQL, byName+"dsn: {charset: UTF-8, host: '"+host+"'}").DSN
		require.Equal(t, want, []any{d.Host, d.Port})
		require.Equal(t, "utf8mb4", d.Charset)
	}
}

func TestDoubtsInFilesOfDrivers(t *testing.T) {
	for _, tc := range []struct{ with, text, says string }{
		{withWebhook, aHook + "filters: [sensors/*]", "+ and #"},
		{withKafka, aRule + "kafka-options: {sasl-mechanism: plain, sasl-user: u, sasl-password: p}", "tls-enable"},
	} {
		l, _, err := loadText(t, tc.with, tc.text)
		require.NoError(t, err)
		assert.Contains(t, strings.Join(l.Notes, "\n"), tc.says)
	}
}
