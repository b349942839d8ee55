package program

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/config"
)

// commandLine is a call of the server in the manual.
type commandLine struct {
	args []string
	env  []string // the NAME=VALUE before the command
	file string   // the nearest YAML block above it on its page, which is shoal.yml
	page string   // the text of its page, which may name further files
}

var (
	fencedBlock = regexp.MustCompile("(?s)```(\\w+)\n(.*?)```")
	inlineCall  = regexp.MustCompile("`(shoal -[^`]+)`")
	namedFile   = regexp.MustCompile("(?s)Save this as `([\\w.]+)`:\n\n```yaml\n(.*?)```")
	assignment  = regexp.MustCompile(`^(\w+)="(.*)"$`)
	serverCall  = regexp.MustCompile(`(?:^|\| |sudo -u shoal )((?:[A-Z_]+=\S+ )*)shoal (-[^#&|>]*)`)
)

// commandLines returns the calls of the server in the shell blocks and in the text of a page.
func commandLines(page string) (lines []commandLine) {
	file := "data-dir: data\n"
	add := func(script string) {
		for line := range strings.Lines(strings.ReplaceAll(script, "\\\n", " ")) {
			call := serverCall.FindStringSubmatch(line)
			if call != nil {
				args := strings.Fields(strings.ReplaceAll(call[2], "'", ""))
				lines = append(lines, commandLine{args, strings.Fields(call[1]), file, page})
			}
		}
	}
	for _, block := range fencedBlock.FindAllStringSubmatch(page, -1) {
		switch block[1] {
		case "yaml":
			file = block[2]
		case "sh":
			add(withVariables(block[2]))
		}
	}
	file = "data-dir: data\n"
	for _, call := range inlineCall.FindAllStringSubmatch(fencedBlock.ReplaceAllString(page, ""), -1) {
		add(strings.ReplaceAll(call[1], "\n", " "))
	}
	return lines
}

// withVariables replaces the variables that a script sets by their values.
func withVariables(script string) string {
	for line := range strings.SplitSeq(script, "\n") {
		if set := assignment.FindStringSubmatch(line); set != nil {
			script = strings.ReplaceAll(script, "$"+set[1], set[2])
		}
	}
	return script
}

// filesOfTheManual returns the files that the manual tells its readers to make, by their names.
func filesOfTheManual(t *testing.T) map[string]string {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	certificate := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	return map[string]string{
		"server.crt": certificate, "ca.crt": certificate, "devices.crt": certificate,
		"server.key":     string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})),
		"cluster.secret": "5f0c9a7be31d48a2c6b09e74d1f8a3b5c47e02d9a1b86f3e",
		"users.yml":      "users: {}\n",
		"FILE":           "",
		"passwords":      "",
		"mqtt.db":        "",
	}
}

// check runs the line in a directory of its own, which stands for all directories that it names. It
// adds -check unless the line has another command that ends by itself, so no broker is started.
func (c commandLine) check(t *testing.T) (status int, output string) {
	t.Helper()
	dir := t.TempDir()
	t.Chdir(dir)
	here := strings.NewReplacer("/etc/shoal", dir, "/var/lib/shoal", dir, "DIR/", "")
	files := filesOfTheManual(t)
	files["shoal.yml"] = here.Replace(c.file)
	for _, named := range namedFile.FindAllStringSubmatch(c.page, -1) {
		files[named[1]] = here.Replace(named[2])
	}
	for name, content := range files {
		require.NoError(t, os.WriteFile(name, []byte(content), 0o600))
	}
	for _, variable := range c.env {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	var args []string
	for _, arg := range c.args {
		args = append(args, here.Replace(arg))
	}
	if !regexp.MustCompile(`-(check|print-config|version|hash-)`).MatchString(strings.Join(c.args, " ")) {
		args = append(args, "-check")
	}
	var out strings.Builder
	streams := Streams{In: strings.NewReader("secret\n"), Out: &out, Err: &out}
	status = runWith(args, streams)
	return status, out.String()
}

// The server accepts each of its command lines in the README, the manual and its own help.
func TestCommandLinesOfTheManual(t *testing.T) {
	paths, err := filepath.Glob("../../../docs/*.md")
	require.NoError(t, err)
	pages := map[string]string{"help": "```sh\n" + strings.ReplaceAll(config.Usage, "\n  shoal", "\nshoal") + "```"}
	for _, path := range append(paths, "../../../README.md") {
		text, err := os.ReadFile(path) //nolint:gosec // of this repository
		require.NoError(t, err)
		pages[strings.TrimPrefix(path, "../../../")] = string(text)
	}
	found := 0
	for name, page := range pages {
		for i, line := range commandLines(page) {
			found++
			t.Run(fmt.Sprint(name, "#", i), func(t *testing.T) {
				status, output := line.check(t)
				require.Zero(t, status, "shoal %s\n%s", strings.Join(line.args, " "), output)
			})
		}
	}
	require.Greater(t, found, 20)
}

// The test above finds a mistake in each place where a page can have one.
func TestWrongCommandLinesAreFound(t *testing.T) {
	for want, page := range map[string]string{
		"is not the gossip address": "```sh\nshoal -node-name c01 \\\n  -members c01,c02 # no ports\n```",
		"no flag -gosip-port":       "```sh\nall=\"-gosip-port 1\"\nshoal -node-name c01 $all\n```",
		`no key "clutser"`:          "```yaml\nclutser: {}\n```\n```sh\nA=b shoal -conf shoal.yml &\n```",
		"no flag -chek":             "Run `shoal -chek` first.",
	} {
		t.Run(want, func(t *testing.T) {
			lines := commandLines(page)
			require.Len(t, lines, 1)
			status, output := lines[0].check(t)
			require.NotZero(t, status)
			require.Contains(t, output, want)
		})
	}
}
