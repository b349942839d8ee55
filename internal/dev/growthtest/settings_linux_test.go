//go:build integration

package growthtest

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dev/loadtest/procstat"
)

// settingRows returns the rows for message rules that change, and for long lists in the server's
// file.
func settingRows() []row {
	const (
		listeners = "  - {address: 'tcp://127.0.0.1:2%04d'}"
		bridges   = "  b%d: {type: postgres, url: 'postgres://127.0.0.1/plant', table: readings}"
		ofTenants = "bridges:\n  b:\n    type: postgres\n    url: 'postgres://127.0.0.1/plant'\n" +
			"    table: readings\n    all-tenants: true\n    filters:"
	)
	return []row{
		{"http-change-rules", 200, on(inMemory, changeRules), nil},
		{"http-tokens", 200, callWithManyTokens, nil},
		{"check-listeners", 500, checking("listeners:", listeners), nil},
		{"check-bridges", 100, checking("tenants: {defaults: {sessions: 5}}\nbridges:", bridges), nil},
		{"check-filters-of-tenants", 3000, checking(ofTenants, "      - "+values), nil},
		{"start-listeners", 300, startListeners, nil},
	}
}

// changeRules adds n rules, gives each another filter, and deletes them.
func changeRules(r *run, n int) {
	r.measure(func() {
		r.calls(n, http.MethodPost, "rules", ruleOfSite)
		r.calls(n, http.MethodPost, "rules", strings.Replace(ruleOfSite, "site/", "plant/", 1))
		r.calls(n, http.MethodDelete, "rules?name=r%d", "")
	})
}

// callWithManyTokens sends n requests to a server that has n other tokens.
func callWithManyTokens(r *run, n int) {
	path := r.file("tokens", lines(n, "user%[1]d read the-token-of-the-user-number-%[1]d"))
	r.serve(inMemory, "-tokens-file", path)
	r.measure(func() {
		for range n {
			r.call(http.MethodGet, "bans", "")
		}
	})
}

// checking measures shoal -check with a section that has n lines of a format.
func checking(section, format string) work {
	return func(r *run, n int) {
		path := r.file("shoal.yml", inMemory+section+"\n"+lines(n, format))
		cmd := exec.CommandContext(r.Context(), server.Path(r), "-check", "-conf", path)
		out, err := cmd.CombinedOutput()
		require.NoError(r, err, "%.500s", out)
		r.cost = (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds() * 1000
	}
}

// startListeners measures the server until it has opened n listeners.
func startListeners(r *run, n int) {
	dir, err := os.MkdirTemp("", "") //nolint:usetesting // that of the test is too long for a socket
	require.NoError(r, err)
	r.Cleanup(func() { require.NoError(r, os.RemoveAll(dir)) })
	r.serve(inMemory + "listeners:\n" + lines(n, "  - {address: 'unix://"+dir+"/%d'}"))
	r.await("the last listener is open", func() bool {
		_, err := os.Stat(filepath.Join(dir, strconv.Itoa(n-1)))
		return err == nil
	})
	used, err := procstat.CPU(r.pid)
	require.NoError(r, err)
	r.cost = used.Seconds() * 1000
}
