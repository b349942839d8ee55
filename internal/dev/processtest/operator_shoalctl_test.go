//go:build integration

package processtest

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// TestOnCallWithShoalctl follows docs/operations.md.
func TestOnCallWithShoalctl(t *testing.T) {
	longtest.Only(t, "three processes, and the failure of one")
	t.Parallel()
	const queued = 20
	nodes := startCluster(t, queued)
	display := troubles(nodes, queued)
	first := nodes[0]

	require.Contains(t, first.ctl(0, "status"), "3 of 3 nodes serve clients; 1 voter may fail")
	require.Regexp(t, `display +c02 +connected`, first.ctl(0, "clients", "disp"))
	require.Regexp(t, `(?s)Node +c02.*temprature.*Refused +secret/#`,
		nodes[2].ctl(0, "clients", "show", "display"))
	require.Regexp(t, `(?s)no_matching_filter.*plant/\+/temprature`,
		first.ctl(6, "explain", "display", "plant/1/temperature"))
	require.Regexp(t, `(?s)subscribe_denied.*deny`, first.ctl(6, "explain", "display", "secret/x"))
	require.Regexp(t, `(?s)queue_full.*3 for queue_full`, first.ctl(6, "explain", "archive", "log/a"))
	require.Contains(t, first.ctl(0, "explain", "display", "plant/1/temprature", "--publisher", "nobody"),
		"The message may arrive (not ruled out: publish_denied).")
	require.Contains(t, first.ctl(0, "groups"), "display: 0")

	first.ctl(0, "clients", "disconnect", "display", "--code", "0x89")
	display.ExpectDisconnect(packets.ServerBusy)
	first.Await(t, "operator action action=disconnect by=operator")

	require.Contains(t, first.ctl(2, "retained", "delete", "plant/1/#"), "2 retained messages")
	first.ctl(0, "retained", "delete", "plant/1/#", "--yes")
	left := nodes[2].ctl(0, "retained", "--payloads")
	require.Contains(t, left, `plant/2/temperature`)
	require.NotContains(t, left, "plant/1")

	require.Contains(t, first.ctl(1, "nodes", "remove", "c03", "-y"), "running")
	nodes[2].Kill()
	nodes[2].ctl(5, "status")
	require.Regexp(t, `(?s)DEGRADED|DOWN.*c03 +(UNREACHABLE|MISSING)`, first.ctl(6, "status"))
	require.Regexp(t, `Counted +by 2 of 3 nodes`, first.ctl(6, "status"))
	require.Contains(t, first.ctl(2, "nodes", "remove", "c03"), "--yes")
	first.ctl(0, "nodes", "remove", "c03", "-y", "-s", nodes[2].http+","+first.http)
	first.eventually(0, "status")
	require.Contains(t, first.ctl(0, "status"), "the cluster stops if a voter fails")
	require.NotContains(t, first.ctl(0, "nodes"), "c03")
	first.eventually(0, "clients", "show", "archive")
	require.Contains(t, first.ctl(0, "clients", "clear", "archive", "-y"), "Dropped 20 messages")
	require.Contains(t, first.ctl(0, "clients", "show", "archive"), "; limits 20 and")
	first.ctl(0, "clients", "delete", "archive", "-y")
	ended := first.ctl(0, "clients", "show", "archive")
	require.Contains(t, ended, "Session ended")
	require.NotContains(t, ended, "limits")

	sensor := first.connect("sensor")
	nodes[1].ctl(0, "drain", "c01", "-y")
	sensor.ExpectDisconnect(packets.UseAnotherServer)
	first.request(200, "DELETE /api/v1/node/c01", "")
	require.Equal(t, 0, first.Exit(t))
	nodes[1].eventually(0, "status")
}

func TestBackupUnderLoad(t *testing.T) {
	longtest.Only(t, "four processes")
	t.Parallel()
	nodes := startCluster(t, 1_000_000)
	troubles(nodes, 0)
	nodes[0].ctl(0, "bans", "add", "--user", "mallory")
	var acknowledged atomic.Int64
	var stop atomic.Bool
	var wg sync.WaitGroup
	publisher := nodes[1].connect("publisher")
	wg.Go(func() {
		for !stop.Load() && publisher.Publish(1, "log/n", fmt.Sprint(acknowledged.Load())) == 0 {
			acknowledged.Add(1)
		}
	})
	defer wg.Wait()
	defer stop.Store(true)
	require.Eventually(t, func() bool { return acknowledged.Load() > 200 }, patience, time.Millisecond)
	before := acknowledged.Load()
	file := filepath.Join(t.TempDir(), "backup")
	require.Contains(t, nodes[0].ctl(0, "backup", file), "4 sessions")
	stop.Store(true)

	single := start(t)
	single.Await(t, started)
	require.Contains(t, single.ctl(0, "restore", file), "3 retained messages, 1 ban")
	require.Contains(t, single.ctl(0, "bans"), "mallory")
	archive := single.connect("archive")
	for i := range 3 + before {
		topic := "log/n"
		payload := fmt.Sprint(i - 3)
		if i < 3 {
			topic = "log/boiler"
			payload = fmt.Sprint("line ", i)
		}
		archive.ExpectPublish(topic, payload)
	}
}

func TestCommandsOnASingleBroker(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.Await(t, started)
	require.Contains(t, s.ctl(0, "status"), "ok: a single broker")
	require.Equal(t, "[]\n", s.ctl(0, "clients", "--json"))
	const id = "a b\u202e<i>"
	c := s.connect(id)
	c.Manual = true // so that messages stay in flight
	require.Contains(t, s.ctl(0, "clients"), `"a b\u202e<i>"`)
	s.connect("second")
	var listed []adminapi.Client
	require.NoError(t, json.Unmarshal([]byte(s.ctl(0, "clients", "list", "-o", "json")), &listed))
	require.Equal(t, id, listed[0].ClientID)
	require.Contains(t, s.ctl(0, "clients", "-n", "1"), "more may follow")
	_, completed, _ := shoalctl.Output(t, "", "__complete", "-s", s.http, "clients", "show", "sec")
	require.Equal(t, "second\n:4\n", completed)

	s.ctl(0, "clients", "subscribe", id, "t/#")
	require.Regexp(t, `t/# +1`, s.ctl(0, "subscriptions", "--topic", "t/1"))
	require.Regexp(t, `t/# +1`, s.ctl(0, "subscriptions", "filters"))
	trace := shoalctl.Start(t, "-s", s.http, "trace", "--filter", "t/#", "--max-events", "1")
	trace.Await(t, "Tracing")
	s.ctl(0, "publish", "t/1", hostile, "--retain", "--property", "k=v")
	require.Equal(t, hostile, string(mqtttest.Expect[*packets.Publish](c).Payload))
	require.Equal(t, 0, trace.Exit(t))
	require.Contains(t, s.ctl(0, "clients", "queue", id, "--payloads"), `\x1b[2J`)
	require.Contains(t, s.ctl(0, "watch", "t/#", "-n", "1"), `t/1  <img`)
	require.Regexp(t, `t/1 +1`, s.ctl(0, "retained", "tree", "t"))
	_, raw, _ := shoalctl.Output(t, "", "-s", s.http, "retained", "get", "t/1")
	require.Equal(t, hostile, raw, "a pipe gets the bytes")
	require.Contains(t, s.ctl(0, "explain", id, "t/2"), "would arrive")
	s.ctl(0, "clients", "unsubscribe", id, "t/#", "-y")
	s.ctl(0, "bans", "add", "--client", id, "--for", "1h")
	c.ExpectDisconnect(packets.AdministrativeAction)
	s.ctl(0, "bans", "remove", "--client", id, "-y")
	s.ctl(0, "clients", "delete", id, "-y")
	require.Regexp(t, `operator .* delete session`, s.ctl(0, "actions"))

	file := filepath.Join(t.TempDir(), "backup")
	s.ctl(0, "backup", file)
	requirePrivate(t, file)
	require.Contains(t, s.ctl(0, "backup", "--check", file), "1 session")
	for want, tc := range map[string]struct {
		status int
		args   string
	}{
		"--force":           {2, "backup " + file},
		"empty broker":      {1, "restore " + file},
		"backup":            {1, "backup --check " + write(t, "other", "text")},
		"a backup":          {1, "restore " + write(t, "other", "text")},
		"CLIENT is missing": {2, "clients show"},
		"try disconnect":    {2, "clients disconect second"},
		"unknown command":   {2, "client_s"},
		"at least one of":   {2, "trace"},
		"wildcard":          {2, "publish a/#"},
		"no session":        {3, "clients show nobody"},
		"no such ban":       {3, "bans remove --user nobody -y"},
		"single broker":     {2, "drain c01"},
		"token is wrong":    {4, "publish a --token-file " + write(t, "token", "wrong")},
	} {
		require.Contains(t, s.ctl(tc.status, strings.Fields(tc.args)...), want)
	}
}

func TestWhatDeletesAsksFirst(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.Await(t, started)
	s.connect("c").Subscribe(1, "s")
	s.ctl(0, "publish", "r", "kept", "--retain")
	s.ctl(0, "bans", "add", "--user", "u")
	before := s.ctl(0, "actions")
	for _, command := range []string{
		"clients delete c", "clients clear c", "clients unsubscribe c s", "retained delete r",
		"publish r --retain", "bans remove --user u", "nodes remove c03",
	} {
		require.Contains(t, s.ctl(2, strings.Fields(command)...), "add --yes", command)
	}
	require.Equal(t, before, s.ctl(0, "actions"))
	s.ctl(0, "publish", "r", "--retain", "--yes")
	s.ctl(3, "retained", "get", "r")
}

func TestMistakesAndLongNames(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.Await(t, started)
	for command, want := range map[string]string{
		"retained delte": "delete", "retained delet --json": "delete", "bans remov": "remove",
		"clients disconect": "disconnect", "subscriptions filter": "filters",
	} {
		require.Contains(t, s.ctl(2, strings.Fields(command)...), "try "+want, command)
	}
	s.ctl(0, "retained", "list", "delte")
	s.ctl(0, "clients", "disc")
	s.ctl(0, "clients", "test")
	s.ctl(0, "publish", "delte", "a topic like any other", "--retain")
	require.Contains(t, s.ctl(0, "retained", "delte"), "TOPIC")

	s.ctl(4, "status", "--token-file", write(t, "token", "wrong"))
	require.Contains(t, s.ctl(2, "trace", "--client", "c", "--payload-bytes", "9999"),
		"the number of payload bytes is 9999")

	long := "first" + strings.Repeat("é", 300) + "last"
	s.connect(long)
	require.Regexp(t, `(?m)^firsté{1,40}…é{1,40}last  `, s.ctl(0, "clients"))
	require.Contains(t, s.ctl(0, "clients", "--json"), long)
	require.Contains(t, s.ctl(0, "clients", "show", long), long)
}

func requirePrivate(t *testing.T, path string) {
	t.Helper()
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode())
}

func TestTokensOfTheProgram(t *testing.T) {
	t.Parallel()
	const secret = "0123456789abcdef"
	tokens, rita := write(t, "tokens", "# people\nrita read "+secret), write(t, "rita", secret)
	s := start(t, "-tokens-file", tokens)
	s.Await(t, started)
	own := filepath.Join(s.dir, "operator.token")
	requirePrivate(t, own)
	_, token, _ := strings.Cut(strings.TrimSpace(s.ctl(0, "dashboard")), "#token=")
	require.Contains(t, s.ctl(4, "publish", "a", "--token-file", rita), "role operate")
	require.NoError(t, os.WriteFile(tokens, []byte("rita operate "+secret), 0o600))
	s.Signal(t, syscall.SIGHUP)
	s.Await(t, "reloaded")
	s.ctl(0, "publish", "a", "--token-file", rita)
	s.Await(t, "action=publish by=rita")
	s.ctl(0, "publish", "a")
	s.Interrupt(t)
	require.NotContains(t, strings.Join(s.Lines(), "\n"), token)

	again := start(t, "-data-dir", s.dir)
	again.Await(t, started)
	require.Contains(t, again.ctl(0, "dashboard"), token, "a restart keeps the token")

	status, _, said := shoal.Output(t, "", "-check", "-tokens-file", write(t, "bad", "\nbob read short"))
	require.Equal(t, 2, status)
	require.Contains(t, said, `bad:2: token "bob" has 5 characters`)
}

func TestHTTPS(t *testing.T) {
	t.Parallel()
	authority := authtest.NewAuthority(t)
	certificate := authority.Issue(t, forLoopback)
	ca, cert, key := authority.Files(t, &certificate)
	s := start(t, "-conf", write(t, "shoal.yml", "mqtt: {info: {cert: "+cert+", key: "+key+"}}"))
	s.Await(t, started)
	require.Contains(t, s.ctl(5, "status"), "https")
	require.Contains(t, s.ctl(5, "status", "-s", "https://"+s.http), "certificate")
	s.ctl(0, "publish", "a", "-s", "https://"+s.http, "--ca", ca)
}

// A node whose name was forgotten must not serve clients as a single broker.
func TestAnySettingOfANodeMakesOne(t *testing.T) {
	t.Parallel()
	status, _, said := shoal.Output(t, "", "-check", "-members", "127.0.0.1:7946")
	require.Equal(t, 2, status)
	require.Contains(t, said, "-node-name")
	ports := programtest.FreePorts(t, 3)
	s := start(t, "-conf", write(t, "shoal.yml", fmt.Sprintf("cluster: {node-name: c01, "+
		"raft-bootstrap: true, bind-port: %d, raft-port: %d, grpc-port: %d}", ports[0], ports[1], ports[2])))
	s.Await(t, started)
	require.Regexp(t, `c01 +serving +leader`, s.ctl(0, "nodes"))
	s.request(409, "DELETE /api/v1/node/c01", "")
}
