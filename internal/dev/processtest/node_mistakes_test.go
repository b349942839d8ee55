//go:build integration

package processtest

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// goesOn stands for the exit status of a program that continues to run after the mistake.
const goesOn = -1

// mistake is a wrong use of the program. testdata has the message.
type mistake struct {
	name   string
	status int
	args   []string
}

// messagesOfMistakes returns the expected messages by mistake.
func messagesOfMistakes(t *testing.T) map[string]string {
	t.Helper()
	content, err := os.ReadFile(expectedMessages)
	require.NoError(t, err)
	_, rest, found := strings.Cut(string(content), "| Mistake |")
	require.True(t, found)
	table := strings.TrimSuffix(rest, "\n")
	said := make(map[string]string)
	for _, row := range strings.Split(table, "\n")[2:] {
		cells := strings.SplitN(strings.Trim(row, "| "), " | ", 2)
		require.Len(t, cells, 2, row)
		said[cells[0]] = strings.Trim(cells[1], "`")
	}
	return said
}

// Each mistake leads to the message in testdata, word for word.
func TestMistakes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first := newMembers(t, 1, "-data-dir", dir)[0]
	first.start(t)
	first.Await(t, started)
	t.Cleanup(func() { first.Interrupt(t) }) // after the parallel subtests
	expected := messagesOfMistakes(t)
	seen := 0
	for _, m := range append(mistakesInFiles(t), mistakesInClusters(t, first, dir)...) {
		seen++
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			began := time.Now()
			p := shoal.Start(t, m.args...)
			want := expected[m.name]
			said := func() bool {
				for _, line := range p.Lines() {
					if want != "" && strings.Contains(printable(line, first), want) {
						return true
					}
				}
				return false
			}
			if m.status != goesOn {
				require.Equal(t, m.status, p.Exit(t))
				require.True(t, said(), "testdata has %q, and the program says %s", want,
					printable(strings.Join(p.Lines(), "\n"), first))
			}
			require.Eventually(t, said, timelimit.Of(15*time.Second), 20*time.Millisecond, "%s", want)
			t.Logf("%v: %s", time.Since(began).Round(time.Millisecond), want)
		})
	}
	require.Len(t, expected, seen, "testdata has others")
}

// printable replaces the parts of a message that differ from run to run.
func printable(text string, first *member) string {
	temporary := regexp.MustCompile(regexp.QuoteMeta(os.TempDir()) + `/[^ :,;"]*/`)
	text = strings.ReplaceAll(temporary.ReplaceAllString(text, ""), fmt.Sprint(first.tcp), "1883")
	text = strings.ReplaceAll(text, strings.TrimPrefix(first.gossip, "localhost:"), "7946")
	free := regexp.MustCompile(`127\.0\.0\.1:[1-9][0-9]{4}`)
	return free.ReplaceAllStringFunc(text, func(addr string) string {
		if strings.HasSuffix(addr, ":"+first.flag("-grpc-port")) {
			return "127.0.0.1:17946"
		}
		return "127.0.0.1:6379"
	})
}

func mistakesInFiles(t *testing.T) []mistake {
	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "x.yml")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	plain := filepath.Join(t.TempDir(), "plain.pem")
	require.NoError(t, os.WriteFile(plain, nil, 0o400))
	const node = "cluster: {node-name: c01}\n"
	return []mistake{
		{"a flag that does not exist", 2, []string{"-gosip-port", "1"}},
		{"an invalid value of a flag", 2, []string{"-node-name=c01", "-storage-way=4"}},
		{"no `-node-name`", 2, []string{"-members", "127.0.0.1:7946"}},
		{"members without a port", 2, []string{"-node-name", "c01", "-members", "192.0.2.1"}},
		{"authentication without a datasource", 2, []string{"-node-name", "c01", "-auth-way", "1"}},
		{"an invalid port", 2, []string{
			"-conf", file("cluster: {node-name: c01, advertise-port: 79460}\n"),
		}},
		{"a configuration file that does not exist", 2, []string{"-conf", "nowhere.yml"}},
		{"a key that does not exist", 2, []string{"-conf", file("clutser: {}\n")}},
		{"a key in the wrong section", 2, []string{"-conf", file("bind-port: 1\n")}},
		{"an invalid value in a file", 2, []string{"-conf", file("storage-way: redis\n")}},
		{"a file that the configuration names and that does not exist", 2, []string{
			"-conf", file("auth: {way: 1, datasource: 1, conf-path: ./config/auth-redis.yml}\n"),
		}},
		{"a certificate without a key", 2, []string{
			"-conf", file(node + "mqtt: {tls: {server-cert: " + plain + "}}\n"),
		}},
		{"an invalid certificate", 1, []string{
			"-conf",
			file(node + "mqtt: {tls: {server-cert: " + plain + ", server-key: " + plain + "}}\n"),
		}},
		{"an invalid value in the file of the bridge", 2, []string{
			"-conf", file(node + "bridge-way: 1\nbridge-path: " +
				file("kafka-options: {topic: t, required-acks: 2}\n") + "\n"),
		}},
	}
}

// mistakesInClusters returns mistakes of a node whose other settings are correct. first is a
// running node, whose data is in dir.
func mistakesInClusters(t *testing.T, first *member, dir string) []mistake {
	t.Helper()
	key := filepath.Join(t.TempDir(), "key")
	require.NoError(t, os.WriteFile(key,
		[]byte(base64.StdEncoding.EncodeToString(make([]byte, 32))), 0o600))
	conf := filepath.Join(t.TempDir(), "x.yml")
	require.NoError(t, os.WriteFile(conf, []byte("cluster: {gossip-key-file: "+key+"}\n"), 0o600))
	server := testservers.Redis(t)
	_, err := server.Redis("ACL", "SETUSER", "ann", "on", ">sesame", "~*", "+@all")
	require.NoError(t, err)
	nobody := fmt.Sprint("127.0.0.1:", programtest.FreePorts(t, 1)[0])
	other := filepath.Join(t.TempDir(), "raft")
	require.NoError(t, os.MkdirAll(other, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(other, "node"), []byte("d22b3f97 c07\n"), 0o600))
	node := func(name string, more ...string) []string {
		args := newMembers(t, 1)[0].args
		args = args[:len(args)-3] // without -raft-bootstrap and -members
		args[1] = name
		return append(args, more...)
	}
	join := []string{"-members", first.gossip}
	return []mistake{
		{"a port that is in use", 1, append(node("c02", join...), "-tcp",
			fmt.Sprint("127.0.0.1:", first.tcp))},
		{"the data directory of a running node", 1, node(first.name, "-data-dir", dir)},
		{"the data directory of another node", 1, node("c02", "-raft-dir", other)},
		{"two nodes with the same name", goesOn, node(first.name, join...)},
		{"members that cannot be reached", goesOn, node("c02", "-members", nobody)},
		{
			"the `-grpc-port` of a node in `-members`", goesOn,
			node("c02", "-members", "127.0.0.1:"+first.flag("-grpc-port")),
		},
		{"a wrong gossip key", goesOn, append(node("c02", join...), "-conf", conf)},
		{"a `-storage-way` that differs from that of the other nodes", goesOn, append(node("c02", join...),
			"-storage", "redis://"+server.Addr())},
		{"Redis is not running", goesOn, node("c02", "-storage", "redis://"+nobody)},
		{"a wrong password for Redis", 1, node("c02", "-storage", "redis://ann:x@"+server.Addr())},
	}
}
