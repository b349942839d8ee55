//go:build integration && unix

package processtest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// view has the checks of one thing that an operator sees. A function may be nil.
type view struct {
	name, address string
	ctl           func(s *server)
	page          func(b *browser)
}

// checkViews runs the checks of shoalctl and the HTTP API, and in the long form those of the pages.
func checkViews(s *server, views ...view) {
	var b *browser
	if longtest.Enabled(s.t) {
		b = s.dashboard()
	}
	for _, v := range views {
		if v.ctl != nil {
			s.t.Run(v.name+" with shoalctl", func(t *testing.T) {
				own := *s
				own.t = t
				v.ctl(&own)
			})
		}
		if b != nil && v.page != nil {
			s.t.Run(v.name+" in the dashboard", func(t *testing.T) {
				b.in(t).visit(v.address)
				v.page(b.in(t))
				b.in(t).shoot(strings.ReplaceAll(v.name, " ", "-"))
			})
		}
	}
}

func TestASecondBanDoesNotWeakenTheFirst(t *testing.T) {
	t.Parallel()
	s, _ := startWithUsers(t, "")
	for _, id := range []string{"pump", "valve"} {
		s.login("sensor-1", "pw", withClientID(id), persistent).Disconnect()
		s.ctl(0, "bans", "add", "--client", id, "--reason", "stolen")
	}
	s.login("sensor-17", "pw", persistent).Disconnect()
	checkViews(s, view{"banned clients", "clients", func(s *server) {
		require.Regexp(s.t, `pump .*banned`, s.ctl(0, "clients"))
		require.NotContains(s.t, s.ctl(0, "clients", "sensor-17"), "banned")
		require.Regexp(s.t, `Banned +permanently: stolen`, s.ctl(0, "clients", "show", "pump"))
	}, func(b *browser) {
		b.see("tr:has(.badge.bad)", "valve")
		b.miss("tr:has(.badge.bad)", "sensor-17")
	}}, view{"a second ban", "client?id=valve", func(s *server) {
		require.Regexp(s.t, `(?s)already.*permanently`, s.ctl(0, "bans", "add", "--client", "pump", "--for", "1h"))
		require.Regexp(s.t, `pump +never +stolen`, s.ctl(0, "bans"))
		s.ctl(0, "bans", "add", "--client", "pump", "--for", "1h", "--replace")
		require.Regexp(s.t, `pump +20\d\d.* -\n`, s.ctl(0, "bans"))
	}, func(b *browser) {
		b.click(".heading button", "Ban")
		b.see("dialog .notice", "stolen")
		b.shoot("ban-dialog")
		b.confirm("Ban")
		b.see(".facts", "permanently: stolen")
		b.click(".heading button", "Ban")
		b.click("dialog label", "Replace")
		b.confirm("Ban")
		b.see(".facts", "Banneduntil")
	}})
}

func TestLoggingOutEndsAllTabs(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	t.Parallel()
	s := start(t, "-conf", write(t, "shoal.yml", "{}"))
	s.Await(t, started)
	first := s.dashboard()
	first.visit("publish")
	first.fill("filter", "#\r")
	first.see(".stream .badge", "running")
	s.ctl(0, "publish", "a", "before")
	first.see(".payload", "before")

	ctx, closeTab := chromedp.NewContext(first.ctx)
	defer closeTab()
	second := &browser{t, ctx}
	require.NoError(t, chromedp.Do(ctx, chromedp.Navigate("http://"+s.http+"/#token="+s.token())))
	second.click(".account button", "Log out")
	require.Eventually(t, func() bool { // the page is reloaded meanwhile
		isOut, err := chromedp.Run(first.ctx, chromedp.Evaluate[bool](
			`!!document.querySelector("main.login") && !document.querySelector(".payload")`))
		return err == nil && isOut
	}, patience, 50*time.Millisecond)
}

func TestBufferedReadingsOfAStream(t *testing.T) {
	t.Parallel()
	s := start(t, "-conf", write(t, "shoal.yml", readingsStream))
	s.Await(t, started)
	c := s.connect("c")
	first := time.Date(2026, 3, 1, 12, 0, 0, 0, time.Local) //nolint:gosmopolitan // as in the browser
	for i := range 49 {
		at := first.Add(time.Duration(i) * time.Hour)
		c.Publish(1, "devices/seconds", fmt.Sprintf(`{"ts":%d,"temp":%d}`, at.Unix(), 100+i))
		c.Publish(1, "devices/text", fmt.Sprintf(`{"meta":{"time":%q},"temp":%d}`, at.Format(time.RFC3339), i))
	}
	for _, value := range []string{"20", "3.4e38", "21"} {
		c.Publish(1, "devices/broken", `{"temp":`+value+`}`)
	}
	long := strings.Repeat("word ", 1000) + "the end"
	c.PublishWith(&packets.Publish{
		TopicName: "devices/long", Payload: []byte(long), QoS: 1, Properties: packets.Properties{
			UserProperties: []packets.UserProperty{{Key: "shoal-time", Value: "2026-02-14T12:00:00Z"}},
		},
	})
	const history = "history?stream=readings&filter=devices/"
	drawn := func(b *browser, plot, pattern string) {
		b.await(fmt.Sprintf(`labels[%q]?.some((l) => /%s/.test(l.text))`, plot, pattern))
	}
	checkViews(s, view{"a long payload", history + "long", func(s *server) {
		position := s.awaitOutput(`(?m)^(\d+) .* 2026-02-1\d.*devices/long`, "streams", "read", "readings", "devices/long")[1]
		require.Equal(s.t, long, s.ctl(0, "streams", "get", "readings", position))
		s.ctl(3, "streams", "get", "readings", "1")
	}, func(b *browser) {
		b.do(chromedp.Evaluate[chromedp.Void](recordLabels))
		b.click("td button.link", "devices/long")
		b.see("dialog pre", "the end")
		b.see("dialog .facts", "2026-02-1")
	}}, view{"a timestamp as text", history + "text", nil, func(b *browser) {
		drawn(b, "devices/text temp", "^03-02 ")
		b.see(".series", "meta.time")
	}}, view{"a timestamp in seconds", history + "seconds", nil, func(b *browser) {
		drawn(b, "devices/seconds temp", "^03-02 ")
	}}, view{"the cursor", history + "seconds", nil, func(b *browser) {
		b.see(".u-over", "")
		b.do(chromedp.Evaluate[chromedp.Void](`{
			const plot = document.querySelector(".u-over"), box = plot.getBoundingClientRect();
			for (const type of ["mouseenter", "mousemove"]) {
				plot.dispatchEvent(new MouseEvent(type, {clientX: box.x + box.width / 2, clientY: box.y + 20, movementX: 1}));
			}
		}`))
		b.see(".chart h2", "2026-03-02 12:00:00124")
	}}, view{"a huge value", history + "broken", nil, func(b *browser) {
		drawn(b, "devices/broken temp", `e\+38$`)
	}}, view{"a stale view", history + "text", nil, func(b *browser) {
		b.see("td", "devices/text")
		b.do(chromedp.Evaluate[chromedp.Void](`{
			const pass = fetch;
			window.fetch = async (path, options) => (path.includes("/streams/") && await window.gate, pass(path, options));
			window.gate = new Promise((open) => (window.openGate = open));
		}`))
		b.see(".outdated", "This view is from")
		b.fill("filter", "devices/long\r")
		b.see(".outdated", "previous")
		b.shoot("previous-filter")
		b.do(chromedp.Evaluate[chromedp.Void](`openGate()`))
		b.see("td", "devices/long")
		b.miss(".outdated", "")
		b.fill("filter", "devices/text\r")
		b.see(".plot canvas", "")
		b.fill("filter", "devices/#/wrong\r")
		b.see(".notice.bad", "")
		b.miss(".plot canvas", "")
	}})
}

func TestExplainTellsOfWhatWasLost(t *testing.T) {
	t.Parallel()
	s, _ := startWithUsers(t, "")
	publisher := s.login("sensor-17", "pw")
	for _, id := range []string{"amnesiac", "late", "sound"} {
		c := s.login("sensor-1", "pw", withClientID(id), persistent)
		c.Subscribe(1, "plant/"+id)
		c.Disconnect()
	}
	publisher.Publish(1, "plant/amnesiac", "lost")
	publisher.PublishWith(&packets.Publish{
		TopicName: "plant/late", QoS: 1, Properties: packets.Properties{MessageExpiryInterval: packets.Some[uint32](1)},
	})
	require.Equal(t, packets.NotAuthorized, publisher.Publish(1, "secret/x", "denied"))
	publisher.Disconnect()
	s.awaitOutput("has no session", "explain", "sensor-17", "a")
	s.awaitOutput("No messages", "clients", "queue", "late")
	resume := func(c *packets.Connect) { c.CleanStart = false }
	s.login("sensor-1", "pw", withClientID("amnesiac"), func(c *packets.Connect) { c.CleanStart = true }).
		Subscribe(1, "plant/amnesiac")
	s.login("sensor-1", "pw", withClientID("late"), persistent, resume)
	s.login("sensor-1", "pw", withClientID("sound"), persistent, resume)

	lost := func(id, why string) view {
		return view{id, "explain?client_id=" + id + "&topic=plant/" + id, func(s *server) {
			require.Regexp(s.t, `(?s)^The message would arrive, but .*`+why, s.ctl(0, "explain", id, "plant/"+id))
		}, func(b *browser) { b.see(".verdict.warn", why) }}
	}
	checkViews(s, lost("amnesiac", "Clean Start"), lost("late", "expired"),
		view{"nothing lost", "explain?client_id=sound&topic=plant/sound", func(s *server) {
			require.Regexp(s.t, `^The message would arrive\.`, s.ctl(0, "explain", "sound", "plant/sound"))
		}, func(b *browser) { b.see(".verdict.good", "") }},
		view{"a denied publisher that has left", "", func(s *server) {
			require.Regexp(s.t, `(?s)\(publish_denied\).*"sensor-17" to "secret/x" was refused`,
				s.ctl(6, "explain", "sound", "secret/x", "--publisher", "sensor-17"))
			require.Contains(s.t, s.ctl(0, "explain", "sound", "plant/sound", "--publisher", "sensor-17"), "may arrive")
		}, nil})
}

func TestLimitsAndSmallThingsAreClear(t *testing.T) {
	t.Parallel()
	s := start(t, "-conf", write(t, "shoal.yml", "delayed: {enabled: true}"))
	s.Await(t, started)
	s.connect("archive").Disconnect()
	s.ctl(0, "rules", "set", "hot", "--filter", "in/#", "--topic", "out")
	s.ctl(0, "rules", "disable", "hot")
	for _, topic := range []string{"a", "b", "$delayed/600/later"} {
		s.ctl(0, "publish", topic, "kept", "--retain")
	}
	checkViews(s, view{"no limit", "client?id=archive", func(s *server) {
		require.Regexp(s.t, `Queue .*; limit [\d.]+ [MG]iB\n`, s.ctl(0, "clients", "show", "archive"))
		require.NotContains(s.t, s.ctl(0, "clients", "show", "archive", "--json"), "2147483647")
	}, func(b *browser) {
		b.see(".facts", "Queue0 messages, 0 B of ")
	}}, view{"an empty retained message", "publish?topic=b", func(s *server) {
		require.Contains(s.t, s.ctl(0, "publish", "a", "--retain", "-y"), "Deleted the retained message of a")
		require.Contains(s.t, s.ctl(0, "publish", "a", "--retain", "-y"), "no retained message")
	}, func(b *browser) {
		b.click("label", "Retain")
		b.click("button[type=submit]", "Publish")
		b.confirm("Delete")
		b.see(".toasts", "retained message is deleted")
	}}, view{"one way to cancel", "delayed", nil, func(b *browser) {
		b.click("td button", "Cancel")
		b.see("dialog button[type=button]", "Keep")
		b.miss("dialog button[type=button]", "Cancel")
	}}, view{"a disabled rule", "rule?name=hot", nil, func(b *browser) {
		b.see(".notice.warn", "disabled")
		b.shoot("rule-editor")
		b.click("label", "Enabled")
		b.click("button", "Save")
		b.see("td .badge.good", "enabled")
	}})
}

// refusingWebhook starts a broker with a stream, and a bridge that has made two dead letters. The
// bridge's server accepts messages once accept is set.
func refusingWebhook(t *testing.T) (s *server, accept *atomic.Bool, accepted *atomic.Int32) {
	accept, accepted = new(atomic.Bool), new(atomic.Int32)
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if accept.Load() {
			accepted.Add(1)
		} else {
			http.Error(w, "the unit is unknown", http.StatusUnprocessableEntity)
		}
	}))
	t.Cleanup(hook.Close)
	s = start(t, "-conf", write(t, "shoal.yml", readingsStream+
		fmt.Sprintf("bridges: {archive: {type: webhook, url: %q, filters: [log/#]}}", hook.URL)))
	s.Await(t, started)
	c := programtest.Connect(t, s.tcp, "c", false)
	c.Subscribe(1, "commands")
	c.Publish(1, "log/a", hostile)
	c.Publish(1, "log/b", "second")
	s.awaitOutput(`archive +\S+ +0 +\S+ \S+ +2\n`, "consumers")
	return s, accept, accepted
}

func TestDeadLettersOfABridgeInTheDashboard(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	t.Parallel()
	s, accept, accepted := refusingWebhook(t)
	b := s.dashboard()
	b.open("Bridges")
	b.click("td a", "2")
	b.see("td button.link", "422")
	b.click("td button.link", "log/a")
	b.see("pre", "<img src=x onerror=alert(1)>")
	b.see(".detail dt", "Dead-lettered")
	b.shoot("bridge-letters")
	b.click(".detail button", "Discard")
	b.confirm("Discard")
	b.miss("td", "log/a")
	b.visit("client?id=$shoal/dead-letters/archive")
	b.see(".facts", "limited only by")
	b.miss("main", "TiB")
	b.visit("bridge-letters?bridge=archive")
	accept.Store(true)
	b.click(".heading button", "Send all again")
	b.confirm("Send again")
	b.see(".empty", "There is no dead letter")
	require.EqualValues(t, 1, accepted.Load())
}

func TestTheOverviewCountsOnlyWhatWaits(t *testing.T) {
	t.Parallel()
	s, _, _ := refusingWebhook(t)
	checkViews(s, view{"totals", "", func(s *server) {
		require.Regexp(s.t, `(?s), 1 subscription\n.* 0 queued \(0 B\)`, s.awaitOutput(`(?s).*`, "status")[0])
	}, func(b *browser) {
		b.see(".tile", "Queued messages00 B")
		b.see(".tile", "Subscriptions1")
	}})
}

func TestANodeThatDoesNotAnswerInTheDashboard(t *testing.T) {
	longtest.Only(t, "a browser and three processes")
	t.Parallel()
	nodes := startCluster(t, 20)
	nodes[0].connect("here")
	nodes[2].connect("there")
	b := nodes[0].dashboard()
	b.visit("clients")
	b.see("td a", "there")
	b.do(chromedp.Evaluate[chromedp.Void](`{ // the notice goes away when the node is evicted
		new MutationObserver(() => (window.wasTold ||= /incomplete: c03 did not answer/.test(document.body.textContent)))
			.observe(document.body, {subtree: true, childList: true, characterData: true});
	}`))
	nodes[2].Signal(t, syscall.SIGSTOP)
	b.do(chromedp.Evaluate[chromedp.Void](`void dispatchEvent(new Event("changed"))`))
	b.await("window.wasTold")
	b.shoot("silent-node")
	b.see("td a", "here")
	b.see(".health .bad", "c03")
	nodes[2].Signal(t, syscall.SIGCONT)
	b.open("Overview")
	b.see(".health .good", "3 of 3 nodes serving")

	nodes[0].Signal(t, syscall.SIGSTOP)
	b.see(".health .bad", "No answer from c01")
	b.see(".stale .health", "What you see is from")
	b.shoot("silent-self")
	nodes[0].Signal(t, syscall.SIGCONT)
	b.see(".health .good", "3 of 3 nodes serving")
}
