//go:build integration

package deploy_test

import (
	"cmp"
	"context"
	"maps"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testcache"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// way is a way to start Shoal.
type way struct {
	line    string               // the command line; see site.start
	file    string               // the text of shoal.yml
	prepare func(s *site) string // provides what else it needs, and returns further arguments
	ready   string               // what it logs once it serves, if that is not the line of the server

	openings string // how a stranger is meant to get in
	isLocal  bool   // a client on its machine needs no login
	refusal  string // the program ends with this message, and serves nobody
}

const (
	// The values of way.ready for the examples that are not the server.
	silent  = "(nothing)"
	serving = "serving clients"

	withFile = "shoal -conf shoal.yml"
	// alone lets a node that expects two others create its cluster.
	alone = " -data-dir data -raft-expect 1 -members HOME_IP:7946"
	node  = "shoal -node-name c01 -raft-bootstrap -bind-ip HOME_IP"
	// demandsCertificates is a file whose only listener demands certificates.
	demandsCertificates = `listeners:
  - address: tls://:8883
    tls: {server-cert: server.crt, server-key: server.key, ca-cert: server.crt}`
)

var flagsAndFiles = map[string]way{
	"no arguments":      {line: "shoal", isLocal: true},
	"the image":         {line: "SHOAL_DATA_DIR=data shoal", isLocal: true},
	"addresses":         {line: "shoal -tcp 0.0.0.0:1883 -ws HOME_IP:1882 -http HOME_IP:8080", isLocal: true},
	"variables":         {line: "SHOAL_MQTT_TCP=:1883 SHOAL_MQTT_WS=:1882 shoal", isLocal: true},
	"only access rules": {line: "shoal -acl-file empty", isLocal: true},
	"passwords":         {line: "shoal -password-file empty"},
	"a file":            {line: withFile, file: "mqtt: {tcp: ':1883'}", isLocal: true},
	"a listener":        {line: withFile, file: "listeners: [{address: 'tcp://:1883'}]", isLocal: true},

	"the flag":     {line: "shoal -allow-anonymous", openings: "mqtt ws", isLocal: true},
	"the variable": {line: "SHOAL_AUTH_ALLOW_ANONYMOUS=true shoal", openings: "mqtt ws", isLocal: true},
	"auth.way 0":   {line: withFile, file: "auth: {way: 0}", openings: "mqtt ws", isLocal: true},
	"the source anonymous": {
		line: withFile, file: "listeners: [{address: 'tcp://:1883', sources: [anonymous]}]",
		openings: "mqtt", isLocal: true,
	},
	"certificates": {line: withFile, file: demandsCertificates, openings: "certificate"},
	"TLS without a login": {
		line: withFile, file: strings.Replace(demandsCertificates, ", ca-cert: server.crt", "", 1),
	},

	"a node on loopback":      {line: "shoal -node-name c01 -raft-bootstrap", isLocal: true},
	"a node without a secret": {line: node, refusal: "SHOAL_CLUSTER_SECRET=none"},
	"a node with a secret":    {line: "SHOAL_CLUSTER_SECRET=" + secret + " " + node, isLocal: true},
	"the secret none":         {line: "SHOAL_CLUSTER_SECRET=none " + node, openings: "join", isLocal: true},
}

// examples has a way for each program below examples, by the name of its folder.
var examples = map[string]way{
	"auth":    {line: "auth", ready: silent},
	"cluster": {line: "cluster", isLocal: true},
	"embed":   {line: "embed -listen tcp://:1883", ready: silent, isLocal: true},
	"hooks":   {line: "hooks", ready: silent, isLocal: true},
	"minimal": {line: "minimal", ready: silent, isLocal: true},
	"storage": {line: "storage", ready: silent, isLocal: true},
	"node":    {line: "SHOAL_CLUSTER_SECRET=" + secret + " node -address HOME_IP", ready: serving},

	"quickstart": {line: "quickstart HOME_IP", refusal: "there is no secret"},
	"discovery": {
		line: "discovery -name c1 -mqtt :1883", ready: serving, isLocal: true, prepare: startTwoNodes,
	},
	"fleet": {
		line: "FLEET_TOKEN=" + secret + " SHOAL_CLUSTER_SECRET=" + secret +
			" fleet -address HOME_IP -nodes HOME_IP",
		prepare: func(s *site) string { return " -database " + postgresSocket(s.t) },
		ready:   serving,
	},
	"replicas": {
		line: "replicas -mqtt :1883 -http :8080", ready: serving, isLocal: true, prepare: startRedis,
	},
}

// postgresSocket starts PostgreSQL, and returns the URL of its Unix socket, which each host reaches.
func postgresSocket(t *testing.T) string {
	t.Helper()
	server := testservers.Postgres(t)
	db, err := pgx.Connect(t.Context(), "postgres://postgres@"+server.Addr())
	require.NoError(t, err)
	defer func() { _ = db.Close(context.Background()) }()
	var dir string
	require.NoError(t, db.QueryRow(t.Context(), "SHOW unix_socket_directories").Scan(&dir))
	_, port, _ := net.SplitHostPort(server.Addr())
	return "postgres://postgres@/postgres?host=" + dir + "&port=" + port
}

func startTwoNodes(s *site) string {
	s.write("nodes.txt", "127.0.0.1:17001\n127.0.0.1:17002\n127.0.0.1:17003\n")
	s.start(home, "discovery -name c2 -port 17002 -mqtt 127.0.0.1:1885")
	s.start(home, "discovery -name c3 -port 17003 -mqtt 127.0.0.1:1887")
	return ""
}

func startRedis(s *site) string {
	cmd := s.command(testservers.Tool(s.t, "redis-server"), "--bind", "127.0.0.1", "--dir", s.dir)
	require.NoError(s.t, cmd.Start())
	s.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	s.awaitPort("6379")
	return ""
}

// shipped returns a way for each file that comes with Shoal.
func shipped(t *testing.T) map[string]way {
	t.Helper()
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(text)
	}
	inPod := func(manifests, openings string) way {
		return way{
			line: "POD_NAME=shoal-0 POD_IP=HOME_IP INFO_TOKEN=t CLUSTER_SECRET=" + secret + " " + withFile + alone,
			file: mountedFiles(t, manifests)["/etc/shoal/shoal.yml"], openings: openings,
			isLocal: openings != "",
		}
	}
	compose := strings.Join(environment(t, "shoal1", "docker/compose.yml"), " ") + " "
	return map[string]way{
		"the package": {
			line: withFile + " -data-dir data", file: read("../../packaging/shoal.yml"), isLocal: true,
		},
		"readings": {line: "PASSWORD=secret " + withFile, file: read("readings/shoal.yml"), isLocal: true},
		"Compose": {
			line: compose + withFile + alone + " -advertise HOME_IP", file: read("docker/shoal.yml"),
		},
		"the manifest": inPod(read("kubernetes/shoal.yaml"), ""),
		"the chart":    inPod(render(t, values(t, "")), ""),
		"the chart for everybody": inPod(render(t, values(t, "config: {mqtt: {sources: [anonymous]}}")),
			"mqtt ws"),
	}
}

// buildPrograms returns a directory with the server and all examples.
func buildPrograms(t *testing.T) string {
	t.Helper()
	bin := t.TempDir()
	out, err := testcache.Go(t, "build", "-ldflags=-s -w", "-o", bin+"/", "./cmd/shoal", "./examples/...").
		CombinedOutput()
	require.NoError(t, err, "%s", out)
	return bin
}

// However Shoal is started, a stranger on another machine gets in only where somebody has asked for
// that.
func TestStrangersStayOut(t *testing.T) {
	longtest.Only(t, "it links every example")
	t.Parallel()
	bin := buildPrograms(t)
	programs, err := os.ReadDir(bin)
	require.NoError(t, err)
	for _, p := range programs {
		// The last two end by themselves, and use a random port on loopback.
		if !slices.Contains([]string{"shoal", "history", "edge"}, p.Name()) {
			require.Contains(t, examples, p.Name(), "each example needs a way")
		}
	}
	ways := shipped(t)
	maps.Copy(ways, flagsAndFiles)
	maps.Copy(ways, examples)
	for name, w := range ways {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w.try(newSite(t, bin))
		})
	}
	t.Run("SIGHUP", func(t *testing.T) {
		t.Parallel()
		closeByReloads(newSite(t, bin))
	})
}

func (w way) try(s *site) {
	s.write("shoal.yml", w.file)
	s.write("empty", "# nothing yet\n")
	openssl := exec.CommandContext(s.t.Context(), testservers.Tool(s.t, "openssl"), strings.Fields(
		"req -x509 -newkey ed25519 -nodes -subj /CN=shoal -keyout server.key -out server.crt")...)
	openssl.Dir = s.dir
	require.NoError(s.t, openssl.Run())
	if w.prepare != nil {
		w.line += w.prepare(s)
	}
	p := s.start(home, w.line)
	if w.refusal != "" {
		p.Await(s.t, w.refusal)
		require.NotZero(s.t, p.Exit(s.t))
		return
	}
	if w.ready == silent {
		s.awaitPort("1883")
	} else {
		p.Await(s.t, cmp.Or(w.ready, "shoal server started"))
	}
	require.Equal(s.t, w.isLocal, s.admitsMQTT(home), "a client on the same machine")
	require.Equal(s.t, w.openings, s.openings())
}

// closeByReloads takes a server from open to local, and then gives it its first users.
func closeByReloads(s *site) {
	const listener = "listeners: [{address: 'tcp://:1883'"
	s.write("shoal.yml", listener+", sources: [anonymous]}]")
	p := s.start(home, withFile)
	p.Await(s.t, "shoal server started")
	local, remote := s.connect(s.dial(home, "1883")), s.connect(s.dial(outside, "1883"))

	s.write("shoal.yml", listener+"}]")
	p.Signal(s.t, syscall.SIGHUP)
	remote.ExpectDisconnect(packets.NotAuthorized)
	require.Empty(s.t, s.openings())
	p.Await(s.t, "-allow-anonymous")
	require.Equal(s.t, packets.NoMatchingSubscribers, local.Publish(1, "t", "still here"))

	s.write("users.yml", "users: {}")
	s.write("shoal.yml", listener+", sources: [staff]}]\nsources: {staff: {type: file, path: users.yml}}")
	p.Signal(s.t, syscall.SIGHUP)
	local.ExpectDisconnect(packets.NotAuthorized)
	require.False(s.t, s.admitsMQTT(home))
	require.Empty(s.t, s.openings())
}
