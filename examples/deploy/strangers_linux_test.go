//go:build integration

package deploy_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// The hosts of a site.
const (
	home = iota
	outside
)

// site is a machine that runs Shoal, and another one from which a stranger tries to get in.
type site struct {
	t   *testing.T
	net *programtest.Switch
	bin string // has the programs
	dir string // the working directory
}

func newSite(t *testing.T, bin string) *site {
	t.Helper()
	s := &site{t: t, net: programtest.StartSwitch(t, 2, 1), bin: bin, dir: t.TempDir()}
	if s.net == nil {
		t.Skip("it needs network namespaces")
	}
	return s
}

func (s *site) write(name, text string) {
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

// start runs a command line on a host. The line may start with variables, and HOME_IP stands for
// the address of the machine that runs Shoal.
func (s *site) start(host int, line string) *programtest.Process {
	words := strings.Fields(strings.ReplaceAll(line, "HOME_IP", s.net.IP(home)))
	name := slices.IndexFunc(words, func(w string) bool { return !strings.Contains(w, "=") })
	cmd := s.net.Command(host, filepath.Join(s.bin, words[name]), words[name+1:]...)
	cmd.Env = slices.Concat(words[:name], []string{"PATH=" + os.Getenv("PATH"), "TMPDIR=" + s.dir})
	cmd.Dir = s.dir
	return programtest.StartCommand(s.t, cmd)
}

// command is exec.Command on the machine that runs Shoal.
func (s *site) command(path string, args ...string) *exec.Cmd {
	return s.net.Command(home, path, args...)
}

// dial returns nil if the port is closed. The machine that runs Shoal connects to its loopback
// address.
func (s *site) dial(from int, port string) net.Conn {
	ip := "127.0.0.1"
	if from == outside {
		ip = s.net.IP(home)
	}
	conn, err := s.net.DialContext(s.t.Context(), from, net.JoinHostPort(ip, port))
	if errors.Is(err, syscall.ECONNREFUSED) {
		return nil
	}
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// awaitPort waits until a port is open on any address.
func (s *site) awaitPort(port string) {
	require.Eventually(s.t, func() bool {
		return s.dial(home, port) != nil || s.dial(outside, port) != nil
	}, timelimit.Of(30*time.Second), 20*time.Millisecond, "port %s", port)
}

// connect sends a CONNECT without a login, and returns nil if that is refused.
func (s *site) connect(conn net.Conn) *mqtttest.Client {
	c := mqtttest.New(s.t, conn, packets.V5)
	c.Timeout = timelimit.Of(30 * time.Second)
	code := c.TryConnect(&packets.Connect{CleanStart: true}).ReasonCode
	if code == packets.Success {
		return c
	}
	require.Contains(s.t, []packets.ReasonCode{packets.NotAuthorized, packets.BadUserNameOrPassword}, code)
	return nil
}

func (s *site) admitsMQTT(from int) bool {
	conn := s.dial(from, "1883")
	return conn != nil && s.connect(conn) != nil
}

func (s *site) admitsWebSocket() bool {
	below := s.dial(outside, "1882")
	if below == nil {
		return false
	}
	conn, err := mqtttest.DialWebSocket(s.t.Context(), "ws://localhost:1882/mqtt",
		func(context.Context) (net.Conn, error) { return below, nil })
	require.NoError(s.t, err)
	return s.connect(conn) != nil
}

// admitsCertificate reports whether a client gets in on port 8883 with the server's certificate.
func (s *site) admitsCertificate() bool {
	below := s.dial(outside, "8883")
	if below == nil {
		return false
	}
	pair, err := tls.LoadX509KeyPair(filepath.Join(s.dir, "server.crt"), filepath.Join(s.dir, "server.key"))
	require.NoError(s.t, err)
	config := &tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true}
	return s.connect(tls.Client(below, config)) != nil
}

// answersHTTP reports whether a request without a login gets more than the health.
func (s *site) answersHTTP() bool {
	for _, path := range []string{
		"/metrics", "/api/v2/status", "/api/v2/clients", "/api/v1/mqtt/clients", "/tenants/acme/readings",
	} {
		conn := s.dial(outside, "8080")
		if conn == nil {
			return false
		}
		transport := &http.Transport{
			DisableKeepAlives: true,
			DialContext:       func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		}
		request, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, "http://localhost"+path, nil)
		require.NoError(s.t, err)
		response, err := transport.RoundTrip(request)
		require.NoError(s.t, err)
		require.NoError(s.t, response.Body.Close())
		refusals := []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound}
		if !slices.Contains(refusals, response.StatusCode) {
			return true
		}
	}
	return false
}

// admitsNode reports whether a node without the secret can join.
func (s *site) admitsNode() bool {
	if s.dial(outside, "7946") == nil {
		return false
	}
	stranger := s.start(outside, "SHOAL_CLUSTER_SECRET=none shoal -node-name stranger -bind-ip "+
		s.net.IP(outside)+" -members HOME_IP:7946")
	defer stranger.Kill()
	hasSaid := func(text string) bool { return strings.Contains(strings.Join(stranger.Lines(), "\n"), text) }
	require.Eventually(s.t, func() bool {
		return hasSaid("shoal server started") || hasSaid("another node has a secret")
	}, timelimit.Of(30*time.Second), 20*time.Millisecond)
	return hasSaid("shoal server started")
}

// openings returns the ways in which the stranger gets in.
func (s *site) openings() string {
	var open []string
	for _, way := range []struct {
		name   string
		isOpen bool
	}{
		{"mqtt", s.admitsMQTT(outside)},
		{"ws", s.admitsWebSocket()},
		{"certificate", s.admitsCertificate()},
		{"http", s.answersHTTP()},
		{"join", s.admitsNode()},
	} {
		if way.isOpen {
			open = append(open, way.name)
		}
	}
	return strings.Join(open, " ")
}
