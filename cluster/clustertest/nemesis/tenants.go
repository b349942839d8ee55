package nemesis

import (
	"context"
	"log/slog"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/history"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

// Two tenants have the same ClientIDs, topics and limits. In the loud one, a client that is mostly
// away fills the limit of queued bytes. That must cost nobody else a message. In the quiet one, a
// client fills a short queue of its own. Neither tenant has a connection or a session to spare, so a
// place that is counted twice for good locks a client out.

const (
	tenantQueuedBytes = 128 << 10
	tenantClients     = 5
	loudPayload       = 8 << 10
	// shortQueueClient has a queue of shortQueue messages.
	shortQueueClient = "$shoal/tenant/quiet/forgotten"
	shortQueue       = 10
)

// Tenants returns what each node needs for Options.Tenants. It accepts all clients, so the nodes
// need no other authenticator.
func Tenants() clustertest.Application {
	manager, err := tenants.New(tenants.Config{
		Defaults: tenants.Limits{
			QueuedBytes: tenantQueuedBytes, Connections: tenantClients, Sessions: tenantClients,
		},
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		panic(err) // the limits are made here
	}
	return clustertest.Application{
		Options: []shoal.Option{shoal.WithAuthenticator(userIsTenant{}), shoal.WithHook(manager)},
		Run:     manager.Run,
	}
}

// userIsTenant accepts everybody. The user name is the tenant.
type userIsTenant struct{}

// Authenticate implements shoal.Authenticator.
func (userIsTenant) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	p := &shoal.Principal{Name: c.UserName, Tenant: c.UserName}
	if shoal.TenantPrefix(p.Tenant)+c.ClientID == shortQueueClient {
		p.Limits = &shoal.ClientLimits{QueuedMessages: shortQueue}
	}
	return p, nil
}

// addTenants adds the clients of the tenants, and records their limits.
func (w *workload) addTenants() {
	w.rec.Record(history.Event{Kind: history.Limit, Client: shortQueueClient, Messages: shortQueue})
	for _, tenant := range []struct {
		name    string
		payload int
	}{{"loud", loudPayload}, {"quiet", 1}} {
		prefix := shoal.TenantPrefix(tenant.name)
		w.rec.Record(history.Event{Kind: history.Limit, Client: prefix, Bytes: tenantQueuedBytes})
		add := func(id string, think, pause time.Duration, like profile) {
			like.version = packets.V5
			like.expiry = 3600
			like.think = time.Duration(float64(think) * w.pace)
			like.pause = pause
			w.clients = append(w.clients, w.newClient(prefix+id, like))
		}
		const often, seldom, long = 300 * time.Millisecond, time.Second, 8 * time.Second
		readings := []packets.Subscription{{TopicFilter: "readings/#", QoS: 2}}
		commands := []packets.Subscription{{TopicFilter: "commands/#", QoS: 2}}
		add("sensor", often, often, profile{
			topics: []topic{{name: "readings/1", qos: 1}, {name: "readings/2", qos: 2}},
			size:   tenant.payload, moves: 0.03,
		})
		add("operator", seldom, often, profile{
			topics: []topic{{name: "commands/1", qos: 1}, {name: "commands/2", qos: 2}},
			size:   1, moves: 0.05,
		})
		add("forgotten", often, long, profile{subs: readings, moves: 0.9})
		add("sleeper", often, long/2, profile{subs: commands, moves: 0.5})
		add("actuator", often, often, profile{subs: commands, moves: 0.1})
	}
}
