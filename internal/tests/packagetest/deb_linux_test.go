//go:build integration

package packagetest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testcache"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// pack makes the packages of these versions from the same programs, and returns their directory.
func pack(t *testing.T, versions ...string) string {
	t.Helper()
	programs, out := t.TempDir(), t.TempDir()
	build := testcache.Go(t, "build", "-ldflags=-s -w", "-o", programs, "./cmd/shoal", "./cmd/shoalctl")
	build.Env = append(build.Environ(), "CGO_ENABLED=0")
	text, err := build.CombinedOutput()
	require.NoError(t, err, "%s", text)
	for _, version := range versions {
		text, err := exec.Command("../../../packaging/pack.sh", version, runtime.GOARCH, programs,
			filepath.Join(programs, "shoalctl"), out).CombinedOutput()
		require.NoError(t, err, "%s", text)
	}
	return out
}

// serve runs the commands of the installed unit as its user, and returns when the broker serves.
func (m *machine) serve() (stop func()) {
	m.t.Helper()
	const asInTheUnit = `key() { sed -n "s/^$1=//p" /usr/lib/systemd/system/shoal.service; }
		cd "$(key WorkingDirectory)"
		as="setpriv --reuid $(key User) --regid $(key User) --init-groups env $(key Environment)"
		$as $(key ExecStartPre)
		exec $as $(key ExecStart)`
	p := programtest.StartCommand(m.t, m.command(asInTheUnit))
	p.Await(m.t, "shoal server started")
	return func() { p.Interrupt(m.t) }
}

func TestDebIsInstalledUpgradedAndRemoved(t *testing.T) {
	longtest.Only(t, "it packs both programs twice")
	for _, tool := range []string{"nfpm", "dpkg", "mosquitto_sub", "ss", "unshare"} {
		testservers.Tool(t, tool)
	}
	m := newMachine(t, pack(t, "1.0.0-rc1", "1.0.0"))

	require.Contains(t, m.run("dpkg -i /mnt/shoal_1.0.0~rc1_*.deb"), "systemctl enable --now shoal")
	require.NotRegexp(t, `(?m)(^| )(start|enable)`, m.run("cat /run/systemctl; rm /run/systemctl"))
	require.Equal(t, "root shoal 2750\nroot shoal 640\nshoal shoal 750\n",
		m.run("stat -c '%U %G %a' /etc/shoal /etc/shoal/shoal.yml /var/lib/shoal"))
	for _, line := range []string{"shoal -version", "shoalctl --version"} {
		require.Contains(t, m.run(line), fmt.Sprint("format level ", release.FormatLevel))
	}
	require.Contains(t, m.run("cat /usr/share/bash-completion/completions/shoalctl"), "complete ")

	stop := m.serve()
	require.Equal(t, "127.0.0.1:1883\n127.0.0.1:8080\n", m.run("ss -Hltun | awk '{print $5}' | sort"))
	m.run(`shoalctl status
		mosquitto_sub -i away -c -q 1 -t queued -E
		mosquitto_pub -q 1 -t queued -m waiting
		mosquitto_pub -q 1 -t kept -r -m retained
		sed -i 's/127.0.0.1:1883/127.0.0.1:1999/' /etc/shoal/shoal.yml`)

	upgrade := m.run("dpkg -i /mnt/shoal_1.0.0_*.deb")
	require.NotRegexp(t, "downgrading|not started", upgrade)
	require.Equal(t, "daemon-reload\ndaemon-reload\n--no-block try-restart shoal.service\n",
		m.run("cat /run/systemctl"))
	stop()
	stop = m.serve()
	require.Equal(t, "waiting\nretained\n", m.run(`mosquitto_sub -p 1999 -i away -c -t queued -C 1 -W 20
		mosquitto_sub -p 1999 -t kept -C 1 -W 20`))
	stop()

	const enabled = "/etc/systemd/system/multi-user.target.wants/shoal.service"
	m.run("mkdir -p " + filepath.Dir(enabled) + "; ln -s /usr/lib/systemd/system/shoal.service " + enabled)
	m.run("dpkg --remove shoal; test ! -e /usr/bin/shoal; grep 1999 /etc/shoal/shoal.yml")
	calls := m.run("cat /run/systemctl; rm /run/systemctl")
	require.Contains(t, calls, "stop shoal.service")
	require.NotContains(t, calls, "disable")
	m.run("dpkg -i /mnt/shoal_1.0.0_*.deb; test -L " + enabled)
	require.Contains(t, m.run("cat /run/systemctl"), "--no-block start shoal.service")
	m.run("dpkg --purge shoal; test ! -e /etc/shoal/shoal.yml; test -e /var/lib/shoal/mqtt.db")
	m.run("test ! -L " + enabled)

	m.run("cd /run; tar xf /mnt/shoal_1.0.0_linux_*.tar.gz; cd shoal_*; ./shoalctl --version")
}
