package streams_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
	"github.com/shoalmq/shoal/tenants"
)

func TestExplainKnowsReaders(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		r := &rules{allowed: []string{"#", "$stream/#"}}
		s.with(shoal.WithAuthenticator(r))
		s.start()
		c := s.connect(1, packets.V5, persistent("reader"))
		c.Subscribe(1, "$stream/readings/$last=1/+/a")
		expect := func(topic string, verdict shoal.Verdict, text string) {
			t.Helper()
			x, err := s.broker(2).Explain(t.Context(), shoal.ExplainRequest{ClientID: "reader", Topic: topic})
			require.NoError(t, err)
			require.Equal(t, verdict, x.Verdict, x.Summary)
			require.Contains(t, x.Summary, text)
		}
		expect("devices/a", shoal.VerdictDelivered, "would get the message")
		expect("devices/b", shoal.VerdictNotDelivered, `level 2 is "a" in the filter`)
		expect("other/a", shoal.VerdictNotDelivered, "the stream readings does not keep")

		r.set(s.broker(0), "$stream/#", "devices/b")
		expect("devices/a", shoal.VerdictNotDelivered, "may not read this topic")
		r.set(s.broker(0), "#")
		expect("devices/a", shoal.VerdictNotDelivered, "no rule allows it")
		r.set(s.broker(0), "#", "$stream/#")
		s.publish(0, "devices/a", "shows that the subscription works again")
		c.Receive()
		c.Disconnect()
		await(t, "the client is away", func() bool {
			d, err := s.broker(0).Client(t.Context(), "reader", shoal.ClientOptions{})
			return err == nil && d.Connection == nil
		})
		expect("devices/a", shoal.VerdictQueued, "would wait in the stream")
	}, single, disks)
}

func TestAHistoryIsNoClient(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		s.start()
		c := s.connect(1, packets.V5, persistent("behind"))
		c.Manual = true
		c.Subscribe(1, "devices/0")
		s.fill(0, 30, 10)
		for _, q := range []shoal.ClientQuery{{}, {Sort: "queued"}, {MinQueued: 1}} {
			page, err := s.broker(0).ClientsPage(t.Context(), q, shoal.Paging{})
			require.NoError(t, err)
			require.Equal(t, "behind", page.Items[0].ClientID)
			for _, c := range page.Items {
				require.NotContains(t, c.ClientID, "stream")
			}
			q.Prefix = "$shoal/stream/"
			page, err = s.broker(0).ClientsPage(t.Context(), q, shoal.Paging{})
			require.NoError(t, err)
			require.Empty(t, page.Items)
		}
		_, err := s.broker(0).ClearQueue(t.Context(), "$shoal/stream/readings")
		require.ErrorIs(t, err, shoal.ErrInvalidArgument)
		require.ErrorContains(t, err, "shoalctl streams delete readings")
		require.Len(t, s.read(0, streams.Query{}), 30)
		consumers, err := s.broker(0).Consumers(t.Context())
		require.NoError(t, err)
		require.Empty(t, consumers)
	}, single, disks)
}

func TestATenantWithOnlyAHistory(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		var manager *tenants.Manager
		s.options = func(*streams.Streams) []shoal.Option {
			var err error
			manager, err = tenants.New(tenants.Config{})
			require.NoError(t, err)
			return []shoal.Option{shoal.WithAnonymous(), shoal.WithHook(manager)}
		}
		s.start()
		s.publish(0, shoal.TenantPrefix("acme")+"devices/a", "from the program")
		page, err := manager.List(t.Context(), "", shoal.Paging{})
		require.NoError(t, err)
		require.Len(t, page.Items, 1)
		require.NoError(t, manager.Delete(t.Context(), "acme"))
		require.Empty(t, s.read(0, streams.Query{Filter: shoal.TenantPrefix("acme") + "#"}))
		require.ErrorIs(t, manager.Delete(t.Context(), "acne"), tenants.ErrUnknownTenant)
	}, single, disks)
}
