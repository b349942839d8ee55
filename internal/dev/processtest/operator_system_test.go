//go:build integration

package processtest

import (
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// saved presses a button, and returns the file that the page then lets the browser save.
func (b *browser) saved(button string) []byte {
	b.t.Helper()
	b.do(chromedp.Evaluate[chromedp.Void](`window.saved = undefined;
		HTMLAnchorElement.prototype.click = () => {};
		void (URL.createObjectURL = (file) => file.bytes().then((all) => window.saved = all.toBase64()))`))
	b.click("button", button)
	b.await("window.saved")
	data, err := base64.StdEncoding.DecodeString(run(b, chromedp.Evaluate[string]("window.saved")))
	require.NoError(b.t, err)
	return data
}

func TestSystemViewsOfTheDashboard(t *testing.T) {
	longtest.Only(t, "a browser")
	t.Parallel()
	b := newBrowser(t)
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer hook.Close()
	ca := authtest.NewAuthority(t)
	_, cert, key := ca.Files(t, new(ca.Issue(t, func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(84 * time.Hour)
	})))
	ports := programtest.FreePorts(t, 3)
	text := fmt.Sprintf(`
listeners:
  - {address: "tls://127.0.0.1:%d", tls: {server-cert: %s, server-key: %s}}
  - {address: "quic://127.0.0.1:%d", tls: {server-cert: %[2]s, server-key: %[3]s}}
  - {address: "tcp://127.0.0.1:%[5]d", trusted-proxies: [127.0.0.1]}
bridges:
  archive: {type: webhook, url: "%s/hunter2?k=hunter2", filters: [log/#], headers: ["X-K: hunter2"]}
`, ports[0], cert, key, ports[1], ports[2], hook.URL)
	conf := write(t, "shoal.yml", text+"drain-timeout: 21s\nlimits: {queued-messages: 500}")
	s := start(t, "-conf", conf)
	s.Await(t, started)
	b.do(chromedp.Navigate(strings.TrimSpace(s.ctl(0, "dashboard"))))
	b.see(".health .good", "A single broker")

	b.open("Listeners")
	b.see("tr", fmt.Sprint("quic://127.0.0.1:", ports[1]))
	b.await(`document.querySelectorAll("td .badge.bad").length === 2`)
	b.see("td .badge.bad", "in 3 days")
	b.shoot("listeners")

	b.open("Topics")
	b.click("button", "Count a filter")
	b.fill("filter", "log/#\r")
	b.see("td .name", "log/#")
	b.open("Trace")
	b.fill("filter", "log/#\r")
	b.see(".stream .badge", "running")
	s.ctl(0, "publish", "log/x", "line")
	b.see(".stream td", "log/x")
	require.Contains(t, string(b.saved("Download")), `"topic":"log/x"`)
	require.Regexp(t, `log/# +1 +4 B`, s.ctl(0, "topic-metrics"))
	b.open("Topics")
	b.see("td", "4 B")
	b.shoot("topics")
	b.open("Bridges")
	b.see("td .text", "503")
	b.miss("main", "hunter2")
	b.shoot("bridges")
	require.Regexp(t, `archive +- +running +\S+ +1 .*503`, s.ctl(0, "bridges"))

	require.NoError(t, os.WriteFile(conf,
		[]byte(text+"drain-timeout: 22s\nlimits: {queued-messages: 600}"), 0o600))
	s.Signal(t, syscall.SIGHUP)
	b.open("Settings")
	b.see("tr", "limits.queued-messages600")
	b.see("tr", "drain-timeout21sa new value needs a restart")
	b.shoot("settings")
	require.NotContains(t, s.ctl(0, "settings", "--json"), "hunter2")

	selectClients(b, s)
	b.open("Backup")
	file := write(t, "backup", string(b.saved("Download a backup")))
	b.shoot("backup")
	require.Contains(t, s.ctl(0, "backup", "--check", file), "2 sessions")
}

func selectClients(b *browser, s *server) {
	calm, behind := s.connect("calm"), s.connect("z"+hostile[:28])
	s.connect("away").Disconnect()
	behind.Subscribe(1, "t")
	for range 3 {
		calm.Publish(1, "t", "x")
	}
	b.do(chromedp.Evaluate[chromedp.Void](`void (location.hash = "#/clients?sort=queued")`))
	b.see("tbody tr:first-child", "<img")
	b.click("tbody tr:first-child input", "")
	b.see(".selection", "1 selected")
	b.click("tbody tr:nth-child(2) input", "")
	b.see(".selection", "2 selected")
	b.shoot("selection")
	b.click(".selection button", "Delete the sessions")
	b.see("dialog", "away")
	b.confirm("Delete")
	require.Equal(b.t, packets.AdministrativeAction, behind.AwaitEnd().ReasonCode)
	b.miss("td", "away")
	require.True(b.t, calm.Connected())
}

func TestRemovedBridges(t *testing.T) {
	longtest.Only(t, "a browser")
	t.Parallel()
	b := newBrowser(t)
	away := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer away.Close()
	conf := write(t, "shoal.yml", fmt.Sprintf(`bridges:
  first: {type: webhook, url: %[1]q, filters: [log/#]}
  second: {type: webhook, url: %[1]q, filters: [log/#]}
`, away.URL))
	s := start(t, "-conf", conf)
	s.Await(t, started)
	s.ctl(0, "publish", "log/x", "line", "--qos", "1")
	require.NotContains(t, s.ctl(0, "clients"), "first")
	require.Regexp(t, `first +used +1 `, s.ctl(0, "consumers"))
	require.Contains(t, s.ctl(2, "clients", "clear", "$shoal/bridge/first", "-y"), "not a client")
	require.Contains(t, s.ctl(2, "consumers", "delete", "first", "-y"), "in use")

	require.NoError(t, os.WriteFile(conf, []byte("{}"), 0o600))
	s.Signal(t, syscall.SIGHUP)
	s.Await(t, "shoalctl consumers delete second")
	require.Contains(t, s.ctl(0, "status"), "shoalctl consumers delete first")
	require.Regexp(t, `first +UNUSED +1 `, s.ctl(0, "consumers"))
	s.ctl(0, "consumers", "delete", "first", "-y")
	s.ctl(3, "consumers", "delete", "first", "-y")

	b.do(chromedp.Navigate(strings.TrimSpace(s.ctl(0, "dashboard"))))
	b.see(".health .good", "A single broker")
	b.open("Consumers")
	b.see("td .badge", "unused")
	b.shoot("consumers")
	b.click("a", "$shoal/bridge/second")
	b.see("td", "log/x")
	b.see("td", "log/#")
	for _, action := range []string{"Empty the queue", "Delete session", "Unsubscribe"} {
		b.miss("main", action)
	}
	b.open("Consumers")
	b.click("button", "Delete")
	b.confirm("Delete")
	b.see("main", "There is no bridge")
	require.NotContains(t, s.ctl(0, "status"), "second")
}
