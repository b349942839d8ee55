package shoalctl

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/alone"
)

func TestFromMosquittoInAContainer(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.MkdirAll("etc/mosquitto", 0o700))
	for name, content := range map[string]string{
		"m.conf": "listener 1883\nlistener 0 /run/mosquitto/sock\nallow_anonymous true\n" +
			"plugin /usr/lib/mosquitto_dynamic_security.so\n" +
			"plugin_opt_config_file /mosquitto/config/d.json\n",
		"d.json": `{"clients": [{"username": "none"}], "defaultACLAccess": {"publishClientSend": true}}`,
	} {
		require.NoError(t, os.WriteFile(filepath.Join("etc", "mosquitto", name), []byte(content), 0o600))
	}
	args := []string{"from-mosquitto", "etc/mosquitto/m.conf", "new", "--force"}
	status, said := offline(t, args...)
	require.NotZero(t, status)
	require.Contains(t, said, "--volume")

	args = append(args, "--volume", "./other:/mosquitto", "--volume", "./etc/mosquitto:/mosquitto/config/:ro")
	status, said = offline(t, args...)
	require.Zero(t, status, said)
	require.Contains(t, said, `"none" has no password`)
	require.Contains(t, said, "systemd unit does not let it write /run/mosquitto/sock")
	settings, err := os.ReadFile("new/shoal.yml")
	require.NoError(t, err)
	require.Contains(t, string(settings), "type: builtin")

	require.NoError(t, os.WriteFile("etc/mosquitto/d.json", []byte(`{"clients": [7]}`), 0o600))
	status, said = offline(t, args...)
	require.NotZero(t, status, said)
}

func TestLargeFileThatIsNoDatabaseIsNotRead(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("m.conf", nil, 0o600))
	require.NoError(t, os.WriteFile("db", nil, 0o600))
	require.NoError(t, os.Truncate("db", 200<<20))
	before := alone.Allocated(t)
	_, said := offline(t, "from-mosquitto", "m.conf", "new", "--db", "db")
	after := alone.Allocated(t)
	require.Contains(t, said, "no database of mosquitto")
	require.Less(t, after-before, int64(50<<20))
}
