package program

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// A log file is rotated when it has maxsize megabytes; as many are kept as max-backups says,
// compressed if compress is set.
func TestLogIsRotated(t *testing.T) {
	dir := t.TempDir()
	conf := filepath.Join(dir, "x.yml")
	require.NoError(t, os.WriteFile(conf, []byte("log: {output: 1, filename: "+dir+
		"/all.log, maxsize: 1, max-backups: 1, max-age: 3, compress: true}\n"), 0o600))
	l, err := config.Load([]string{"-conf", conf}, nil,
		new(bytes.Buffer))
	require.NoError(t, err)
	log, err := newLogging(l, new(bytes.Buffer))
	require.NoError(t, err)
	for range 40 {
		log.Info("much", "text", strings.Repeat("x", 100_000))
	}
	files := func(pattern string) int {
		found, err := filepath.Glob(filepath.Join(dir, pattern))
		require.NoError(t, err)
		return len(found)
	}
	require.Eventually(t, func() bool {
		return files("all-*.log.gz") == 1 && files("all-*") == 1 && files("all.log") == 1
	}, timelimit.Of(20*time.Second), 20*time.Millisecond)
	require.NoError(t, log.close())
}

// Users of comqtt's dashboard-users.json are let in by their bcrypt hashes, but not the one
// that everybody knows the password of.
func TestDashboardUsers(t *testing.T) {
	shipped := "../config/testdata/comqtt/dashboard-users.json"
	users, err := dashboardUsers(withUsers(shipped))
	require.NoError(t, err)
	require.Empty(t, users, "admin's password is admin")
	scheme, err := password.ParseScheme("bcrypt")
	require.NoError(t, err)
	secret, err := password.Make(scheme, []byte("better"))
	require.NoError(t, err)
	content, err := os.ReadFile(shipped)
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "users.json")
	changed := strings.Replace(string(content), shippedHash, secret, 1)
	require.NotEqual(t, string(content), changed)
	require.NoError(t, os.WriteFile(path, []byte(changed), 0o600))
	users, err = dashboardUsers(withUsers(path))
	require.NoError(t, err)
	require.Contains(t, users, "admin")
	require.True(t, users["admin"].Verify([]byte("better")))
	require.False(t, users["admin"].Verify([]byte("admin")))
}

// The level and the form of the log by the flags of comqtt's older releases.
func TestOlderLogFlags(t *testing.T) {
	var said bytes.Buffer
	l, err := config.Load([]string{"-env", "1", "-level", "2"}, nil,
		&said)
	require.NoError(t, err)
	log, err := newLogging(l, &said)
	require.NoError(t, err)
	log.Info("not said")
	log.Warn("said")
	require.Regexp(t, `^{"time":"[^"]+","level":"WARN","msg":"said"}\n$`, said.String())
	require.NoError(t, log.close())
}

// withUsers returns settings with a file of users for the info listener.
func withUsers(path string) *config.Loaded {
	l := new(config.Loaded)
	l.Dashboard = true
	l.MQTT.HTTP = ":8080"
	l.DashboardCfg.UsersFile = path
	return l
}

func TestResponseInformationStaysWithinItsClient(t *testing.T) {
	of := responseInformation("100%%/%u/%c")
	for id, want := range map[string]string{
		"door": "100%/ann/door", "$shoal/tenant/acme/door": "100%/ann/door", "a/b": "", "+": "",
	} {
		require.Equal(t, want, of(shoal.ClientInfo{ClientID: id, Principal: &shoal.Principal{Name: "ann"}}), id)
	}
}

func TestKeysThatTheNodesCompare(t *testing.T) {
	common := func(keys string) map[string]string {
		conf := withFiles(t, "bridges:\n  history: {type: postgres, filters: [a], "+keys+"}\n")
		l, err := config.Load([]string{"-conf", conf}, nil, new(bytes.Buffer))
		require.NoError(t, err)
		return l.Common()
	}
	usual := common("url: 'postgres://127.0.0.1:5432/plant'")
	require.Equal(t, usual, common("url: 'postgres://127.0.0.1:6432/plant', password: other"))
	other := common("url: 'postgres://127.0.0.1:5432/plant', table: t, columns: [{name: n, value: topic}]")
	for _, key := range []string{"bridges.history.table", "bridges.history.columns"} {
		require.Contains(t, usual, key)
		require.NotEqual(t, usual[key], other[key])
	}
}
