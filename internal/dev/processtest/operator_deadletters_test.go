//go:build integration

package processtest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

const hotRule = "rules: [{name: hot, filters: [in/#], if: json.value > 30, actions: [{topic: out}]}]\n"

// awaitOutput runs shoalctl until its output matches a pattern, and returns the submatches.
func (s *server) awaitOutput(pattern string, args ...string) (match []string) {
	s.t.Helper()
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		_, stdout, stderr := shoalctl.Output(s.t, "", append([]string{"-s", s.http}, args...)...)
		match = regexp.MustCompile(pattern).FindStringSubmatch(stdout + stderr)
		if match != nil {
			require.NotContains(s.t, stdout+stderr, "\x1b")
			return match
		}
		require.Less(s.t, time.Since(began), patience, "%s is not in %s%s", pattern, stdout, stderr)
	}
}

func TestDeadLettersWithShoalctl(t *testing.T) {
	t.Parallel()
	s := start(t, "-conf", write(t, "shoal.yml", "mqtt: {sources: [anonymous]}\n"))
	s.Await(t, started)
	s.ctl(0, "rules", "set", "hot", "--filter", "in/#", "--if", "json.value > 30", "--topic", "out")
	require.Contains(t, s.ctl(0, "dead-letters"), "No dead letters")
	c := programtest.Connect(t, s.tcp, "c", false)
	c.Subscribe(1, "out")
	for _, payload := range []string{hostile, "second", "third"} {
		c.Publish(1, "in/a", payload)
	}
	s.awaitOutput(`shoal\.rules +\S+ +running .* 3 `, "bridges")
	require.Contains(t, s.ctl(0, "status"), "keeps 3 dead letters")
	require.Regexp(t, `shoal\.rules +hot +\d .*not JSON`, s.ctl(0, "dead-letters"))
	id := s.awaitOutput(`(?m)^(\d+) .* in/a .*<img`, "dead-letters", "list", "shoal.rules", "--payloads")[1]
	require.Regexp(t, `Payload +<img src=x`, s.ctl(0, "dead-letters", "show", "shoal.rules", id))

	s.ctl(2, "dead-letters", "discard", "shoal.rules", "--yes")
	require.Contains(t, s.ctl(2, "dead-letters", "discard", "shoal.rules", "", "--rule", "r", "--yes"), "IDS is empty")
	require.Contains(t, s.ctl(2, "dead-letters", "discard", "shoal.rules", id), "add --yes")
	s.ctl(0, "dead-letters", "discard", "shoal.rules", id, "--yes")
	s.ctl(3, "dead-letters", "show", "shoal.rules", id)
	s.ctl(3, "dead-letters", "resend", "shoal.rules", "--reason", "none")
	s.ctl(3, "dead-letters", "rules")

	s.ctl(0, "rules", "disable", "hot")
	s.awaitOutput(`shoal\.rules +\S+ +stopped .* 2 `, "bridges")
	require.Regexp(t, `shoal\.rules +hot +1 .*not JSON`, s.ctl(0, "dead-letters"))
	require.Contains(t, s.ctl(0, "status"), "keeps 2 dead letters")
	require.Contains(t, s.ctl(1, "dead-letters", "resend", "shoal.rules", "--all"), `"hot" is disabled`)

	require.Contains(t, s.ctl(2, "rules", "set", "hot", "--filter", "in/a ", "--topic", "out"), "white space")
	s.ctl(0, "rules", "set", "hot", "--filter", "in/#", "--topic", "out")
	require.Contains(t, s.ctl(0, "dead-letters", "resend", "shoal.rules", "--rule", "hot"), "2 dead letters")
	c.ExpectPublish("out", "second")
	c.ExpectPublish("out", "third")
	s.awaitOutput("No dead letters", "dead-letters")
}

func TestFailingBridgeInTheDashboard(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	t.Parallel()
	var status atomic.Int32
	status.Store(http.StatusServiceUnavailable)
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(int(status.Load()))
	}))
	defer hook.Close()
	s := start(t, "-conf", write(t, "shoal.yml", hotRule+fmt.Sprintf(`
delayed: {enabled: true}
bridges: {archive: {type: webhook, url: %q, filters: [log/#]}}`, hook.URL)))
	s.Await(t, started)
	c := programtest.Connect(t, s.tcp, "c", false)
	for _, topic := range []string{"log/a", "in/a", "in/b", "in/c", "$delayed/600:key/later"} {
		c.Publish(1, topic, hostile)
	}
	b := newBrowser(t)
	b.do(chromedp.Navigate(strings.TrimSpace(s.ctl(0, "dashboard"))))
	b.see(".health .warn", "Bridge archive has been failing")
	b.shoot("failing")
	require.Regexp(t, `Problem .*a backlog of 1 message, the oldest .*503`, s.ctl(6, "status"))
	s.request(http.StatusOK, "GET /readyz", "")
	b.click(".health a", "Show the bridges")
	b.see("td .badge.bad", "failing")
	b.shoot("failing-bridges")
	status.Store(http.StatusOK)
	b.miss(".health .warn", "failing")

	b.open("Dead letters")
	b.click("td a", "shoal.rules")
	b.click("td button.link", "not JSON")
	b.click("td button.link", "in/b")
	b.see("pre", "<img src=x onerror=alert(1)>")
	b.shoot("dead-letters")
	b.click(".detail button", "Discard")
	b.confirm("Discard")
	b.see(".detail", "is gone")
	b.click(".heading button", "Send all again")
	b.confirm("Send again")
	b.see(".toasts", "sends 2 dead letters again")
	b.click("td button", "Discard")
	b.confirm("Discard")
	b.see(".empty", "There is no dead letter")

	b.open("Delayed")
	b.see("td .payload", "<img src=x onerror=alert(1)>")
	b.shoot("delayed")
	b.click("td button", "Cancel")
	b.confirm("Cancel the message")
	b.see(".empty", "No message waits")
}
