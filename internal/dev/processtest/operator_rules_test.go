//go:build integration

package processtest

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

const copyRule = "rules:\n  - {name: copy, filters: [in], actions: [{topic: out/1, qos: 1}]}\n"

func TestRulesWithShoalctl(t *testing.T) {
	t.Parallel()
	conf := write(t, "shoal.yml", copyRule)
	s := start(t, "-conf", conf)
	s.Await(t, started)
	c := programtest.Connect(t, s.tcp, "c", false)
	c.Subscribe(1, "out/#", "alarms/#")
	c.Publish(1, "in", "at once")
	c.ExpectPublish("out/1", "at once")

	rule := []string{
		"--filter", "sensors/+/temperature", "--if", "json.value > 30", "--topic", "alarms/{levels[1]}",
		"--payload", "{celsius: json.value}",
	}
	sample := []string{"--sample-topic", "sensors/a/temperature", "--sample"}
	try := func(status int, payload string, how ...string) string {
		return s.ctl(status, append(append([]string{"rules", "try"}, how...), append(sample, payload)...)...)
	}
	require.Contains(t, try(0, `{"value":31}`, rule...), `-> publish  alarms/a  {"celsius":31}`)
	s.ctl(0, append([]string{"rules", "set", "hot"}, rule...)...)
	c.Publish(1, "sensors/a/temperature", hostile)
	c.Publish(1, "sensors/a/temperature", `{"value":32}`)
	c.ExpectPublish("alarms/a", `{"celsius":32}`)
	require.Regexp(t, `hot +enabled +table +\S+ +2 +1 +1 .*not JSON`, s.ctl(0, "rules"))
	require.Contains(t, s.request(200, "GET /metrics", ""), `shoal_rule_failed_total{`)
	require.Contains(t, try(6, hostile, "hot"), "dead letter")
	require.Contains(t, try(0, `{"value":3}`, "--file", write(t, "rule.yml", s.ctl(0, "rules", "show", "hot"))),
		"condition is false")
	require.Contains(t, s.ctl(0, "rules", "explain", "in"), "copy")
	require.Contains(t, s.ctl(6, "explain", "c", "in"), "Rules whose filters match: copy")
	require.Contains(t, s.ctl(1, "rules", "disable", "copy"), "in the server's file")
	s.ctl(0, "rules", "disable", "hot")
	s.ctl(0, "rules", "remove", "hot", "-y")
	s.ctl(3, "rules", "show", "hot")

	reload := func(text, says string) {
		require.NoError(t, os.WriteFile(conf, []byte(text), 0o600))
		s.Signal(t, syscall.SIGHUP)
		s.Await(t, says)
	}
	reload(copyRule+"  - name: bad\n    filters: [in]\n    if: celsius > 1\n    actions: [{bridge: db}]",
		"shoal.yml:5")
	reload(strings.Replace(copyRule, "out/1", "out/2", 1), "applied=[rules")
	c.Publish(1, "in", "changed")
	c.ExpectPublish("out/2", "changed")
	s.Interrupt(t)
}

func TestRulesInTheDashboard(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	s := start(t, "-conf", write(t, "shoal.yml", copyRule))
	s.Await(t, started)
	c := programtest.Connect(t, s.tcp, "c", false)
	c.Subscribe(1, "alarms/#")
	b := newBrowser(t)
	b.do(chromedp.Navigate("http://" + s.http + "/#token=" + s.token()))
	b.open("Message rules")
	b.see("td", "in the server's file")
	b.click("a", "Add a rule")
	b.fill("name", "hot")
	b.fill("filters", "sensors/+/temperature")
	b.fill("if", "value > 30")
	b.fill("topic", "alarms/{levels[1]}")
	b.fill("payload", "{celsius: json.value, note: json.note}")
	b.click("button", "Save")
	b.see(".problem", "unknown name value")
	b.fill("if", "json.value > 30")
	b.fill("sample_topic", "sensors/a/temperature")
	b.fill("sample", `{"value": 31, "note": "<img src=x>"}`+"\r")
	b.see(".trial td", `{"celsius":31,"note":"<img src=x>"}`)
	b.click("button", "Try live traffic")
	b.see(".stream .badge", "running")
	c.Publish(1, "sensors/b/temperature", hostile)
	b.see(".stream td", "not JSON")
	b.shoot("rule")
	b.click("button", "Save")
	b.see("td", "hot")
	c.Publish(1, "sensors/b/temperature", hostile)
	c.Publish(1, "sensors/a/temperature", `{"value": 32}`)
	c.ExpectPublish("alarms/a", `{"celsius":32,"note":null}`)
	b.see("td", "not JSON")
	b.shoot("rules")
	b.click("td button", "Disable")
	b.confirm("Disable")
	b.see("td", "disabled")
	b.click("td button", "Delete")
	b.confirm("Delete")
	b.miss("td a", "hot")
}
