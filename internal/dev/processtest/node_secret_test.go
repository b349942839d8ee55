//go:build integration

package processtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

func writeSecrets(t *testing.T, path string, list ...string) {
	t.Helper()
	require.NoError(t, os.WriteFile(path, []byte(strings.Join(list, "\n")+"\n"), 0o600))
}

// reload sends SIGHUP, and waits until the node has reloaded its configuration.
func (m *member) reload(t *testing.T) {
	t.Helper()
	count := func() int { return strings.Count(strings.Join(m.Lines(), "\n"), "needs_restart") }
	before := count()
	m.Signal(t, syscall.SIGHUP)
	require.Eventually(t, func() bool { return count() > before }, timelimit.Of(time.Minute), 5*time.Millisecond)
}

// Clients stay connected and get all messages while SIGHUP replaces the secret. A node with the old
// one is refused afterwards.
func TestSecretIsReplacedBySIGHUP(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "secret")
	old := clusterapi.NewSecret()
	fresh := clusterapi.NewSecret()
	writeSecrets(t, file, old)
	all := newMembers(t, 4, "-secret-file", file)
	members, late := all[:3], all[3]
	all[0].args[len(all[0].args)-1] = all[1].gossip // it need not wait for the fourth
	startAll(t, members)
	sub := programtest.Connect(t, members[0].tcp, "sub", true)
	sub.Subscribe(1, "a")
	pub := programtest.Connect(t, members[2].tcp, "pub", false)
	for i, list := range [][]string{{old, fresh}, {fresh, old}, {fresh}} {
		writeSecrets(t, file, list...)
		for _, m := range members {
			m.reload(t)
			pub.Publish(1, "a", m.name+strconv.Itoa(i))
			sub.ExpectPublish("a", m.name+strconv.Itoa(i))
		}
	}
	writeSecrets(t, file, "weak")
	members[0].Signal(t, syscall.SIGHUP)
	members[0].Await(t, "the secret is too weak")

	writeSecrets(t, file, old)
	late.start(t)
	late.Await(t, "give all nodes the same cluster.secret")
	members[0].Await(t, "give all nodes the same cluster.secret")
	writeSecrets(t, file, fresh)
	late.reload(t)
	late.Await(t, started)
}

// The steps of docs/cluster.md give an open cluster its first secret, and its data stays.
func TestRunningClusterGetsItsFirstSecret(t *testing.T) {
	longtest.Only(t, "it starts many processes")
	t.Parallel()
	members := newMembers(t, 3, "-data-dir", t.TempDir())
	startAll(t, members)
	programtest.PrepareSession(t, members[1].tcp, members[2].tcp)
	file := filepath.Join(t.TempDir(), "secret")
	secret := clusterapi.NewSecret()
	for _, list := range [][]string{{"none", secret}, {secret, "none"}, {secret}} {
		writeSecrets(t, file, list...)
		for i, m := range members {
			m.Interrupt(t)
			m.args = append(m.args, "-secret-file", file)
			m.start(t)
			m.Await(t, started)
			sub := programtest.Connect(t, m.tcp, "near", false)
			sub.Subscribe(1, "a")
			programtest.Connect(t, members[(i+1)%3].tcp, "far", false).Publish(1, "a", m.name)
			sub.ExpectPublish("a", m.name)
			require.NotContains(t, strings.Join(m.Lines(), "\n"), "different secret")
		}
	}
	programtest.RequireSession(t, members[0].tcp, members[1].tcp)
}

// The commands and the file for certificates in docs/cluster.md work as they are.
func TestCertificatesOfTheGuide(t *testing.T) {
	longtest.Only(t, "it starts many processes")
	t.Parallel()
	page, err := os.ReadFile("../../../docs/cluster.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "### With certificates")
	blocks := strings.Split(section, "```")
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", strings.TrimPrefix(blocks[1], "sh"))
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + filepath.Dir(testservers.Tool(t, "openssl"))}
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	conf := filepath.Join(dir, "shoal.yml")
	require.NoError(t, os.WriteFile(conf, []byte(strings.TrimPrefix(blocks[3], "yaml")), 0o600))
	members := newMembers(t, 3, "-conf", conf)
	startAll(t, members)
	programtest.PrepareSession(t, members[1].tcp, members[2].tcp)
	programtest.RequireSession(t, members[0].tcp, members[1].tcp)
}
