//go:build integration

package packagetest

import (
	"debug/buildinfo"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testcache"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// pack makes the packages of these versions, and returns their directory.
func pack(t *testing.T, versions ...string) string {
	t.Helper()
	testcache.DependOn(t, "../../..")
	out := t.TempDir()
	for _, version := range versions {
		cmd := exec.CommandContext(t.Context(), "../../../packaging/dist.sh", runtime.GOARCH)
		cmd.Env = append(cmd.Environ(), "VERSION="+version, "DIST="+out)
		text, err := cmd.CombinedOutput()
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

// requireNotices checks that the notices and the SBOM in dir have each module that the programs
// say they have.
func (m *machine) requireNotices(dir string, programs ...string) {
	m.t.Helper()
	notices := m.run("cat " + dir + "/THIRD-PARTY-NOTICES")
	bill := m.run("cat " + dir + "/sbom.cdx.json")
	for _, program := range programs {
		info, err := buildinfo.Read(strings.NewReader(m.run("cat " + program)))
		require.NoError(m.t, err)
		require.NotEmpty(m.t, info.Deps)
		for _, d := range info.Deps {
			require.Contains(m.t, notices, "=\n"+d.Path+" "+d.Version+"\n")
			require.Contains(m.t, bill, `"`+d.Sum+`"`, d.Path)
		}
	}
}

func TestDebIsInstalledUpgradedAndRemoved(t *testing.T) {
	longtest.Only(t, "it builds and packs both programs twice")
	for _, tool := range []string{"goreleaser", "dpkg", "mosquitto_sub", "ss", "unshare"} {
		testservers.Tool(t, tool)
	}
	m := newMachine(t, pack(t, "1.0.0-rc1", "1.0.0"))

	require.Contains(t, m.run("dpkg -i /mnt/shoal_1.0.0~rc1_*.deb"), "systemctl enable --now shoal")
	require.NotRegexp(t, `(?m)(^| )(start|enable)`, m.run("cat /run/systemctl; rm /run/systemctl"))
	require.Equal(t, "root shoal 2750\nroot shoal 640\nshoal shoal 700\n",
		m.run("stat -c '%U %G %a' /etc/shoal /etc/shoal/shoal.yml /var/lib/shoal"))
	for _, line := range []string{"shoal -version", "shoalctl --version"} {
		require.Contains(t, m.run(line), "1.0.0-rc1, go")
		require.Contains(t, m.run(line), fmt.Sprint("format level ", release.FormatLevel))
	}
	require.Contains(t, m.run("cat /usr/share/bash-completion/completions/shoalctl"), "complete ")
	m.requireNotices("/usr/share/doc/shoal", "/usr/bin/shoal", "/usr/bin/shoalctl")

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
	m.requireNotices("/run/shoal_1.0.0_*", "/run/shoal_1.0.0_*/shoal")
	m.run("cd /mnt; sha256sum --check SHA256SUMS; cmp shoal_1.0.0_*.cdx.json /run/shoal_*/sbom.cdx.json")
}
