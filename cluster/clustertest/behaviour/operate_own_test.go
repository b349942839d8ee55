package behaviour_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// stuckBridge delivers nothing. It sets the messages on "t/bad" aside, and keeps all others.
type stuckBridge struct{ spread bool }

func (stuckBridge) Name() string           { return "stuck" }
func (stuckBridge) Bind(*shoal.BridgeHost) {}

func (s stuckBridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"t/#"}, QoS: 1, Spread: s.spread})
	if err != nil {
		return err
	}
	return sub.Each(ctx, func(m shoal.Message) {
		if m.TopicName == "t/bad" {
			h.SetAside(&m, shoal.Refusal{Reason: "bad"})
			m.Acknowledge()
		}
	})
}

// withOwnSessions gives the bridge "stuck" a dead letter and two messages, and the subscription
// "own" on node 1 three messages.
func (w *operated) withOwnSessions(bridge stuckBridge) *shoal.Subscription {
	for _, b := range w.brokers() {
		require.NoError(w.t, b.AddBridge(bridge))
	}
	sub, err := w.node(1).Subscribe(w.t.Context(), []string{"t/#"},
		shoal.SubscribeOptions{Name: "own", AcknowledgeByHand: true})
	require.NoError(w.t, err)
	w.publish(0, "t/bad", "1")
	w.publish(2, "t/good", "2", "3")
	time.Sleep(5 * time.Second)
	return sub
}

func (w *operated) brokers() []*shoal.Broker {
	if w.cluster == nil {
		return []*shoal.Broker{w.single}
	}
	return []*shoal.Broker{w.node(0), w.node(1), w.node(2)}
}

func memoryOnly() []shoal.Option {
	return []shoal.Option{shoal.WithAnonymous(), shoal.WithMemoryOnly()}
}

func TestOwnSessionsAreNotListedOrCounted(t *testing.T) {
	everywhere(t, memoryOnly, func(t *testing.T, w *operated) {
		sub := w.withOwnSessions(stuckBridge{})
		require.NoError(t, sub.Close())
		w.absent(1, "absent", "other")
		w.connect(2, "present", clean)
		for _, q := range []shoal.ClientQuery{{}, {Sort: "queued"}, {Sort: "rate"}} {
			assert.ElementsMatch(t, []string{"absent", "present"}, w.ids(0, q), "%+v", q)
		}
		for _, q := range []shoal.ClientQuery{
			{Prefix: "$shoal/"}, {Prefix: "$shoal/bridge/"}, {Search: "stuck"}, {MinQueued: 1}, {User: "$shoal/own"},
		} {
			assert.Empty(t, w.ids(0, q), "%+v", q)
		}
		first, err := w.node(0).ClientsPage(t.Context(), shoal.ClientQuery{}, shoal.Paging{Limit: 1})
		require.NoError(t, err)
		assert.Equal(t, "absent", first.Items[0].ClientID, "own sessions take no place on a page")

		brief, err := w.node(0).Subscribe(t.Context(), []string{"x"}, shoal.SubscribeOptions{Name: "brief", Expiry: time.Second})
		require.NoError(t, err)
		require.NoError(t, brief.Close())
		time.Sleep(5 * time.Second)
		var sessions, offline int
		for _, b := range w.brokers() {
			sessions += b.Metrics().Sessions
			offline += b.Metrics().SessionsOffline
			assert.Zero(t, b.Metrics().SessionsExpired)
		}
		assert.Equal(t, 2, sessions)
		assert.Equal(t, 1, offline)
	})
}

func TestActionsOnClientsRefuseOwnSessions(t *testing.T) {
	everywhere(t, memoryOnly, func(t *testing.T, w *operated) {
		ctx, b := t.Context(), w.node(0)
		second := func(_ any, err error) error { return err }
		require.NoError(t, w.withOwnSessions(stuckBridge{}).Close())
		for id, messages := range map[string]int{"$shoal/bridge/stuck": 2, "$shoal/dead-letters/stuck": 1, "$shoal/own": 3} {
			before := w.client(0, id)
			for action, err := range map[string]error{
				"ClearQueue":        second(b.ClearQueue(ctx, id)),
				"Disconnect":        b.Disconnect(ctx, id, shoal.DisconnectOptions{}),
				"Send":              b.Send(ctx, id, shoal.Message{TopicName: "t/sent", QoS: 1}),
				"SubscribeClient":   b.SubscribeClient(ctx, id, packets.Subscription{TopicFilter: "more"}),
				"UnsubscribeClient": second(b.UnsubscribeClient(ctx, id, "t/#")),
				"Ban":               b.Ban(ctx, shoal.Ban{ClientID: id}),
			} {
				require.ErrorIs(t, err, shoal.ErrInvalidArgument, "%s of %s", action, id)
			}
			require.NoError(t, b.Ban(ctx, shoal.Ban{Principal: id}), "a user may have that name")
			time.Sleep(5 * time.Second)
			after := w.client(0, id)
			assert.True(t, after.Program)
			assert.Equal(t, messages, after.Queued+after.InFlight, id)
			assert.Equal(t, before.Subscribed, after.Subscribed, id)
			assert.Equal(t, before.ConnectedAt, after.ConnectedAt, id)
			assert.ErrorIs(t, b.DeleteSession(ctx, id), shoal.ErrInvalidArgument, id)
		}
	})
}

// consumers describes the consumers, each in one line.
func (w *operated) consumers(i int) []string {
	w.t.Helper()
	list, err := w.node(i).Consumers(w.t.Context())
	require.NoError(w.t, err)
	return project(list, func(c shoal.Consumer) string {
		require.Equal(w.t, c.Queued > 0, c.QueuedBytes > 0)
		return fmt.Sprintf("%s unused=%v queued=%d letters=%d", c.Name, c.Unused, c.Queued, c.DeadLetters)
	})
}

// crashEach kills one node after another, so that each session fails over.
func (w *operated) crashEach() {
	if w.cluster == nil {
		w.crash(0)
		return
	}
	for i := range w.cluster.Nodes() {
		w.cluster.Kill(i)
		time.Sleep(10 * time.Second)
		w.cluster.Restart(i)
		time.Sleep(10 * time.Second)
	}
}

func TestDeleteConsumer(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	for _, bridge := range []stuckBridge{{}, {spread: true}} {
		t.Run(fmt.Sprint("spread=", bridge.spread), func(t *testing.T) {
			everywhere(t, memoryOnly, func(t *testing.T, w *operated) { deleteConsumers(t, w, bridge) })
		})
	}
}

func deleteConsumers(t *testing.T, w *operated, bridge stuckBridge) {
	ctx, b := t.Context(), w.node(2)
	sub := w.withOwnSessions(bridge)
	require.Equal(t, []string{
		"stuck unused=false queued=2 letters=1", "subscription/own unused=false queued=3 letters=0",
	}, w.consumers(2))
	require.ErrorIs(t, b.DeleteConsumer(ctx, "subscription/own"), shoal.ErrInvalidArgument)
	for _, name := range []string{"", "own", "stuc", "subscription/stuck", "$shoal/own"} {
		require.ErrorIs(t, b.DeleteConsumer(ctx, name), shoal.ErrNoSession, name)
	}
	for _, node := range w.brokers() {
		require.ErrorIs(t, b.DeleteConsumer(ctx, "stuck"), shoal.ErrInvalidArgument, "a node has it")
		require.NoError(t, node.RemoveBridge(ctx, "stuck"))
	}
	require.NoError(t, sub.Close())
	w.publish(0, "t/good", "4")
	w.crashEach()

	b = w.node(2)
	require.Equal(t, []string{
		"stuck unused=true queued=3 letters=1", "subscription/own unused=true queued=4 letters=0",
	}, w.consumers(2))
	s, _ := w.status(0)
	status := fmt.Sprint(s.Warnings)
	require.Contains(t, status, "shoalctl consumers delete stuck")
	require.Contains(t, status, "shoalctl consumers delete subscription/own")
	require.NoError(t, b.DeleteConsumer(ctx, "stuck"))
	require.Equal(t, []string{"subscription/own unused=true queued=4 letters=0"}, w.consumers(0))
	require.NoError(t, b.DeleteConsumer(ctx, "subscription/own"))

	w.publish(0, "t/good", "5")
	w.crashEach()
	require.Empty(t, w.consumers(1))
	for _, node := range w.brokers() {
		require.Zero(t, node.Metrics().Sessions)
		require.Zero(t, node.Metrics().QueuedMessages)
	}
}

// The silent node may be the only one that has the consumer.
func TestDeleteConsumerNeedsTheAnswerOfEachNode(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		sub, err := w.node(0).Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{Name: "own"})
		require.NoError(t, err)
		require.NoError(t, sub.Close())
		w.cluster.Pause(2)
		var silent *shoal.UnansweredError
		require.ErrorAs(t, w.node(0).DeleteConsumer(t.Context(), "subscription/own"), &silent)
		w.cluster.Resume(2)
		time.Sleep(10 * time.Second)
		require.Len(t, w.consumers(0), 1)
	})
}

// allInAcme admits each client to the tenant acme.
type allInAcme struct{}

func (allInAcme) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "ann", Tenant: "acme"}, nil
}

// The ClientIDs of tenants have the prefix of the broker's own, and lie among these.
func TestConsumersAreNoServicesAndNoClientsOfTenants(t *testing.T) {
	options := func() []shoal.Option {
		idle := func(ctx context.Context, _ *shoal.Broker, _ func(error)) error {
			<-ctx.Done()
			return nil
		}
		return []shoal.Option{
			shoal.WithAuthenticator(allInAcme{}),
			shoal.WithService(shoal.Service{Name: "job", Once: true, Run: idle}),
		}
	}
	everywhere(t, options, func(t *testing.T, w *operated) {
		w.absent(1, "device", "t")
		var want []string
		for _, name := range []string{"a", "stream", "stream0", "tenant", "tenant0", "z"} {
			_, err := w.node(1).Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{Name: name})
			require.NoError(t, err)
			want = append(want, "subscription/"+name+" unused=false queued=0 letters=0")
		}
		require.Equal(t, want, w.consumers(0))
		require.Equal(t, []string{shoal.TenantPrefix("acme") + "device"}, w.ids(0, shoal.ClientQuery{Prefix: "$shoal/"}))
		require.ErrorIs(t, w.node(0).DeleteConsumer(t.Context(), "subscription/job"), shoal.ErrInvalidArgument)
		require.ErrorIs(t, w.node(0).DeleteConsumer(t.Context(), "subscription/tenant/acme/device"), shoal.ErrNoSession)
	})
}
