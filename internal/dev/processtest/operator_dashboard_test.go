//go:build integration

package processtest

import (
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// TestOnCallWithTheDashboard follows docs/operations.md.
func TestOnCallWithTheDashboard(t *testing.T) {
	longtest.Only(t, "a browser, three processes, and the failure of one")
	t.Parallel()
	const queued = 20
	b := newBrowser(t)
	nodes := startCluster(t, queued)
	display := troubles(nodes, queued)
	b.do(chromedp.Navigate(strings.TrimSpace(nodes[0].ctl(0, "dashboard"))))
	b.see(".health .good", "3 of 3 nodes serving")
	require.NotContains(t, run(b, chromedp.Location()), "token")
	b.await(`document.querySelectorAll(".plot canvas").length === 6`)
	b.see(".tile", "Retained messages3")

	// The charts get their numbers from traffic after the first refresh.
	load := nodes[1].connect("load")
	load.Subscribe(1, "load")
	for end := time.Now().Add(patience); !run(b, chromedp.Evaluate[bool](
		`/p50[\d.]+ .?s.*ack p99[\d.]+ .?s/.test(document.body.textContent)`)); {
		require.True(t, time.Now().Before(end), "the chart has no latency")
		for range 50 {
			load.Publish(1, "load", "x")
			load.ExpectPublish("load", "x")
		}
	}

	findCauses(b)
	b.open("Clients")
	b.click("td a", "display")
	b.click(".heading button", "Disconnect")
	b.shoot("dialog")
	b.confirm("Disconnect")
	display.ExpectDisconnect(packets.AdministrativeAction)
	b.see(".facts", "disconnected")

	b.open("Retained")
	b.click(".tree button", "plant")
	b.click(".tree ul ul button", "1")
	b.click(".tree button", "humidity")
	b.see("pre", "<img src=x onerror=alert(1)>")
	b.shoot("retained")
	b.fill("filter", "plant/1/#\r")
	b.click("button:enabled", "Delete all that match")
	b.see("dialog", "Delete 2 retained messages?")
	b.confirm("Delete")
	require.NotContains(t, nodes[2].ctl(0, "retained"), "plant/1")

	useTools(b, nodes)

	b.open("Overview")
	nodes[2].Kill()
	b.see(".health .bad", "c03")
	b.see(`.node.bad[data-node="c03"]`, "missing")
	require.Regexp(t, `^rgb\((1[89]\d|2\d\d), \d\d, \d\d\)$`, run(b, chromedp.Evaluate[string](
		"getComputedStyle("+element(".node.bad", "c03")+").backgroundColor")), "it is red")
	b.shoot("degraded")
	b.open("Nodes")
	b.see("main", "delete retained")
	b.shoot("nodes")
	b.click("td button", "Remove")
	b.confirm("Remove")
	b.miss("main table b", "c03")

	b.click("tr:nth-child(2) button", "Drain")
	b.confirm("Drain")
	b.see(".health .warn", "c02")

	onAPhone(b)
	nodes[0].Kill()
	b.see(".health .bad", "No answer from c01")
	b.see(`.health a[href="http://`+nodes[1].http+`/"]`, "c02")
	b.shoot("no-answer")
}

func findCauses(b *browser) {
	b.do(chromedp.KeyEvent("/"))
	b.await(`document.activeElement.name === "search"`)
	// chromedp sends the character of a key separately, so the field may have got the slash.
	b.fill("search", "ann\r")
	b.see("td a", "archive")
	b.shoot("clients")
	b.fill("search", "disp")
	b.miss("td a", "archive")
	b.see("tbody tr", "displayc02connected")
	b.do(chromedp.KeyEvent(strings.Repeat("\t", 9))) // five fields, the table, two boxes, and a link
	b.await(`document.activeElement.textContent === "display"`)
	b.miss("tbody tr", run(b, chromedp.Evaluate[string](element("tbody tr", "")+".textContent")))
	b.do(chromedp.KeyEvent("\r")) // the row was refreshed, and still has the focus
	b.see(".card", "Refused subscriptions")
	b.shoot("client")
	b.click(".heading a", "Explain")
	b.fill("topic", "plant/1/temperature\r")
	b.see(".verdict.bad", "plant/+/temprature")
	b.shoot("explain")
	b.fill("topic", "secret/x\r")
	b.see(".verdict.bad", "deny")
	b.fill("client_id", "archive")
	b.fill("topic", "log/x\r")
	b.see(".verdict.bad", "full")
	b.click(".facts a", "archive")
	b.see(".badge.bad", "queue full")
	b.see("td", "line 19")
	b.shoot("full-queue")
}

// useTools also checks that names and payloads stay text.
func useTools(b *browser, nodes []*server) {
	const markup = `<img src=x onerror=alert(1)>&amp;"`
	c := nodes[1].connect(markup + "\u202e")
	c.Subscribe(1, markup, "$share/<b>/"+markup+"/x")
	for _, view := range []string{"Clients", "Subscriptions", "Shared groups"} {
		b.open(view)
		b.see("td .name", markup)
		b.see("td .invisible", "U+202E")
		b.shoot(strings.ToLower(view) + "-markup")
	}
	b.open("Publish")
	b.fill("filter", "#\r")
	b.see(".stream .badge", "running")
	b.fill("text", markup)
	b.fill("topic", markup+"\r")
	c.ExpectPublish(markup, markup)
	b.see(".stream .payload", markup)
	b.shoot("publish")

	b.open("Trace")
	b.click("label", "Payloads")
	b.fill("filter", "log/#\r")
	b.see(".stream .badge", "running")
	c.Publish(1, "log/x", markup)
	b.see(".stream .badge.bad", "dropped")
	b.see(".stream .payload", markup)
	b.shoot("trace")

	b.open("Bans")
	b.click("button", "Add a ban")
	b.fill("who", markup)
	b.confirm("Ban anyway")
	b.see("td .name", markup)
	b.shoot("bans")
	b.click("td button", "Remove")
	b.confirm("Remove")
	b.see(".empty", "No ban")
}

func onAPhone(b *browser) {
	b.click(".account button", "Dark")
	b.await(`document.documentElement.dataset.theme === "dark"`)
	b.do(chromedp.EmulateViewport(phoneWidth, 720))
	for _, view := range strings.Fields("Nodes Clients Subscriptions Shared Retained Publish Message " +
		"Topics Delayed Streams Dead Explain Trace Users Tenants Bans Listeners Bridges Settings Backup Overview") {
		b.open(view)
		b.fitsAPhone(view)
	}
}

const phoneWidth = 360

// fitsAPhone checks that the view is no wider than the screen, and that no cell of a table covers
// another one.
func (b *browser) fitsAPhone(view string) {
	b.t.Helper()
	b.miss(".empty", "Loading")
	b.shoot("phone-" + strings.ToLower(view))
	require.LessOrEqual(b.t, run(b, chromedp.Evaluate[int]("document.documentElement.scrollWidth")),
		phoneWidth, view)
	require.Empty(b.t, run(b, chromedp.Evaluate[[]string](`[...document.querySelectorAll("td + td")]
		.filter((cell) => {
			const own = cell.getBoundingClientRect(), before = cell.previousSibling.getBoundingClientRect();
			return own.width > 0 && own.left + 1 < before.right && own.top + 1 < before.bottom;
		})
		.map((cell) => cell.textContent)`)), view)
}

func TestLoggingInToTheDashboard(t *testing.T) {
	longtest.Only(t, "a browser")
	t.Parallel()
	b := newBrowser(t)
	const reader = "only-for-reading-the-lists"
	open := start(t, "-conf", write(t, "shoal.yml", "mqtt: {info: {token: "+reader+"}}"))
	open.Await(t, started)
	b.do(chromedp.Navigate("http://" + open.http))
	b.see(".login", "operator.token")
	b.fill("token", reader+"\r")
	b.see(".health .good", "A single broker")
	b.open("Bans")
	b.click("button", "Add a ban")
	b.see("dialog", "needs a token with the role operate")
	b.fill("token", "wrong\r")
	b.see("dialog .notice", "The token is wrong")
	b.fill("token", open.token()+"\r")
	b.see(".account", "Log out")
	changeSession(b, open)

	conf, _ := usersFile(t, "secret")
	closed := start(t, "-conf", conf)
	closed.Await(t, started)
	b.do(chromedp.Navigate("http://" + closed.http + "/dashboard/clients"))
	b.see(".login", "operator.token")
	b.shoot("login")
	b.fill("username", "ann")
	b.fill("password", "secret\r")
	b.see(".empty", "No client")
	b.see(".account button", "Log out")
}

func changeSession(b *browser, s *server) {
	const id = "a/b?c#d&e=%"
	s.connect(id).Disconnect()
	b.open("Clients")
	b.click("td a", id)
	b.click("h2 button", "Add")
	b.fill("filter", "t/#\r")
	b.see("td .name", "t/#")
	s.ctl(0, "publish", "t/1", "waiting", "--retain")
	b.see("td .payload", "waiting")
	b.click("h2 button", "Empty the queue")
	b.confirm("Empty")
	b.see(".empty", "No message waits")
	b.click("td button", "Unsubscribe")
	b.confirm("Unsubscribe")
	b.see(".empty", "no subscription")
	b.click(".heading button", "Delete session")
	b.confirm("Delete")
	b.see(".empty", "No client")
	b.open("Retained")
	b.click(".tree button", "t")
	b.click(".detail button", "all below")
	b.confirm("Delete")
	b.see(".empty", "no retained message")
}
