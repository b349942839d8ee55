//go:build integration

package processtest

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// dashboard opens the page of a server, with the role operate.
func (s *server) dashboard() *browser {
	b := newBrowser(s.t)
	b.do(chromedp.Navigate("http://" + s.http + "/#token=" + s.token()))
	b.see(".account", "Log out")
	return b
}

// visit goes to the address of a view.
func (b *browser) visit(address string) {
	b.do(chromedp.Evaluate[chromedp.Void](`void (location.hash = "#/` + address + `")`))
}

func withClientID(id string) func(*packets.Connect) {
	return func(c *packets.Connect) { c.ClientID = id }
}

func persistent(c *packets.Connect) {
	c.Properties.SessionExpiryInterval = packets.Some[uint32](3600)
}

// startWithUsers starts a broker with built-in users, which have the password pw.
func startWithUsers(t *testing.T, settings string) (_ *server, conf string) {
	users := write(t, "users.csv", "name,password,tenant,rules\nsensor-1,pw,,allow both plant/#\n"+
		"sensor-17,pw,,allow both plant/#\nann,pw,acme,allow both plant/#\n")
	conf = write(t, "shoal.yml", settings+builtinConf("first-users: "+users))
	s := start(t, "-conf", conf)
	s.Await(t, started)
	s.Await(t, "change=import") // hashing their passwords can take longer than a login may
	return s, conf
}

func TestExplainNamesTheTrueReason(t *testing.T) {
	t.Parallel()
	s, conf := startWithUsers(t, "")
	t.Run("a refused SUBSCRIBE of a clean session", func(t *testing.T) {
		c := s.login("sensor-17", "pw")
		c.SubscribeWith(&packets.Subscribe{
			PacketID: c.ID(), Subscriptions: []packets.Subscription{{TopicFilter: "secret/#", QoS: 1}},
		})
		c.Disconnect()
		s.awaitOutput("has no session", "explain", "sensor-17", "secret/x")
		answer := s.ctl(6, "explain", "sensor-17", "secret/x")
		require.Regexp(t, `(?s)subscribe_denied.*"secret/#" was refused.*no rule allows it`, answer)
		require.NotContains(t, answer, "Session Expiry")
		require.Contains(t, s.ctl(6, "explain", "sensor-17", "secrets"), `"secret/#" was refused`)
		require.Regexp(t, `Refused +secret/#`, s.ctl(0, "clients", "show", "sensor-17"))
	})

	c := s.login("sensor-1", "pw", persistent)
	c.Subscribe(1, "plant/#")
	c.Disconnect()
	s.ctl(0, "users", "disable", "sensor-1", "-y")
	says := func(name, reason string) {
		t.Run(name, func(t *testing.T) {
			answer := s.ctl(0, "explain", "sensor-1", "plant/1")
			require.Regexp(t, `(?s)\(user_refused\).*cannot connect: its user "sensor-1" `+reason, answer)
			require.NotRegexp(t, `deny|Authorizer answers`, answer)
			require.Contains(t, s.ctl(6, "explain", "sensor-1", "plant/1", "-q", "0"), "(user_refused)")
			require.Contains(t, s.ctl(6, "explain", "sensor-1", "plant/1", "--publisher", "sensor-1"),
				`The publisher "sensor-1" cannot connect`)
		})
	}
	says("a disabled user", "is disabled")
	s.Interrupt(t)
	s.startAgain("-conf", conf)
	s.Await(t, started)
	says("after a restart", "is disabled")
	s.ctl(0, "users", "enable", "sensor-1")
	require.Contains(t, s.ctl(0, "explain", "sensor-1", "plant/1"), "(offline)")
	s.ctl(0, "users", "remove", "sensor-1", "-y")
	says("a deleted user", "does not exist")
}

func TestShoalctlSaysWhomABanHits(t *testing.T) {
	t.Parallel()
	s, _ := startWithUsers(t, "")
	pump := s.login("sensor-1", "pw", withClientID("pump"))
	s.login("ann", "pw", withClientID("valve"))
	require.Regexp(t, `hits no client.*"valve" of the tenant "acme"`, s.ctl(0, "bans", "add", "--client", "valve"))
	require.Contains(t, s.ctl(0, "bans", "add", "--client", "valve", "--tenant", "acme", "--dry-run"),
		`hits 1 client, of which 1 is connected: "valve" of the tenant "acme"`)
	require.NotContains(t, s.ctl(0, "bans"), "acme")
	require.Contains(t, s.ctl(0, "bans", "add", "--user", "sensor-1"), `"pump"`)
	pump.ExpectDisconnect(packets.AdministrativeAction)
	require.Contains(t, s.ctl(0, "bans", "-n", "1", "--json"), "more may follow")
}

func TestBansInTheDashboard(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	t.Parallel()
	s, _ := startWithUsers(t, "")
	pump := s.login("sensor-1", "pw", withClientID("pump"))
	valve := s.login("ann", "pw", withClientID("valve"))
	b := s.dashboard()
	b.visit("client?id=pump")
	b.click(".heading button", "Ban")
	b.see("dialog", `hits 1 client, of which 1 is connected: "pump"`)
	b.do(chromedp.Focus(chromedp.JSPath(element("dialog [name=kind]", ""))), chromedp.KeyEvent("U"))
	b.await(`document.querySelector("dialog [name=who]").value === "sensor-1"`)
	b.do(chromedp.Evaluate[chromedp.Void](`{ // Enter comes before the page can say whom the ban hits
		const who = document.querySelector("dialog [name=who]");
		who.value = "sensor-1 ";
		who.dispatchEvent(new Event("input", { bubbles: true }));
		who.form.requestSubmit();
	}`))
	b.see("dialog", "Nothing is banned yet")
	b.see("dialog", "hits no client")
	b.see("dialog", "ends with a space")
	b.see("dialog button", "Ban anyway")
	b.shoot("ban-nobody")
	require.Contains(t, s.ctl(0, "bans"), "No bans")
	b.fill("who", "sensor-1")
	b.see("dialog", "hits 1 client")
	b.confirm("Ban")
	pump.ExpectDisconnect(packets.AdministrativeAction)

	b.open("Bans")
	b.click("button", "Add a ban")
	b.fill("who", "valve")
	b.see("dialog", `"valve" of the tenant "acme"`)
	b.fill("tenant", "acme")
	b.see("dialog", "hits 1 client")
	b.shoot("ban-tenant")
	b.confirm("Ban")
	valve.ExpectDisconnect(packets.AdministrativeAction)
	b.see("td", "valvetenant acme")
}

func TestNothingOutdatedStaysInTheDashboard(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	t.Parallel()
	s, _ := startWithUsers(t, hotRule)
	s.login("sensor-1", "pw", withClientID("pump"), persistent).Subscribe(1, "plant/#")
	s.login("sensor-17", "pw", withClientID("fan"))
	b := s.dashboard()
	t.Run("the clients of a user", func(t *testing.T) {
		b := b.in(t)
		b.visit("user?name=sensor-1")
		b.click("a", "Show them")
		b.see("td a", "pump")
		b.miss("td a", "fan")
	})
	t.Run("the trial of a rule", func(t *testing.T) {
		b := b.in(t)
		b.visit("rule?name=hot")
		b.fill("sample_topic", "in/a")
		b.fill("sample", `{"value": 31}`+"\r")
		b.see(".trial .badge", "passed")
		b.click("button", "Try live traffic")
		b.see(".stream .badge", "running")
		b.fill("if", "json.value > 40")
		b.miss(".trial .badge", "")
		b.miss(".stream .badge", "")
	})
	t.Run("answers", func(t *testing.T) {
		b := b.in(t)
		for _, view := range []string{"explain?client_id=pump", "user?name=sensor-1"} {
			b.visit(view)
			b.see("form button", map[byte]string{'e': "Explain", 'u': "Check"}[view[0]])
			b.fill("topic", "plant/1\r")
			b.see("main .banner.good", "")
			b.fill("topic", "secret")
			b.miss("main .banner", "")
		}
	})
	t.Run("a disabled user", func(t *testing.T) {
		b := b.in(t)
		s.ctl(0, "users", "disable", "sensor-1", "-y")
		b.visit("explain?client_id=pump&topic=plant/1")
		b.see(".verdict.bad", "The client cannot connect")
		b.shoot("explain-disabled")
	})
	t.Run("a dialog", func(t *testing.T) {
		b := b.in(t)
		b.open("Users")
		b.click("td a", "sensor-17")
		b.click(".heading button", "Delete")
		b.see("dialog", "Delete this user?")
		b.do(chromedp.Evaluate[chromedp.Void]("history.back()"))
		b.see("h1", "Users")
		b.miss("dialog", "")
	})
}

func TestDeadLettersOfADisabledRuleInTheDashboard(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	t.Parallel()
	s := start(t)
	s.Await(t, started)
	s.ctl(0, "rules", "set", "hot", "--filter", "in/#", "--if", "json.value > 30", "--topic", "out")
	programtest.Connect(t, s.tcp, "c", false).Publish(1, "in/a", "warm")
	s.awaitOutput("not JSON", "dead-letters")
	s.ctl(0, "rules", "disable", "hot")
	b := s.dashboard()
	b.open("Dead letters")
	b.click("td a", "shoal.rules")
	b.click(".heading button", "Send all again")
	b.click("dialog button[type=submit]", "Send again")
	b.see("dialog .notice", `"hot" is disabled`)
}

// The test presses each button that looks usable. None may ask for the role operate.
func TestTheDashboardWithTheRoleRead(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	t.Parallel()
	const token = "a-token-that-may-only-read"
	s, conf := startWithUsers(t, "delayed: {enabled: true}\n")
	s.Interrupt(t)
	s.startAgain("-conf", conf, "-tokens-file", write(t, "tokens", "rita read "+token))
	s.Await(t, started)
	s.login("sensor-1", "pw", withClientID("pump")).Subscribe(1, "plant/#")
	for _, command := range []string{
		"bans add --user x", "tenants set acme --connections 5", "topic-metrics add a", "publish a b --retain",
		"publish $delayed/600/a b", "rules set hot --filter in --if json.a>1 --topic out", "publish in x",
	} {
		s.ctl(0, strings.Fields(command)...)
	}
	s.awaitOutput("not JSON", "dead-letters")
	b := newBrowser(t)
	b.do(chromedp.Navigate("http://" + s.http + "/#token=" + token))
	b.see(".account", "Log out")
	for view, last := range map[string]string{
		"client?id=pump": "Unsubscribe", "retained?filter=a": "Delete all", "publish": "Publish", "rules": "Disable",
		"rule?name=hot": "Save", "delayed": "Cancel", "bridge-letters?bridge=shoal.rules": "Discard all",
		"topics": "Remove", "users": "Edit", "user?name=ann": "New password", "user-rules": "Edit the policy",
		"bans": "Remove", "tenants": "Suspend", "backup": "Download",
	} {
		b.visit("listeners")
		b.see("h1", "Listeners")
		b.visit(view)
		b.await(`getComputedStyle(` + element("main button", last) + ` ?? document.body).opacity < 1`)
		b.shoot("read-" + strings.Split(view, "?")[0])
		require.Empty(t, run(b, chromedp.Evaluate[[]string](`[...document.querySelectorAll("main button")]
			.filter((button) => getComputedStyle(button).opacity === "1" && (button.click(), document.querySelector("dialog")))
			.map((button) => button.textContent)`)), view)
	}
	b.see(".account", "Read only")
	b.do(chromedp.EmulateViewport(phoneWidth, 720, chromedp.EmulateScale(2)))
	b.open("Delayed")
	b.fitsAPhone("read")
}
