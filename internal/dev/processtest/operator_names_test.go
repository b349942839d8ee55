//go:build integration

package processtest

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// startWithShellNames starts a broker with clients whose names mean something to a shell, or to
// shoalctl itself, and with two harmless ones.
func startWithShellNames(t *testing.T) *server {
	t.Helper()
	s := start(t)
	s.Await(t, started)
	for _, id := range []string{
		"run$(>marker)1", "run$(>marker)2", "dev`>marker`", "dev;>marker", "dev(>marker)", "dev>marker",
		"dev|x", "dev&", "dev*", "dev?", "dev[1]", "dev{1,2}", "dev'", `dev\`, "dev!!", "dev$HOME",
		"dev‘", "dev\u202e", "~dev", "=dev", "@dev", "#dev", "%dev", ":0", "--yes", "-sother",
		"dev" + strings.Repeat("x", 5000), "safe-1/a_b.c@größe", "00:1b:44:11:3a:b7",
	} {
		s.connect(id)
	}
	return s
}

func TestCompletionOffersOnlySafeNames(t *testing.T) {
	t.Parallel()
	s := startWithShellNames(t)
	for _, command := range []string{
		"clients show", "explain", "explain c t --publisher", "trace --client", "bans add --client",
		"subscriptions --client",
	} {
		args := append([]string{"__complete", "-s", s.http}, strings.Fields(command)...)
		_, offered, _ := shoalctl.Output(t, "", append(args, "")...)
		require.Equal(t, "00:1b:44:11:3a:b7\nsafe-1/a_b.c@größe\n:4\n", offered, command)
	}
}

// TestCompletionInShells types into a terminal, which script provides.
func TestCompletionInShells(t *testing.T) {
	longtest.Only(t, "interactive shells")
	t.Parallel()
	s := startWithShellNames(t)
	for shell, setup := range map[string]string{
		"bash --norc": "source /usr/share/bash-completion/bash_completion; " +
			"source <(shoalctl completion bash)",
		"zsh -f":  "autoload -U compinit; compinit -u; source <(shoalctl completion zsh)",
		"fish -N": "shoalctl completion fish | source",
	} {
		name, _, _ := strings.Cut(shell, " ")
		t.Run(name, func(t *testing.T) {
			testservers.Tool(t, name)
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			cmd := exec.CommandContext(ctx, testservers.Tool(t, "script"), "-qc", shell, os.DevNull)
			cmd.Dir = t.TempDir()
			require.NoError(t, os.Symlink(shoalctl.Path(t), filepath.Join(cmd.Dir, "shoalctl")))
			cmd.Env = []string{
				"PATH=" + cmd.Dir + ":" + os.Getenv("PATH"), "HOME=" + cmd.Dir, "TERM=xterm",
				"LANG=C.UTF-8", "SHOALCTL_SERVER=" + s.http,
			}
			cmd.Stdin = strings.NewReader(setup + "\rshoalctl clients show d\t\t\r\r" +
				"shoalctl clients show r\t\t\r\r" + // the first TAB would insert what the names have in common
				"shoalctl clients show saf\t\r\rexit\r")
			out, err := cmd.CombinedOutput()
			require.NoError(t, err, "%s", out)
			require.NoFileExists(t, filepath.Join(cmd.Dir, "marker"))
			require.Regexp(t, `Client +safe-1/a_b.c@größe`, string(out))
		})
	}
}

// startWithLongNames starts a broker with a client whose texts have 5,000 characters each. Some
// have spaces, at which a page may break them.
func startWithLongNames(t *testing.T) (s *server, id, topic string) {
	t.Helper()
	s = start(t)
	s.Await(t, started)
	id, topic = "first"+strings.Repeat("x y", 1666)+"last", "t/"+strings.Repeat("z", 5000)
	c := s.connect(id)
	c.Subscribe(1, topic, "$share/"+topic[2:]+"/g")
	c.Manual = true
	c.PublishWith(&packets.Publish{TopicName: topic, QoS: 1, Retain: true, Payload: []byte("p")})
	s.ctl(0, "bans", "add", "--user", id, "--reason", id)
	return s, id, topic
}

func TestLongNamesInTables(t *testing.T) {
	t.Parallel()
	s, id, topic := startWithLongNames(t)
	for _, args := range [][]string{
		{"clients"},
		{"clients", "show", id},
		{"clients", "queue", id},
		{"subscriptions"},
		{"subscriptions", "filters"},
		{"groups"},
		{"retained"},
		{"retained", "tree", "t"},
		{"bans"},
		{"actions"},
		{"explain", id, topic, "--publisher", id},
		{"watch", "t/#", "-n", "1"},
		{"clients", "disconnect", id},
	} {
		for line := range strings.Lines(s.ctl(0, args...)) {
			require.Less(t, len([]rune(line)), 700, "%.20s: %.100s", args, line)
		}
	}
	require.Regexp(t, `last" +never`, s.ctl(0, "bans"))
	require.Contains(t, s.ctl(0, "bans", "add", "--client", "c"), "Banned the client c permanently.")
}

func TestLongNamesInThePage(t *testing.T) {
	longtest.Only(t, "a browser")
	t.Parallel()
	b := newBrowser(t)
	s, _, _ := startWithLongNames(t)
	b.do(chromedp.Navigate("http://" + s.http + "/#token=" + s.token()))
	requireShort := func() {
		t.Helper()
		require.Less(t, run(b, chromedp.Evaluate[int]("document.body.innerText.length")), 2000)
	}
	for _, view := range []string{"Subscriptions", "Bans", "Clients"} {
		b.open(view)
		b.see("td", "last")
		requireShort()
	}
	b.click("td a", "first")
	b.see("td", "in flight")
	requireShort()
}
