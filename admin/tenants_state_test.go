package admin_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

// withTenantsAndUsers starts three nodes with tenants and built-in users, and returns their APIs.
func withTenantsAndUsers(t *testing.T) (*clustertest.Cluster, []*face) {
	var configs [3]admin.Config
	c := clustertest.New(t, 3, clustertest.WithApplication(func(i int) clustertest.Application {
		m, err := tenants.New(tenants.Config{Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		users, err := builtin.New(builtin.Config{})
		require.NoError(t, err)
		configs[i] = admin.Config{Tenants: m, BuiltinUsers: func() *builtin.Users { return users }}
		return clustertest.Application{
			Options: []shoal.Option{shoal.WithAuthenticator(userIsTenant{}), shoal.WithHook(m)},
			Run: func(ctx context.Context, b *shoal.Broker) error {
				users.Attach(b)
				defer users.Close()
				err := m.Run(ctx, b)
				<-ctx.Done()
				return err
			},
		}
	}))
	var faces []*face
	for i, cfg := range &configs {
		cfg.Broker = c.Node(i).Broker()
		faces = append(faces, newFace(t, cfg))
	}
	return c, faces
}

func TestChangesOfLimitsAtOnceAllTakeEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, faces := withTenantsAndUsers(t)
		var wg sync.WaitGroup
		for i, limit := range []string{"connections", "sessions", "subscriptions"} {
			wg.Go(func() { faces[i].ok("POST /api/v2/tenant", fmt.Sprintf(`{"name":"acme",%q:%d}`, limit, i+1)) })
		}
		wg.Wait()
		acme := parse[adminapi.Tenant](t, faces[0].ok("GET /api/v2/tenant?name=acme", ""))
		require.Equal(t, adminapi.TenantLimits{Connections: 1, Sessions: 2, Subscriptions: 3}, acme.Limits)
	})
}

func TestToolsKnowTheStateOfATenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, faces := withTenantsAndUsers(t)
		f := faces[0]
		f.ok("POST /api/v2/tenant", `{"name":"acme"}`)
		require.NotContains(t, f.ok("POST /api/v2/users", `{"name":"ann","tenant":"acme","superuser":true}`), "note")
		pump := mqtttest.New(t, c.Dial(t, 1), packets.V5)
		pump.Connect(&packets.Connect{
			ClientID: "pump", UserName: packets.Some("acme"),
			Properties: packets.Properties{SessionExpiryInterval: packets.Some[uint32](3600)},
		})
		pump.Subscribe(1, "cmd")
		const check = "GET /api/v2/user/access?name=ann&action=publish&topic=cmd"
		acme := url.QueryEscape(shoal.TenantPrefix("acme"))
		explain := func(query string) adminapi.Explanation {
			return parse[adminapi.Explanation](t, f.ok("GET /api/v2/explain?topic="+acme+"cmd&client_id="+acme+query, ""))
		}
		f.ok(check, "", `"allowed":true`)

		f.ok("POST /api/v2/tenant/suspend", `{"name":"acme"}`)
		pump.ExpectDisconnect(packets.NotAuthorized)
		f.ok(check, "", `"allowed":false`, "is suspended")
		f.ok("GET /api/v2/user?name=ann", "", "is suspended")
		f.ok("GET /api/v2/users", "", "is suspended")
		for query, verdict := range map[string]string{
			"pump": "queued", "pump&qos=0": "not_delivered", "unknown": "not_delivered",
			"pump&publisher=" + acme + "pump": "not_delivered",
		} {
			e := explain(query)
			require.Equal(t, []string{verdict, "tenant_inactive"}, []string{e.Verdict, e.Cause}, query)
			require.Contains(t, e.Summary, "is suspended", query)
		}
		f.ok("POST /api/v2/tenant/resume", `{"name":"acme"}`)
		f.ok(check, "", `"allowed":true`)
		require.Equal(t, "offline", explain("pump").Cause)

		f.ok("DELETE /api/v2/tenant?name=acme", "")
		f.ok(check, "", `"allowed":false`, "was deleted")
		require.Contains(t, explain("pump").Summary, "was deleted")
		f.ok("POST /api/v2/users", `{"name":"bob","tenant":"acme"}`, "was deleted")
		cy := parse[adminapi.User](t, f.ok("POST /api/v2/users", `{"name":"cy","tenant":"Acme"}`, "check its name"))
		f.ok("POST /api/v2/user", `{"name":"cy","tenant":"acme","version":"`+cy.Version+`"}`, "was deleted")
		f.ok("POST /api/v2/users/import?dry_run=true", "name,password,tenant\na,pw,acme\nb,pw,acne\nc,pw,\n",
			`\"acme\" was deleted`, `\"acne\" has no`)
	})
}
