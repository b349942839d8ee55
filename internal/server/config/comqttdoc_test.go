package config

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

const fromComqtt = "../../../docs/configuration.md"

// comqttKeys has the keys of comqtt's files that have an effect, each with a test of its effect.
var comqttKeys = map[string]string{
	"storage-way":            "internal/dev/processtest.TestWalkThroughByFlags",
	"storage-path":           "internal/dev/processtest.TestComqttSingle",
	"bridge-way":             "internal/dev/processtest.TestConfWithBridge",
	"bridge-path":            "internal/dev/processtest.TestConfWithBridge",
	"pprof-enable":           "internal/dev/processtest.TestInfoListenerKeys",
	"dashboard-enable":       "internal/dev/processtest.TestInfoListenerKeys",
	"dashboard.secret-file":  "internal/dev/processtest.TestInfoListenerKeys",
	"dashboard.users-file":   "internal/server/program.TestDashboardUsers",
	"auth.way":               "internal/dev/processtest.TestComqttRedisUsers",
	"auth.datasource":        "internal/dev/processtest.TestComqttRedisUsers",
	"auth.conf-path":         "internal/dev/processtest.TestComqttRedisUsers",
	"auth.blacklist-path":    "internal/dev/processtest.TestComqttBlacklist",
	"mqtt.tcp":               "internal/dev/processtest.TestComqttSingle",
	"mqtt.ws":                "internal/dev/processtest.TestComqttSingle",
	"mqtt.http":              "internal/dev/processtest.TestInfoListener",
	"mqtt.quic":              "internal/dev/processtest.TestListeners",
	"mqtt.tls.ca-cert":       "internal/dev/processtest.TestClientCertificates",
	"mqtt.tls.server-cert":   "internal/dev/processtest.TestClientCertificates",
	"mqtt.tls.server-key":    "internal/dev/processtest.TestClientCertificates",
	"mqtt.tls.zero-rtt":      "listen/quic.TestZeroRTT",
	"mqtt.options":           "internal/dev/processtest.TestCapabilities",
	"cluster.node-name":      "internal/dev/processtest.TestWalkThroughByFiles",
	"cluster.bind-addr":      "internal/dev/processtest.TestWalkThroughByFiles",
	"cluster.bind-port":      "internal/dev/processtest.TestWalkThroughByFiles",
	"cluster.advertise-addr": "internal/dev/processtest.TestAdvertise",
	"cluster.advertise-port": "internal/dev/processtest.TestAdvertise",
	"cluster.members":        "internal/dev/processtest.TestWalkThroughByFiles",
	"cluster.raft-port":      "internal/dev/processtest.TestWalkThroughByFiles",
	"cluster.raft-dir":       "internal/dev/processtest.TestWalkThroughByFiles",
	"cluster.raft-bootstrap": "internal/dev/processtest.TestWalkThroughByFiles",
	"cluster.raft-log-level": "internal/dev/processtest.TestAdvertise",
	"cluster.grpc-enable":    "internal/dev/processtest.TestThreeProcessesAreOneBroker",
	"cluster.grpc-port":      "internal/dev/processtest.TestWalkThroughByFiles",
	"redis":                  "internal/dev/processtest.TestRedisOptions",
	"log.enable":             "internal/server/config.TestOlderLevels",
	"log.format":             "internal/dev/processtest.TestLogFiles",
	"log.output":             "internal/dev/processtest.TestLogFiles",
	"log.level":              "internal/dev/processtest.TestReload",
	"log.filename":           "internal/dev/processtest.TestLogFiles",
	"log.maxsize":            "internal/server/program.TestLogIsRotated",
	"log.max-age":            "internal/server/config.TestComqttFiles",
	"log.max-backups":        "internal/server/program.TestLogIsRotated",
	"log.compress":           "internal/server/program.TestLogIsRotated",
	"log.info-file":          "internal/dev/processtest.TestLogFiles",
	"log.error-file":         "internal/dev/processtest.TestLogFiles",
	"log.env":                "internal/server/program.TestOlderLogFlags",
}

// comqttFlags has the flags of comqtt's programs in all releases since 2.0.
var comqttFlags = strings.Fields("storage-way auth-way auth-ds auth-path node-name members bind-ip " +
	"gossip-port raft-port raft-bootstrap raft-log-level grpc-enable grpc-port nodes-file-dir tcp ws " +
	"http quic redis redis-db redis-pass log-enable log-file level env error-file info-file")

func testOf(path string) string {
	for ; path != ""; path = path[:max(0, strings.LastIndex(path, "."))] {
		if test := comqttKeys[path]; test != "" {
			return test
		}
	}
	return ""
}

// flagsTable returns the flags of comqtt that the table of keys does not have.
func flagsTable(t *testing.T) string {
	var b strings.Builder
	b.WriteString("| Flag | Key |\n|---|---|\n")
	defaults := new(Config)
	setDefaults(reflect.ValueOf(defaults).Elem())
	all := leaves(defaults)
	for _, name := range comqttFlags {
		if reason := deadFlags[name]; reason != "" {
			fmt.Fprintf(&b, "| `-%s` | has no effect: %s |\n", name, reason)
			continue
		}
		i := slices.IndexFunc(all, func(l leaf) bool { return l.flag == name })
		require.GreaterOrEqual(t, i, 0, "there is no flag -%s", name)
		if all[i].older {
			fmt.Fprintf(&b, "| `-%s` | `%s` |\n", name, all[i].path)
		}
		requireFlag(t, all[i].field)
	}
	return b.String()
}

// requireFlag checks that a flag sets its key.
func requireFlag(t *testing.T, f field) {
	t.Helper()
	value := map[reflect.Kind]string{reflect.Bool: "true", reflect.Int: "1"}[f.kind.Kind()]
	switch {
	case f.flag == "bind-ip":
		value = "127.0.0.1"
	case f.flag == "raft-log-level":
		value = "info"
	case value == "":
		value = "localhost:1234"
	}
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "users"), nil, 0o600))
	args := []string{"-auth-way=1", "-auth-ds=1", "-auth-path=" + filepath.Join(dir, "users")}
	if f.flag == "auth-path" {
		value = filepath.Join(dir, "users")
	}
	if f.flag != "quic" && f.flag != "node-name" {
		args = append(args, "-node-name=c")
	}
	if f.flag == "node-name" {
		value = "c"
	}
	l, err := Load(append(args, "-"+f.flag+"="+value), nil, io.Discard)
	require.NoError(t, err)
	for _, leaf := range leaves(&l.Config) {
		if leaf.path == f.path {
			require.Equal(t, value, text(leaf.value))
		}
	}
}

// keysTable returns the keys of comqtt that the table of keys does not have, or describes without
// comqtt's numbers, and then those without an effect.
func keysTable(t *testing.T) string {
	rows := make(map[string]string) // empty for a key that needs no row
	defaults := new(Config)
	setDefaults(reflect.ValueOf(defaults).Elem())
	for _, l := range leaves(defaults) {
		if testOf(l.path) == "" {
			continue // comqtt does not have this key
		}
		for _, key := range l.keys {
			rows[strings.TrimSuffix(l.path, l.key)+key] = "older name of `" + l.path + "`"
		}
		rows[l.path] = l.comqtt
		if l.comqtt != "" && l.def != "" && l.def != "false" {
			rows[l.path] += " (default " + l.def + ")"
		}
	}
	for path := range deadKeys {
		rows[path] = ""
	}
	for path, to := range movedKeys {
		rows[path] = "older name of `" + to + "`"
	}
	requireAllKeys(t, rows)
	var b strings.Builder
	b.WriteString("| Key | Meaning |\n|---|---|\n")
	for _, path := range slices.Sorted(maps.Keys(rows)) {
		if rows[path] != "" {
			fmt.Fprintf(&b, "| %#q | %s |\n", path, rows[path])
		}
	}
	fmt.Fprintf(&b, "\nThese keys have no effect, and `-check` says why:\n`%s`.\n",
		strings.Join(slices.Sorted(maps.Keys(deadKeys)), "`,\n`"))
	return b.String()
}

// othersTable returns the table with the keys of comqtt's files for datasources and the bridge.
func othersTable(t *testing.T) string {
	var b strings.Builder
	b.WriteString("| Key | Meaning |\n|---|---|\n")
	written := make(map[string]bool)
	for _, f := range []struct {
		name string
		into any
	}{
		{"auth-redis.yml", new(AuthRedis)},
		{"auth-mysql.yml", new(AuthSQL)},
		{"auth-postgresql.yml", new(AuthSQL)},
		{"auth-http.yml", new(AuthHTTP)},
		{"bridge-kafka.yml", new(BridgeKafka)},
	} {
		setDefaults(reflect.ValueOf(f.into).Elem())
		docs := make(map[string]string)
		for _, l := range leaves(f.into) {
			docs[l.path] = l.doc
			if l.def != "" {
				docs[l.path] += " (default " + l.def + ")"
			}
		}
		for path, reason := range deadAuthKeys {
			docs[path] = "has no effect: " + reason
		}
		fmt.Fprintf(&b, "| **In `%s`** |\n", f.name)
		var repeated []string
		for _, path := range keysOf(t, f.name) {
			require.NotEmpty(t, docs[path], "%s: %s", f.name, path)
			row := fmt.Sprintf("| %#q | %s |\n", path, docs[path])
			if written[row] {
				repeated = append(repeated, path)
				continue
			}
			written[row] = true
			b.WriteString(row)
		}
		if len(repeated) > 0 {
			fmt.Fprintf(&b, "| `%s` | as above |\n", strings.Join(repeated, "`, `"))
		}
	}
	return b.String()
}

// requireAllKeys checks that there is a row for each key of comqtt's main files.
func requireAllKeys(t *testing.T, rows map[string]string) {
	t.Helper()
	for _, name := range []string{
		"single", "conf", "node1", "node2", "node3", "docker-n1", "docker-n2", "docker-n3",
	} {
		for _, path := range keysOf(t, name+".yml") {
			require.Contains(t, rows, path, name)
		}
	}
}

// keysOf returns the keys that have a value in one of comqtt's files, in order.
func keysOf(t *testing.T, name string) (paths []string) {
	t.Helper()
	content, err := os.ReadFile("testdata/comqtt/" + name)
	require.NoError(t, err)
	var file map[string]any
	require.NoError(t, yaml.Unmarshal(content, &file))
	var look func(section map[string]any, path string)
	look = func(section map[string]any, path string) {
		for key, value := range section {
			if below, ok := value.(map[string]any); ok {
				look(below, join(path, key))
				continue
			}
			paths = append(paths, join(path, key))
		}
	}
	look(file, "")
	slices.Sort(paths)
	return paths
}

// docs/configuration.md has the keys and flags that only comqtt has, with the descriptions in the code.
func TestFromComqtt(t *testing.T) {
	content, err := os.ReadFile(fromComqtt)
	require.NoError(t, err)
	page := string(content)
	for name, table := range map[string]string{
		"comqtt's flags": flagsTable(t), "comqtt's keys": keysTable(t), "comqtt's others": othersTable(t),
	} {
		before, rest, found := strings.Cut(page, "<!-- "+name+": ")
		require.True(t, found)
		comment, rest, found := strings.Cut(rest, "-->\n")
		require.True(t, found)
		_, after, found := strings.Cut(rest, "<!-- end of "+name+" -->")
		require.True(t, found)
		page = before + "<!-- " + name + ": " + comment + "-->\n\n" + table + "\n<!-- end of " + name +
			" -->" + after
	}
	if os.Getenv("UPDATE") != "" {
		require.NoError(t, os.WriteFile(fromComqtt, []byte(page), 0o600))
		return
	}
	require.Equal(t, page, string(content), "UPDATE=1 go test ./internal/server/config writes it anew")
	for _, file := range mustGlob(t, "testdata/comqtt/*") {
		require.Contains(t, page, "`"+filepath.Base(file)+"`")
	}
}

func mustGlob(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(pattern)
	require.NoError(t, err)
	require.NotEmpty(t, files)
	return files
}
