package mqtt_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/storage/memory"
)

// anyUser accepts each user name.
type anyUser struct{ realm *shoal.Realm }

func (a anyUser) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName, Realm: a.realm}, nil
}

func TestGrantForAllTenantsNamesTheRealm(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		grant, user string
		realm       *shoal.Realm
		wanted      int
	}{
		{"gateway", "gateway", &shoal.Realm{Name: "tokens"}, 0},
		{"gateway", "gateway", &shoal.Realm{Name: "users", Inherits: true}, 1},
		{"tokens:gateway", "gateway", &shoal.Realm{Name: "tokens"}, 1},
		{"tokens:gateway", "gateway", nil, 0},
		{"tokens:gateway", "tokens:gateway", nil, 0},
		{":site:7", "site:7", nil, 1},
	} {
		simulate(t, func(t *testing.T, r *rig) {
			r.logins = shoal.WithAuthenticator(anyUser{c.realm})
			r.startHub(shoal.WithTenantBridges(c.grant))
			topic := shoal.TenantPrefix("acme") + "up"
			got := watch(t, r.hub.Load(), topic)
			r.startSite(mqtt.Config{UserName: c.user, Out: []mqtt.Rule{{Filter: "up", AllTenants: true}}})
			post(t, r.site, 1, topic, "reading")
			time.Sleep(time.Second)
			require.Len(t, got.all(), c.wanted, "%+v", c)
		})
	}
}

func TestRuleForAllTenants(t *testing.T) {
	t.Parallel()
	all, acme, beta := shoal.TenantPrefix("+"), shoal.TenantPrefix("acme"), shoal.TenantPrefix("beta")
	for there, cfg := range map[string]mqtt.Config{
		"": {Out: []mqtt.Rule{{Filter: all + "up"}}, In: []mqtt.Rule{{Filter: all + "down"}}},
		"site/": {
			Out: []mqtt.Rule{{Filter: "up", RemotePrefix: "site/", AllTenants: true}},
			In:  []mqtt.Rule{{Filter: "down", RemotePrefix: "site/", AllTenants: true}},
		},
	} {
		simulate(t, func(t *testing.T, r *rig) {
			r.logins = shoal.WithAuthenticator(anyUser{})
			store := shoal.WithStorage(memory.New())
			r.startHub(store, shoal.WithTenantBridges("gateway"))
			up := watch(t, r.hub.Load(), beta+there+"up")
			cfg.UserName = "gateway"
			r.startSite(cfg)
			down := watch(t, r.site, acme+"down")
			for _, tenant := range []string{acme, beta} {
				post(t, r.site, 1, tenant+"up", tenant[len(tenant)-5:])
				post(t, r.hub.Load(), 1, tenant+there+"down", tenant[len(tenant)-5:])
			}
			time.Sleep(time.Second)
			require.Equal(t, []string{"beta/"}, up.all())
			require.Equal(t, []string{"acme/"}, down.all())
			require.Zero(t, r.status().SetAside)
			require.EqualValues(t, 1, r.dials.Load())

			// Without the grant, nothing crosses, although the session has its subscriptions.
			r.outage()
			r.startHub(store, shoal.WithTenantBridges("another"))
			post(t, r.hub.Load(), 1, acme+there+"down", "queued")
			post(t, r.site, 1, acme+"up", "refused")
			r.recover()
			post(t, r.hub.Load(), 1, acme+there+"down", "live")
			time.Sleep(time.Minute)
			require.Len(t, down.all(), 1)
			require.Contains(t, r.status().Problem, "Not authorized")
			page, err := r.site.DeadLettersPage(t.Context(), shoal.DeadLetterQuery{Bridge: "mqtt"},
				shoal.Paging{})
			require.NoError(t, err)
			require.Len(t, page.Items, 1)
			require.Contains(t, page.Items[0].Reason, "WithTenantBridges")
		})
	}
}
