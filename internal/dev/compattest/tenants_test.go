package compattest_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/presence"
	"github.com/shoalmq/shoal/tenants"
)

// This file has what releases since f10add01 store: tenants with their users, presence, dead letters
// and times of arrival. As in content_test.go, the find functions must keep accepting the committed
// data sets.

var tenantSets = []dataSet{
	{name: "tenants-bolt", store: "bolt"},
	{name: "tenants-bolt-crashed", store: "bolt", crashed: true},
	{name: "tenants-badger", store: "badger"},
	{name: "tenants-redis", store: "redis"},
	{name: "tenants-cluster-redis", store: "redis", nodes: 3, crashed: true},
	{name: "tenants-cluster-log", nodes: 3, crashed: true},
	{name: "tenants-cluster-snapshot", nodes: 3, snapshot: true, crashed: true},
	{name: "tenants-cluster-stopped", nodes: 3},
}

const tenantsBackup = "tenants-backup.zst"

// releasesWithTenants returns the releases that have the tenantSets.
func releasesWithTenants() []string { return compattest.Releases()[4:] }

// TestStoredTenants opens the tenants, presence and dead letters that each release has stored.
func TestStoredTenants(t *testing.T) { openTenants(t, quickSets) }

func openTenants(t *testing.T, wanted selection) {
	t.Parallel()
	for _, commit := range releasesWithTenants() {
		for _, set := range tenantSets {
			if !wanted(commit, set) {
				continue
			}
			set.run(t, commit+"/"+set.name, func(t *testing.T) {
				dir := t.TempDir()
				extract(t, filepath.Join("testdata", commit, set.name+".tar.zst"), dir)
				startPlatform(t, set, dir).find(t)
			})
		}
	}
}

// TestStoredBackupWithTenants restores the same content from the backup of each release.
func TestStoredBackupWithTenants(t *testing.T) { restoreTenants(t, quickSets) }

func restoreTenants(t *testing.T, wanted selection) {
	t.Parallel()
	for _, commit := range releasesWithTenants() {
		data, err := compattest.ReadCompressed(filepath.Join("testdata", commit, tenantsBackup))
		require.NoError(t, err)
		for name, set := range restoreTargets(t) {
			if !wanted(commit, set) {
				continue
			}
			set.run(t, commit+"/"+name, func(t *testing.T) {
				p := startPlatform(t, set, t.TempDir())
				_, err := p.brokers[0].Restore(t.Context(), bytes.NewReader(data), shoal.BackupOptions{})
				require.NoError(t, err)
				p.find(t)
			})
		}
	}
}

// platform is a broker or a cluster whose nodes have built-in users, tenants, presence and a bridge.
type platform struct {
	running
	nodes []platformNode
}

type platformNode struct {
	users   *builtin.Users
	tenants *tenants.Manager
	tracker *presence.Tracker
	bridge  *manualBridge
}

// manualBridge leaves its work to the test.
type manualBridge struct{ host *shoal.BridgeHost }

func (*manualBridge) Name() string { return "database" }

func (b *manualBridge) Bind(h *shoal.BridgeHost) { b.host = h }

func (*manualBridge) Run(ctx context.Context, _ *shoal.BridgeHost) error {
	<-ctx.Done()
	return nil
}

func startPlatform(t *testing.T, set dataSet, dir string) *platform {
	t.Helper()
	p := &platform{nodes: make([]platformNode, max(1, set.nodes))}
	quiet := slog.New(slog.DiscardHandler)
	for i := range p.nodes {
		users, err := builtin.New(builtin.Config{})
		require.NoError(t, err)
		manager, err := tenants.New(tenants.Config{Logger: quiet})
		require.NoError(t, err)
		tracker := presence.New(presence.Config{Logger: quiet})
		p.nodes[i] = platformNode{users, manager, tracker, new(manualBridge)}
	}
	set.access = func(node int) []shoal.Option {
		n := p.nodes[node]
		return []shoal.Option{
			shoal.WithAuthenticator(n.users), shoal.WithHook(n.tenants), shoal.WithHook(n.tracker),
			shoal.WithBridge(n.bridge), shoal.WithDeadLetterLimits(0, forever*time.Second),
		}
	}
	p.running = set.start(t, dir)
	for i, n := range p.nodes {
		n.users.Attach(p.brokers[i])
		// A node is ready a moment before its Manager answers the others. Any call waits for that.
		_, _ = n.tenants.Get(t.Context(), "acme")
	}
	return p
}

func (p *platform) at(n int) platformNode { return p.nodes[n%len(p.nodes)] }

// run runs the tenants and the presence of all nodes. Nothing is recorded after stop.
func (p *platform) run(t *testing.T) (stop func()) {
	var stops []func()
	for i, n := range p.nodes {
		b := p.brokers[i]
		stops = append(stops,
			background(t, func(ctx context.Context) { assert.NoError(t, n.tenants.Run(ctx, b)) }),
			background(t, func(ctx context.Context) { assert.NoError(t, n.tracker.Run(ctx, b)) }))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// login connects a client with a persistent session to node n. The CONNECT may be refused.
func (p *platform) login(t *testing.T, n int, user, id string) *mqtttest.Client {
	t.Helper()
	c := p.brokers.dial(t, n, packets.V5)
	c.TryConnect(&packets.Connect{
		ClientID: id, UserName: packets.Some(user), Password: []byte("pw"),
		Properties: packets.Properties{SessionExpiryInterval: packets.Some[uint32](forever)},
	})
	return c
}

// observed has the values that differ for each recording, as the release has reported them. They
// are stored with the data, in a table.
type observed struct {
	Traffic         tenants.Traffic
	Online, Offline presence.Event
	Arrivals        []arrival
	Letters         []shoal.DeadLetter
}

type arrival struct {
	Payload string
	ID      [16]byte
	Time    time.Time
}

func arrivalOf(m *shoal.Message) arrival {
	return arrival{string(m.Payload), m.ID(), m.Time().UTC()}
}

func (p *platform) fill(t *testing.T) {
	t.Helper()
	stop := p.run(t)
	var o observed
	p.fillTenants(t)
	p.fillBridge(t, &o)
	p.fillPresence(t, &o)
	acme, err := p.at(0).tenants.Get(t.Context(), "acme")
	require.NoError(t, err)
	o.Traffic = acme.Traffic
	time.Sleep(35 * time.Second) // each node stores its traffic every 30 seconds
	stop()                       // one client stays online
	text, err := json.Marshal(o)
	require.NoError(t, err)
	_, err = p.brokers[0].Table("observed").Put(t.Context(), shoal.Record{Key: "all", Value: text})
	require.NoError(t, err)
}

func (p *platform) find(t *testing.T) {
	t.Helper()
	r, err := p.brokers[0].Table("observed").Get(t.Context(), "all")
	require.NoError(t, err)
	var o observed
	require.NoError(t, json.Unmarshal(r.Value, &o))
	defer p.run(t)()
	p.findPresence(t, &o)
	p.findTenants(t, &o)
	p.findBridge(t, &o)
}

func acmeLimits() tenants.Limits {
	return tenants.Limits{
		Connections: 11, Sessions: 12, Subscriptions: 13, QueuedBytes: 1 << 20, RetainedMessages: 1,
		RetainedBytes: 2 << 20, DelayedMessages: 14, DelayedBytes: 3 << 20,
		MessagesPerSecond: 1000, BytesPerSecond: tenants.Unlimited,
	}
}

// tenantsOfUsers has the tenant of each user.
var tenantsOfUsers = map[string]string{"ann": "acme", "bob": "bolts", "sue": "suspended", "del": "deleted"}

// fillTenants leaves a tenant in each state. Two of them use the same ClientID and the same topics.
func (p *platform) fillTenants(t *testing.T) {
	t.Helper()
	for user, tenant := range tenantsOfUsers {
		_, _, err := p.at(0).users.Create(t.Context(),
			builtin.User{Name: user, Tenant: tenant, Rules: accessRules(t, "allow both #")}, "pw")
		require.NoError(t, err)
	}
	manager := p.at(1).tenants
	for _, tenant := range []string{"acme", "suspended", "deleted"} {
		require.NoError(t, manager.SetLimits(t.Context(), tenant, acmeLimits()))
	}
	require.NoError(t, manager.Suspend(t.Context(), "suspended"))
	require.NoError(t, manager.Delete(t.Context(), "deleted"))
	for n, user := range []string{"ann", "bob"} {
		c := p.login(t, n, user, "pump")
		c.Subscribe(1, "commands")
		c.Disconnect()
		c = p.login(t, 2, user, "service")
		send(t, c, 1, "commands", "for "+user)
		publish(t, c, &packets.Publish{QoS: 1, Retain: true, TopicName: "state", Payload: []byte(user)})
		c.Disconnect()
	}
}

func (p *platform) findTenants(t *testing.T, o *observed) {
	t.Helper()
	for user, tenant := range tenantsOfUsers {
		got, err := p.at(2).users.Get(t.Context(), user)
		require.NoError(t, err)
		require.Equal(t, tenant, got.Tenant)
	}
	for tenant, state := range map[string]tenants.State{
		"acme": tenants.Active, "suspended": tenants.Suspended, "deleted": tenants.Deleted,
	} {
		got, err := p.at(0).tenants.Get(t.Context(), tenant)
		require.NoError(t, err)
		require.Equal(t, state, got.State)
		if tenant == "acme" {
			require.Equal(t, acmeLimits(), got.Limits)
			require.NotZero(t, o.Traffic.MessagesReceived)
			require.Equal(t, o.Traffic, got.Traffic)
		}
	}
	for _, user := range []string{"sue", "del"} {
		require.Equal(t, packets.NotAuthorized, p.login(t, 1, user, "pump").Ack.ReasonCode, user)
	}
	for n, user := range []string{"bob", "ann"} {
		c := p.login(t, n, user, "pump")
		require.Equal(t, packets.Success, c.Ack.ReasonCode, user)
		require.True(t, c.Ack.SessionPresent, user)
		expect(t, c, 1, "commands", "for "+user)
		c.Subscribe(1, "state")
		expect(t, c, 1, "state", user)
		c.ExpectQuiet()
	}
}

// awaitEvent waits until the last event of a client of acme has the reason why.
func (p *platform) awaitEvent(t *testing.T, id string, why presence.Reason) (e presence.Event) {
	t.Helper()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		var err error
		e, err = p.at(0).tracker.Get(context.Background(), shoal.TenantPrefix("acme")+id)
		require.NoError(t, err)
		require.Equal(t, why, e.Reason)
	}, timelimit.Of(time.Minute), 10*time.Millisecond)
	return e
}

func (p *platform) fillPresence(t *testing.T, o *observed) {
	t.Helper()
	p.login(t, 1, "ann", "online")
	o.Online = p.awaitEvent(t, "online", presence.Connected)
	o.Offline = p.awaitEvent(t, "pump", presence.Disconnected)
}

func (p *platform) findPresence(t *testing.T, o *observed) {
	t.Helper()
	require.Equal(t, o.Offline, p.awaitEvent(t, "pump", presence.Disconnected))
	e := p.awaitEvent(t, "online", presence.NodeDown)
	require.Equal(t, "ann", e.User)
	require.Equal(t, "acme", e.Tenant)
	require.Greater(t, e.Number, o.Online.Number)
}

// subscribeBridge gives the session of the bridge to node n.
func (p *platform) subscribeBridge(t *testing.T, n int) (*shoal.BridgeHost, *shoal.Subscription) {
	t.Helper()
	host := p.at(n).bridge.host
	sub, err := host.Subscribe(t.Context(), shoal.BridgeSubscription{
		Filters: []string{shoal.TenantPrefix("acme") + "readings"}, QoS: 1,
	})
	require.NoError(t, err)
	return host, sub
}

func receive(t *testing.T, sub *shoal.Subscription) *shoal.Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	m, err := sub.Next(ctx)
	require.NoError(t, err)
	return &m
}

func (p *platform) deadLetters(ctx context.Context) ([]shoal.DeadLetter, error) {
	q := shoal.DeadLetterQuery{Bridge: "database", Payloads: true}
	page, err := p.brokers.at(2).DeadLettersPage(ctx, q, shoal.Paging{})
	for i := range page.Items {
		letter := &page.Items[i]
		letter.ArrivedAt = letter.ArrivedAt.UTC()
		letter.SetAsideAt = letter.SetAsideAt.UTC()
		// These two are calculated from the present time.
		letter.Message.Age = 0
		letter.Message.ExpiresAt = time.Time{}
	}
	return page.Items, err
}

func refusal() shoal.Refusal {
	return shoal.Refusal{Reason: `not a number: "x"`, Rule: "insert", Key: "row", Retry: shoal.RetryNever}
}

// fillBridge leaves one dead letter, and two messages in the queue of the bridge.
func (p *platform) fillBridge(t *testing.T, o *observed) {
	t.Helper()
	host, sub := p.subscribeBridge(t, 1)
	c := p.login(t, 0, "ann", "service")
	for _, payload := range []string{"refused", "first", "second"} {
		send(t, c, 1, "readings", payload)
		m := receive(t, sub)
		o.Arrivals = append(o.Arrivals, arrivalOf(m))
		if payload == "refused" {
			host.SetAside(m, refusal())
			m.Acknowledge()
		}
	}
	c.Disconnect()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		var err error
		o.Letters, err = p.deadLetters(context.Background())
		require.NoError(t, err)
		require.Len(t, o.Letters, 1)
		require.Equal(t, 2, p.brokers.at(1).Bridges()[0].Queued)
	}, timelimit.Of(time.Minute), 10*time.Millisecond)
	require.NoError(t, sub.Close())
	// A crash may lose what the broker has not acknowledged. This is acknowledged after it.
	c = p.login(t, 1, "ann", "last")
	c.Subscribe(1, "none")
	c.Disconnect()
}

func (p *platform) findBridge(t *testing.T, o *observed) {
	t.Helper()
	letters, err := p.deadLetters(t.Context())
	require.NoError(t, err)
	require.Len(t, letters, 1)
	require.Equal(t, o.Letters, letters)

	_, sub := p.subscribeBridge(t, 0)
	defer func() { require.NoError(t, sub.Close()) }()
	expectArrival := func(want arrival) *shoal.Message {
		m := receive(t, sub)
		require.Equal(t, want, arrivalOf(m))
		m.Acknowledge()
		return m
	}
	expectArrival(o.Arrivals[1])
	expectArrival(o.Arrivals[2])
	_, err = p.brokers[0].ResendDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: "database"})
	require.NoError(t, err)
	why, _ := expectArrival(o.Arrivals[0]).Refusal()
	require.Equal(t, refusal(), why)
}
