package config_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/server/config"
)

// comqtt returns a directory with the configuration files of comqtt's repository. In them,
// cmd/config/x.yml refers to ./config/y.yml.
func comqtt(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "config")
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata/comqtt")))
	return dir
}

func TestComqttFiles(t *testing.T) {
	dir := comqtt(t)
	for _, tc := range []struct {
		file   string
		isNode bool
		args   []string
		check  func(t *testing.T, l *config.Loaded)
	}{
		{"single.yml", false, nil, func(t *testing.T, l *config.Loaded) {
			require.Equal(t, 1, l.StorageWay)
			require.Equal(t, filepath.Join(dir, "comqtt.db"), l.StoragePath)
			require.Equal(t, ":1883", l.MQTT.TCP)
			require.Equal(t, 1, l.MQTT.Options.SysTopicResendInterval)
			require.Equal(t, 30, l.Log.MaxAge, "max-age, which comqtt does not read")
			require.Equal(t, 10, l.Log.MaxBackups)
			require.Empty(t, l.MQTT.QUIC, "quic is listened on only when asked")
		}},
		{"node1.yml", true, nil, func(t *testing.T, l *config.Loaded) {
			require.Equal(t, "c01", l.Cluster.NodeName)
			require.True(t, l.Cluster.RaftBootstrap)
			require.Equal(t, []string{"127.0.0.1:7946"}, l.Cluster.Members)
			require.Equal(t, filepath.Join(dir, "data", "c01"), l.Cluster.RaftDir)
			require.Equal(t, 3, l.StorageWay)
			require.Equal(t, "comqtt", l.Redis.Prefix)
		}},
		{"node2.yml", true, nil, func(t *testing.T, l *config.Loaded) {
			require.Equal(t, 7947, l.Cluster.BindPort)
			require.Equal(t, 17947, l.Cluster.GRPCPort)
		}},
		{"node3.yml", true, nil, func(t *testing.T, l *config.Loaded) {
			require.Equal(t, ":1887", l.MQTT.TCP)
		}},
		{"docker-n1.yml", true, nil, func(t *testing.T, l *config.Loaded) {
			require.Equal(t, "0.0.0.0", l.Cluster.BindAddr)
			require.Equal(t, 17946, l.Cluster.GRPCPort, "not in the file")
			require.Equal(t, 2, l.MQTT.Options.Capabilities.MaximumQoS, "not in the file")
			require.Equal(t, 3, l.MQTT.Options.Capabilities.MinimumProtocolVersion)
			level, err := l.LogLevel()
			require.NoError(t, err)
			require.Equal(t, slog.LevelDebug, level)
		}},
		{"docker-n2.yml", true, nil, func(t *testing.T, l *config.Loaded) {
			require.Equal(t, "comqtt2", l.Cluster.NodeName)
		}},
		{"docker-n3.yml", true, nil, func(t *testing.T, l *config.Loaded) {
			require.False(t, l.Cluster.RaftBootstrap)
		}},
		{"conf.yml", true, nil, func(t *testing.T, l *config.Loaded) {
			require.Equal(t, ":2000", l.MQTT.QUIC)
			require.Equal(t, 18946, l.Cluster.GRPCPort)
		}},
	} {
		t.Run(tc.file, func(t *testing.T) {
			if tc.file == "conf.yml" {
				// This file must be used from the parent directory, and requests QUIC without a
				// certificate.
				t.Chdir(filepath.Dir(dir))
				require.NoError(t, os.MkdirAll("cmd/config", 0o700))
				require.NoError(t, os.CopyFS("cmd/config", os.DirFS(dir)))
			}
			var environ []string
			if strings.HasPrefix(tc.file, "docker-") { // docs/migrating.md names these
				environ = []string{"SHOAL_CLUSTER_SECRET=" + clusterapi.NewSecret(), "SHOAL_AUTH_ALLOW_ANONYMOUS=true"}
			}
			l := load(t, append(tc.args, "-conf", filepath.Join(dir, tc.file)), environ...)
			require.False(t, l.IsLocalOnly(nil), "comqtt admits clients from other machines")
			require.Equal(t, tc.isNode, l.IsNode)
			tc.check(t, l)
		})
	}
}

func TestDatasources(t *testing.T) {
	dir := comqtt(t)
	for datasource, want := range map[string]func(t *testing.T, f any){
		"1 auth-redis.yml": func(t *testing.T, f any) {
			r := f.(*config.AuthRedis)
			require.Equal(t, "comqtt-auth", r.AuthPrefix)
			require.Equal(t, 2, r.ACLMode)
		},
		"2 auth-mysql.yml": func(t *testing.T, f any) {
			m := f.(*config.AuthSQL)
			require.Equal(t, "12345678", m.DSN.LoginPassword)
			require.Equal(t, "utf8", m.DSN.Charset)
		},
		"3 auth-postgresql.yml": func(t *testing.T, f any) {
			require.Equal(t, "disable", f.(*config.AuthSQL).DSN.SSLMode)
		},
		"4 auth-http.yml": func(t *testing.T, f any) {
			require.Equal(t, "http://localhost:8080/comqtt/auth", f.(*config.AuthHTTP).AuthURL)
		},
	} {
		t.Run(datasource, func(t *testing.T) {
			number, name, _ := strings.Cut(datasource, " ")
			l := load(t, []string{
				"-auth-way", "1", "-auth-ds", number, "-auth-path",
				filepath.Join(dir, name),
			})
			f, err := l.Datasource()
			require.NoError(t, err)
			want(t, f)
		})
	}
	l := load(t, []string{"-conf", file(t, "bridge-way: 1\nbridge-path: "+filepath.Join(dir,
		"bridge-kafka.yml"))})
	bridge := func(l *config.Loaded) (*config.BridgeKafka, error) {
		f, err := l.Bridge()
		k, _ := f.(*config.BridgeKafka)
		return k, err
	}
	k, err := bridge(l)
	require.NoError(t, err)
	require.Equal(t, []string{"testtopic/3"}, k.Rules.Topics)
	path := file(t, "kafka-options: {required-acks: -1, topic: t}")
	l = load(t, []string{"-conf", file(t, "bridge-way: 1\nbridge-path: "+path)})
	k, err = bridge(l)
	require.NoError(t, err)
	require.Equal(t, -1, k.Kafka.RequiredAcks)
	secret := file(t, "from a file\n")
	for text, want := range map[string]string{
		"kafka-options: {required-acks: 2}":               "yml:1: 2 is not one of -1 to 1",
		"kafka-options: {format: xml}":                    `yml:1: "xml" is not one of`,
		"kafka-options: {sasl-pasword: x}":                `:1:17: there is no key "kafka-options.sasl-pasword"; did you mean`,
		"out: [{filters: [a], topic: t, format: comqtt}]": `yml:1: "comqtt" is not one of`,
		"in: [{topics: [a], group: g, qos: 3}]":           "yml:1: 3 is not one of 0 to 2",
		"kafka-options: {topic: t, sasl-mechanism: plain, sasl-user: u, sasl-password-file: " + secret + "}": "",
	} {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		k, err = bridge(l)
		if want != "" {
			require.ErrorContains(t, err, want)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, "from a file", k.Kafka.Password)
	}
}

func TestDeadKeysAreNamed(t *testing.T) {
	l := load(t, []string{"-conf", file(t, `
auth-way: 0
mqtt: {options: {inline-client: true, capabilities: {compatibilities: {obscure-not-authorized: true}}}}
log: {sampler: {burst: 1}}
`)})
	var keys []string
	for _, d := range l.Dead {
		keys = append(keys, d.Key)
		require.NotEmpty(t, d.Reason)
		require.Contains(t, d.Where, "shoal.yml:")
	}
	require.ElementsMatch(t, []string{
		"mqtt.options.inline-client",
		"mqtt.options.capabilities.compatibilities.obscure-not-authorized", "log.sampler",
	}, keys)
}

func TestOlderLevels(t *testing.T) {
	for _, tc := range []struct {
		args []string
		text string
		want slog.Level
	}{
		{nil, "", slog.LevelInfo},
		{[]string{"-level", "0"}, "", slog.LevelDebug},
		{[]string{"-level", "3"}, "", slog.LevelError},
		{[]string{"-level", "3", "-log-level", "debug"}, "", slog.LevelDebug},
		{nil, "log: {level: 4}", slog.LevelWarn},
		{nil, "log: {level: 1, info-file: x, error-file: y}", slog.LevelInfo},
		{nil, "log: {level: -4}", slog.LevelDebug},
	} {
		args := tc.args
		if tc.text != "" {
			args = append(args, "-conf", file(t, tc.text))
		}
		level, err := load(t, args).LogLevel()
		require.NoError(t, err)
		require.Equal(t, tc.want, level, tc)
	}
	level, err := load(t, []string{"-log-enable=false"}).LogLevel()
	require.NoError(t, err)
	require.Greater(t, level, slog.LevelError)
}

func TestVariablesOfComqttOverrideTheFile(t *testing.T) {
	conf := []string{"-conf", file(t, "cluster: {node-name: a}\nmqtt: {tcp: ':1', ws: ':2'}\nredis: {options: {password: old}}\n")}
	l := load(t, conf, "COMQTT_MQTT_TCP=:3", "COMQTT_MQTT_WS=", "COMQTT_REDIS_OPTIONS_PASSWORD=",
		"COMQTT_CLUSTER_BIND_ADDR=127.0.0.2", "COMQTT_CLUSTER_RAFT_BOOTSTRAP=true", "COMQTT_STORAGE_WAY=3",
		"COMQTT_REDIS_OPTIONS_ADDR=127.0.0.1:7", "COMQTT_CLUSTER_QUEUE_DEPTH=5")
	require.Equal(t, ":3", l.MQTT.TCP)
	require.Empty(t, l.MQTT.WS)
	require.Empty(t, l.Redis.Options.Password)
	require.Equal(t, "127.0.0.2", l.Cluster.BindAddr)
	require.True(t, l.Cluster.RaftBootstrap)
	require.Equal(t, "redis", l.Storage)
	require.Equal(t, "COMQTT_MQTT_TCP", l.GivenBy("mqtt.tcp"))
	require.Len(t, l.Dead, 1)
	require.Equal(t, "COMQTT_CLUSTER_QUEUE_DEPTH", l.Dead[0].Key)

	require.Equal(t, ":4", load(t, conf, "COMQTT_MQTT_TCP=:3", "SHOAL_MQTT_TCP=:4").MQTT.TCP)
	require.Equal(t, ":5", load(t, append(conf, "-tcp=:5"), "COMQTT_MQTT_TCP=:3").MQTT.TCP)

	_, err := config.Load(conf, []string{"COMQTT_CLUSTER_BIND_PORT=x"}, nil)
	require.ErrorContains(t, err, "COMQTT_CLUSTER_BIND_PORT")
	_, err = config.Load(conf, []string{"COMQTT_AUTH_WAY="}, nil)
	require.ErrorContains(t, err, "COMQTT_AUTH_WAY", "it would admit everybody")
}

func TestVariablesOfComqttAreNeverIgnoredSilently(t *testing.T) {
	conf := []string{"-conf", file(t, "cluster: {node-name: a}\n")}
	l := load(t, conf, "COMQTT_MQTT_TPC=:3")
	require.Contains(t, strings.Join(l.Notes, "\n"), "did you mean COMQTT_MQTT_TCP?")
	l = load(t, nil, "COMQTT_MQTT_TCP=:3")
	require.Equal(t, ":1883", l.MQTT.TCP)
	require.Contains(t, strings.Join(l.Notes, "\n"), "COMQTT_MQTT_TCP has no effect without a file")

	// Kubernetes sets these for the Services comqtt and comqtt-cluster-raft.
	l = load(t, conf, "COMQTT_PORT=tcp://10.0.0.1:1883", "COMQTT_SERVICE_HOST=10.0.0.1",
		"COMQTT_SERVICE_PORT=1883", "COMQTT_SERVICE_PORT_MQTT=1883", "COMQTT_PORT_1883_TCP_ADDR=10.0.0.1",
		"COMQTT_CLUSTER_RAFT_PORT=tcp://10.0.0.2:8946")
	require.Equal(t, load(t, conf).Notes, l.Notes)
}
