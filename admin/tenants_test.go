package admin_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

// userIsTenant accepts everybody.
type userIsTenant struct{}

func (userIsTenant) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "ann", Tenant: c.UserName}, nil
}

func tryTenants(t *testing.T, s *scene) {
	s.expect(http.StatusNotImplemented, "GET /api/v2/tenants", "", "admin.Config.Tenants")
	var stuck atomic.Bool
	var managers [3]*tenants.Manager
	c := clustertest.New(t, 3, clustertest.WithApplication(func(i int) clustertest.Application {
		m, err := tenants.New(tenants.Config{
			Defaults: tenants.Limits{Sessions: 7}, Logger: slog.New(slog.DiscardHandler),
			Delete: func(context.Context, string) error {
				return map[bool]error{true: errors.New("the database is away")}[stuck.Load()]
			},
		})
		require.NoError(t, err)
		managers[i] = m
		return clustertest.Application{
			Options: []shoal.Option{shoal.WithAuthenticator(userIsTenant{}), shoal.WithHook(m)},
			Run: func(ctx context.Context, b *shoal.Broker) error {
				err := m.Run(ctx, b)
				<-ctx.Done()
				return err
			},
		}
	}))
	f := newFace(t, admin.Config{Broker: c.Node(0).Broker(), Tenants: managers[0]})
	f.done = s.done
	clients := make(map[string]*mqtttest.Client)
	for _, tenant := range []string{"acme", "acme 2", ""} {
		clients[tenant] = mqtttest.New(t, c.Dial(t, 1), packets.V5)
		clients[tenant].Connect(&packets.Connect{ClientID: "pump", UserName: packets.Some(tenant)})
		clients[tenant].Subscribe(1, "state/+")
	}

	f.ok("POST /api/v2/tenant", `{"name":"acme","connections":5,"sessions":9,"queued_bytes":8589934592}`)
	acme := parse[adminapi.Tenant](t, f.ok("POST /api/v2/tenant", `{"name":"acme","sessions":0,"subscriptions":-1}`))
	require.Equal(t, adminapi.TenantLimits{Connections: 5, Subscriptions: -1, QueuedBytes: 8 << 30}, acme.Limits)
	require.EqualValues(t, 7, acme.Effective.Sessions)
	require.EqualValues(t, 1, acme.Usage.Connections)
	require.NotZero(t, acme.Traffic.BytesReceived)
	require.Contains(t, f.log.String(), `sessions=0 subscriptions=-1`)
	first := parse[adminapi.Page[adminapi.Tenant]](t, f.ok("GET /api/v2/tenants?limit=1", "", `"name":"acme"`))
	require.NotContains(t, f.ok("GET /api/v2/tenants?cursor="+first.Next, "", `"name":"acme 2"`), `"next"`)
	f.ok("GET /api/v2/tenants?prefix=b", "", `"items":[]`)
	f.expect(http.StatusBadRequest, "POST /api/v2/tenant", `{"name":"a/b"}`, "not a valid tenant name")
	f.expect(http.StatusBadRequest, "POST /api/v2/tenant", `{"name":"acme","sessions":-2}`, "limit of sessions")
	f.expect(http.StatusBadRequest, "GET /api/v2/clients?tenant=acme/pump", "", "not a valid tenant name")
	for _, line := range []string{"GET /api/v2/tenant?name=Acme", "DELETE /api/v2/tenant?name=Acme"} {
		f.expect(http.StatusNotFound, line, "", "no such tenant")
	}
	for _, line := range []string{"POST /api/v2/tenant", "POST /api/v2/tenant/suspend", "POST /api/v2/tenant/resume", "DELETE /api/v2/tenant?name=acme"} {
		require.Equal(t, http.StatusForbidden, f.send(reader, line, `{"name":"acme"}`).Code, line)
	}

	found := parse[adminapi.Page[adminapi.Client]](t, f.ok("GET /api/v2/clients?tenant=acme&prefix=p", "", `"tenant":"acme","own_id":"pump"`))
	require.Len(t, found.Items, 1)
	explain := func(ofClient, ofTopic, topic string) string {
		query := url.Values{"client_id": {shoal.TenantPrefix(ofClient) + "pump"}, "topic": {shoal.TenantPrefix(ofTopic) + topic}}
		e := parse[adminapi.Explanation](t, f.ok("GET /api/v2/explain?"+query.Encode(), ""))
		for _, finding := range e.Findings {
			require.NotContains(t, finding.Text, "$shoal")
		}
		require.Equal(t, ofClient, e.Client.Tenant)
		return e.Summary
	}
	require.Contains(t, explain("acme", "acme", "state/a"), `"pump" of the tenant "acme" would get the message`)
	require.Equal(t, explain("", "", "stat/a")[len(`No subscription of "pump"`):],
		explain("acme", "acme", "stat/a")[len(`No subscription of "pump" of the tenant "acme"`):])
	require.Contains(t, explain("acme", "acme 2", "state/a"), `"state/a" belongs to the tenant "acme 2", and the client "pump" to the tenant "acme"`)
	require.Contains(t, explain("acme", "", "state/a"), `"state/a" belongs to no tenant`)
	require.Contains(t, explain("", "acme", "state/a"), `the client "pump" to no tenant`)

	f.ok("POST /api/v2/tenant/suspend", `{"name":"acme"}`)
	clients["acme"].ExpectDisconnect(packets.NotAuthorized)
	f.ok("GET /api/v2/tenant?name=acme", "", `"state":"suspended"`)
	f.ok("POST /api/v2/tenant/resume", `{"name":"acme"}`)
	f.ok("DELETE /api/v2/tenant?name=acme", "", `"state":"deleted"`)

	stuck.Store(true)
	f.ok("DELETE /api/v2/tenant?name=acme+2", "", `"state":"deleting"`, `"problem":"the database is away"`)
	f.ok("GET /api/v2/status", "", `is not deleted yet: the database is away`)
	f.expect(http.StatusConflict, "POST /api/v2/tenant", `{"name":"acme 2"}`, "being deleted")
	stuck.Store(false)
	time.Sleep(5 * time.Second)
	f.ok("GET /api/v2/tenants", "", `"items":[]`)
	require.NotContains(t, f.ok("GET /api/v2/status", ""), "not deleted yet")

	c.Kill(2)
	f.ok("GET /api/v2/tenant?name=acme", "", `"unanswered":[{"node":"`+c.Node(2).Name)
}
