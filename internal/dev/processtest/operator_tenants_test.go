//go:build integration

package processtest

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// withTenants returns the path of a configuration in which ann is of acme, and bob of beta.
func withTenants(t *testing.T) string {
	return write(t, "shoal.yml", "delayed: {enabled: true}\ntenants: {defaults: {connections: 100}}\n"+
		builtinConf("first-users: "+write(t, "first.csv",
			"name,password,tenant,rules\nann,pw,acme,allow both #\nbob,pw,beta,allow both #")))
}

// loginAs connects a client of withTenants with a persistent session, and checks the answer.
func (s *server) loginAs(want packets.ReasonCode, user, id string) *mqtttest.Client {
	s.t.Helper()
	c, code := s.tryLogin(user, "pw", func(p *packets.Connect) {
		p.ClientID, p.CleanStart = id, false
		p.Properties.SessionExpiryInterval = packets.Some[uint32](3600)
	})
	require.Equal(s.t, want, code, "%s of %s", id, user)
	return c
}

func TestTenantsWithShoalctl(t *testing.T) {
	longtest.Only(t, "three processes, of which one is killed")
	t.Parallel()
	nodes, _ := startNodes(t, withTenants(t))
	s := nodes[1]
	s.ctl(0, "tenants", "set", "acme", "--connections", "2", "--queued-bytes", "64MiB")
	require.Regexp(t, `connections +0 +2\n(.*\n)+queued-bytes +0 B +64.0 MiB\n`, s.ctl(0, "tenants", "set", "acme", "--sessions", "unlimited"))
	s.ctl(0, "tenants", "set", "beta", "--connections", "1")
	require.Contains(t, s.ctl(2, "tenants", "set", "beta", "--connections", "0"), "default, or unlimited")
	s.ctl(3, "tenants", "show", "Acme")

	acme, beta := nodes[0].loginAs(0, "ann", "pump"), nodes[0].loginAs(0, "bob", "pump")
	nodes[2].loginAs(0, "ann", "valve")
	nodes[1].loginAs(packets.QuotaExceeded, "ann", "third")
	nodes[2].loginAs(packets.QuotaExceeded, "bob", "valve")
	for tenant, c := range map[string]*mqtttest.Client{"acme": acme, "beta": beta} {
		s.ctl(0, "clients", "subscribe", "pump", "cmd/#", "--tenant", tenant)
		s.ctl(0, "publish", "--tenant", tenant, "--retain", "state", tenant)
		s.ctl(0, "publish", "--tenant", tenant, "$delayed/3600/cmd/later", tenant)
		s.ctl(0, "publish", "--tenant", tenant, "-q", "0", "cmd/now", tenant)
		c.ExpectPublish("cmd/now", tenant)
		require.Equal(t, tenant, s.ctl(0, "retained", "get", "state", "--tenant", tenant))
	}
	require.Regexp(t, `acme +active +2/2 +2 +1 +0 B/64.0 MiB +1 +1 .*\nbeta +active +1/1 `, s.ctl(0, "tenants"))
	require.Regexp(t, `TENANT\npump +c01 .* beta\n$`, s.ctl(0, "clients", "--tenant", "beta"))
	for _, args := range [][]string{{"clients", "show", "pump"}, {"subscriptions"}, {"retained"}, {"explain", "pump", "cmd/a"}} {
		require.NotContains(t, s.ctl(0, append(args, "--tenant", "acme")...), "$shoal", args)
	}
	require.Contains(t, s.ctl(6, "explain", "$shoal/tenant/acme/pump", "cmd/a"), "belongs to no tenant")
	require.Contains(t, s.ctl(2, "retained", "delete", "#", "--tenant", "", "-y"), "is empty")
	s.ctl(2, "bans", "add", "--tenant", "acme", "--user", "ann")
	require.Regexp(t, `RULES\nann .* acme .*\n$`, s.ctl(0, "users", "--tenant", "acme"))
	complete := func(args ...string) string {
		_, stdout, _ := shoalctl.Output(t, "", append([]string{"__complete", "-s", s.http}, args...)...)
		return stdout
	}
	require.Contains(t, complete("tenants", "show", "a"), "acme\n")
	require.Contains(t, complete("clients", "show", "--tenant", "acme", "v"), "valve\n")

	// The first node would complete a deletion, and has clients of both tenants.
	nodes[0].Kill()
	s.eventually(0, "explain", "--tenant", "acme", "pump", "cmd/a")
	s.eventually(0, "tenants", "show", "acme")
	acme, beta = s.loginAs(0, "ann", "pump"), s.loginAs(0, "bob", "pump")
	require.True(t, acme.Ack.SessionPresent)
	s.ctl(0, "tenants", "suspend", "beta", "-y")
	beta.ExpectDisconnect(packets.NotAuthorized)
	nodes[2].loginAs(packets.NotAuthorized, "bob", "pump")
	s.ctl(0, "tenants", "resume", "beta")
	beta = nodes[2].loginAs(0, "bob", "pump")

	require.Contains(t, s.ctl(2, "tenants", "delete", "beta"), "1 session, 1 retained message, 1 delayed message")
	require.Contains(t, s.ctl(0, "tenants", "delete", "beta", "-y"), "Deleted the tenant beta.")
	beta.ExpectDisconnect(packets.NotAuthorized)
	s.ctl(3, "users", "show", "bob")
	for _, list := range []string{"tenants", "clients", "delayed", "users"} {
		out := nodes[2].ctl(0, list)
		require.Contains(t, out, "acme")
		require.NotContains(t, out, "beta")
	}
	s.ctl(3, "retained", "get", "state", "--tenant", "beta")
	s.ctl(0, "publish", "--tenant", "acme", "cmd/after", "x")
	acme.ExpectPublish("cmd/after", "x")
	var left adminapi.Tenant
	require.NoError(t, json.Unmarshal([]byte(s.ctl(0, "tenants", "show", "acme", "--json")), &left))
	require.EqualValues(t, 1, left.Usage.RetainedMessages)
	require.NotZero(t, left.Traffic.MessagesSent)
	require.NotContains(t, s.request(200, "GET /metrics", ""), "acme")
}

func TestTenantsInTheDashboard(t *testing.T) {
	longtest.Only(t, "a browser")
	t.Parallel()
	b := newBrowser(t)
	s := start(t, "-conf", withTenants(t))
	s.Await(t, started)
	s.loginAs(0, "ann", "pump").Subscribe(1, "cmd/#")
	beta := s.loginAs(0, "bob", "<b>valve")
	s.ctl(0, "publish", "--tenant", "acme", "--retain", "state", "on")
	b.do(chromedp.Navigate(strings.TrimSpace(s.ctl(0, "dashboard"))))
	b.open("Tenants")
	b.see("td", "1 of 100")
	b.click("button", "Limits")
	b.fill("connections", "1")
	b.fill("messages_per_second", "1000")
	b.fill("queued_bytes", "much")
	b.click("dialog button[type=submit]", "Save")
	b.see("dialog", "Queued bytes: write a size")
	b.fill("queued_bytes", "25.000")
	b.click("dialog button[type=submit]", "Save")
	b.see("dialog", "Queued bytes: 25.000 can be read in two ways")
	b.fill("queued_bytes", "64 MiB")
	b.shoot("tenants-limits")
	b.confirm("Save")
	b.see("td .alarming", "1 of 1")
	b.see("td", "0 B of 64 MiB")
	b.click("button", "Add a tenant")
	b.fill("name", "gamma")
	b.fill("connections", "unlimited")
	b.confirm("Add")
	b.see("td a", "gamma")
	b.shoot("tenants")

	b.click("td a", "acme")
	b.see("td a", "pump")
	b.miss("td a", "valve")
	b.miss("main", "$shoal")
	b.shoot("tenants-clients")
	b.click("td a", "pump")
	b.click("h2 button", "Add")
	b.fill("filter", "$share/g/jobs")
	b.confirm("Subscribe")
	b.see("td", "$share/g/jobs")
	b.miss("main", "$shoal")
	require.Contains(t, s.ctl(0, "subscriptions", "--tenant", "acme", "--topic", "jobs"), "$share/g/jobs")
	b.click("a.button", "Explain")
	b.fill("topic", "cmd/a\r")
	b.see(".verdict", `"pump" of the tenant "acme" would get`)
	b.miss("main", "$shoal")
	b.shoot("tenants-explain")

	b.open("Tenants")
	b.fill("prefix", "b")
	b.miss("td a", "acme")
	b.click("button", "Suspend")
	b.confirm("Suspend")
	beta.ExpectDisconnect(packets.NotAuthorized)
	b.click("button", "Resume")
	b.confirm("Resume")
	b.see("td", "active")
	b.click("button", "Delete")
	b.see("dialog", "1 session")
	b.confirm("Delete")
	b.see("p", "No tenant matches")
	b.open("Users")
	b.see("td a", "tenant acme")
	b.miss("td a", "bob")
}
