//go:build integration

package deploy_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

func TestHelm(t *testing.T) {
	t.Parallel()
	kinds := requireKubernetes(t, render(t, object{
		"token": object{"value": "t"}, "clusterSecret": object{"value": secret},
	}))
	require.Contains(t, kinds, "Secret test-cluster")
	kinds = requireKubernetes(t, render(t, object{
		"replicaCount": 5, "token": object{"existingSecret": "mine"},
		"clusterSecret":  object{"existingSecret": "mine"},
		"service":        object{"type": "LoadBalancer"},
		"persistence":    object{"enabled": false},
		"serviceMonitor": object{"enabled": true},
		"config":         object{"log": object{"level": "debug"}},
	}))
	require.NotContains(t, kinds, "Secret test")
	require.NotContains(t, kinds, "Secret test-cluster")
	require.Equal(t, "/metrics", at(t, kinds["ServiceMonitor"], "spec", "endpoints", 0, "path"))
	tls := render(t, object{
		"token":  object{"value": "t"},
		"tls":    object{"existingSecret": "certs"},
		"config": object{"cluster": object{"tls": object{"cert": "node.pem"}}},
	})
	require.NotContains(t, tls, "CLUSTER_SECRET")
	require.Contains(t, tls, "server-cert: /etc/shoal-tls/tls.crt")
	require.Contains(t, tls, "secretName: certs")
}

// A release with Redis has a cluster name, so that another release cannot use its data.
func TestHelmNamesAClusterWithRedis(t *testing.T) {
	t.Parallel()
	for _, config := range []object{{"storage": "redis"}, {"storage-url": "redis://redis:6379"}} {
		text := render(t, object{
			"token": object{"value": "t"}, "clusterSecret": object{"value": secret}, "config": config,
		})
		requireKubernetes(t, text)
		require.Contains(t, text, "name: default/test")
	}
}

// The command on docs/cluster.md sets all required values of the chart.
func TestHelmCommandOfTheGuide(t *testing.T) {
	page, err := os.ReadFile("../../docs/cluster.md")
	require.NoError(t, err)
	_, command, found := strings.Cut(string(page), "\nhelm install ")
	require.True(t, found)
	command, _, _ = strings.Cut(strings.ReplaceAll(command, "\\\n", " "), "\n")
	args := strings.Fields(strings.NewReplacer("examples/deploy/", "",
		"$(openssl rand -hex 20)", "0123abc", "$(openssl rand -hex 32)", secret).Replace(command))
	requireKubernetes(t, helm(t, append([]string{"template"}, args...)...))
	helm(t, append([]string{"lint", "--strict"}, args[1:]...)...)
}

// Kubernetes replaces the pods only if their template changes.
func TestHelmUpgradeRestartsWhatIsChanged(t *testing.T) {
	t.Parallel()
	template := func(set string) any {
		text := helm(t, "template", "test", "helm/shoal", "--set", "token.value=t",
			"--set", "clusterSecret.value="+secret, "--set", set)
		for _, d := range documents(t, text) {
			if d["kind"] == "StatefulSet" {
				return at(t, d, "spec", "template")
			}
		}
		return nil
	}
	before := template("replicaCount=3")
	require.NotEqual(t, before, template("config.limits.connections=5"))
	require.NotEqual(t, before, template("token.value=other"))
	require.NotEqual(t, template("files.users=ann"), template("files.users=bob"))
	require.NotEqual(t, before, template("clusterSecret.value="+secret+" "+clusterapi.NewSecret()))
	require.Equal(t, before, template("replicaCount=5"), "adding nodes restarts none")
}

func TestSystemdUnits(t *testing.T) {
	text, err := os.ReadFile("systemd/shoal.service")
	require.NoError(t, err)
	require.Contains(t, string(text), "ExecReload=/bin/sh -c 'kill -HUP $MAINPID'",
		"a minimal Debian has no /bin/kill")
	require.Contains(t, string(text), "SHOAL_DATA_DIR=")
	require.NotRegexp(t, `(?m)^(RestartPrevent|Success)ExitStatus=.*\b2\b`, string(text),
		"Go exits with 2 after a panic, and after the SIGABRT of the watchdog")
	verifier, err := exec.LookPath("systemd-analyze") //nolint:misspell // its name
	if err != nil {
		t.Skip("systemd is not there")
	}
	dir := t.TempDir() // with a program that is there
	unit := filepath.Join(dir, "shoal.service")
	require.NoError(t, os.WriteFile(unit, bytes.ReplaceAll(text, []byte("/usr/local/bin/shoal"),
		[]byte("/bin/true")), 0o600))
	socket, err := os.ReadFile("systemd/shoal.socket")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "shoal.socket"), socket, 0o600))
	for _, u := range []string{unit, filepath.Join(dir, "shoal.socket")} {
		out, err := exec.CommandContext(t.Context(), verifier, "verify", "--recursive-errors=no",
			"--man=no", u).CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.NotContains(t, string(out), "Unknown", "%s", out)
	}
}
