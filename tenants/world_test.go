package tenants_test

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

var quiet = slog.New(slog.DiscardHandler)

// byPassword accepts everybody. The password is the tenant.
type byPassword struct{}

func (byPassword) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName, Tenant: string(c.Password)}, nil
}

// setup is what a test changes of a node.
type setup struct {
	config  tenants.Config
	auth    shoal.Authenticator
	authOf  func(t testing.TB, node int) shoal.Authenticator // replaces auth
	options []shoal.Option
	cluster []clustertest.Option
	// sharedStore gives the nodes a common store, as with Redis.
	sharedStore bool
}

func (s setup) onNode(t testing.TB, node int) setup {
	if s.authOf != nil {
		s.auth = s.authOf(t, node)
	}
	return s
}

// application returns a node's program, with a Manager and delayed messages.
func (s setup) application(t testing.TB) (clustertest.Application, *tenants.Manager) {
	s.config.Logger = quiet
	manager, err := tenants.New(s.config)
	require.NoError(t, err)
	later, err := delayed.New(delayed.Config{})
	require.NoError(t, err)
	if s.auth == nil {
		s.auth = byPassword{}
	}
	return clustertest.Application{
		Options: append([]shoal.Option{
			shoal.WithAuthenticator(s.auth), shoal.WithHook(manager),
			shoal.WithPublishHandler(delayed.Prefix, later.Handle),
			shoal.WithRefusalCodes(), // so that one connection can count the refused messages
		}, s.options...),
		Run: func(ctx context.Context, b *shoal.Broker) error {
			var wg sync.WaitGroup
			defer wg.Wait()
			wg.Go(func() { assert.NoError(t, later.Run(ctx, b)) })
			err := manager.Run(ctx, b)
			<-ctx.Done()
			return err
		},
	}, manager
}

// world is a cluster of three nodes, or a single broker that stands for all three.
type world struct {
	t        testing.TB
	cluster  *clustertest.Cluster // nil for a single broker
	single   *shoal.Broker
	address  string // of the single broker; "" to connect without the network
	managers [3]*tenants.Manager
}

func inCluster(t *testing.T, s setup, fn func(t *testing.T, w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		longtest.Cluster(t)
		w := &world{t: t}
		if s.sharedStore {
			s.cluster = append(s.cluster, clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
		}
		w.cluster = clustertest.New(t, 3, append(s.cluster,
			clustertest.WithApplication(func(i int) (app clustertest.Application) {
				app, w.managers[i] = s.onNode(t, i).application(t)
				return app
			}))...)
		fn(t, w)
	})
}

// startSingle starts a single broker, which stops with the test unless stop is called before.
func startSingle(t testing.TB, s setup) (w *world, stop func()) {
	app, manager := s.onNode(t, 0).application(t)
	b, err := shoal.New(append(app.Options, shoal.WithMemoryOnly())...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { assert.NoError(t, app.Run(ctx, b)) })
	stop = sync.OnceFunc(func() {
		err := b.Shutdown(context.Background())
		cancel()
		wg.Wait()
		require.NoError(t, err)
	})
	t.Cleanup(stop)
	return &world{t: t, single: b, managers: [3]*tenants.Manager{manager, manager, manager}}, stop
}

// inBubble runs a test with a single broker in virtual time.
func inBubble(t *testing.T, s setup, fn func(t *testing.T, w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w, _ := startSingle(t, s)
		fn(t, w)
	})
}

// everywhere runs a test with a single broker, and with a cluster.
func everywhere(t *testing.T, s setup, fn func(t *testing.T, w *world)) {
	t.Helper()
	t.Run("single", func(t *testing.T) { inBubble(t, s, fn) })
	t.Run("cluster", func(t *testing.T) { inCluster(t, s, fn) })
}

func (w *world) broker(node int) *shoal.Broker {
	if w.cluster == nil {
		return w.single
	}
	return w.cluster.Node(node).Broker()
}

func (w *world) dial(node int) net.Conn {
	if w.cluster != nil {
		return w.cluster.Dial(w.t, node)
	}
	if w.address != "" {
		conn, err := net.Dial("tcp", w.address)
		require.NoError(w.t, err)
		return conn
	}
	conn, err := w.single.Dial(w.t.Context())
	require.NoError(w.t, err)
	return conn
}

// change is a change of a CONNECT, which by default asks for a session that ends with it.
type change func(*packets.Connect)

func persistent(p *packets.Connect) {
	p.CleanStart = false
	p.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
}

func cleanStart(p *packets.Connect) { p.CleanStart = true }

func asUser(name string) change { return func(p *packets.Connect) { p.UserName = packets.Some(name) } }

func withWill(topic, payload string, retain bool) change {
	return func(p *packets.Connect) {
		p.Will = &packets.Will{TopicName: topic, Payload: []byte(payload), QoS: 1, Retain: retain}
	}
}

// try connects a client, which may be refused.
func (w *world) try(node int, tenant, id string, changes ...change) *mqtttest.Client {
	w.t.Helper()
	p := &packets.Connect{ClientID: id, CleanStart: true, UserName: packets.Some("ann"), Password: []byte(tenant)}
	for _, change := range changes {
		change(p)
	}
	c := mqtttest.New(w.t, w.dial(node), packets.V5)
	c.Timeout = 30 * time.Second
	c.TryConnect(p)
	return c
}

func (w *world) connect(node int, tenant, id string, changes ...change) *mqtttest.Client {
	w.t.Helper()
	c := w.try(node, tenant, id, changes...)
	require.Equal(w.t, packets.Success, c.Ack.ReasonCode, "%s of %s: %s", id, tenant, c.Ack.Properties.ReasonString.Value)
	return c
}

// refused checks that no node that runs admits a client.
func (w *world) refused(code packets.ReasonCode, tenant, id string, changes ...change) {
	w.t.Helper()
	for node := range 3 {
		if w.broker(node) != nil {
			require.Equal(w.t, code, w.try(node, tenant, id, changes...).Ack.ReasonCode, "%s on node %d", id, node)
		}
	}
}

// limit sets the limits of a tenant through the second node, which no test kills.
func (w *world) limit(tenant string, l tenants.Limits) {
	w.t.Helper()
	require.NoError(w.t, w.managers[1].SetLimits(w.t.Context(), tenant, l))
}

func (w *world) get(tenant string) tenants.Tenant {
	w.t.Helper()
	found, err := w.managers[1].Get(w.t.Context(), tenant)
	require.NoError(w.t, err)
	return found
}

// kill kills a node, and waits until the others have its sessions.
func (w *world) kill(node int) {
	w.cluster.Kill(node)
	time.Sleep(15 * time.Second)
}
