package streams_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
	"github.com/shoalmq/shoal/tenants"
	"github.com/shoalmq/shoal/topics"
)

// rules takes the tenant and the mount point from a User Name such as "tenant,mount". It lets all
// clients publish, and subscribe within the allowed filters.
type rules struct {
	mu      sync.Mutex
	allowed []string
}

func (r *rules) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	tenant, mount, _ := strings.Cut(c.UserName, ",")
	return &shoal.Principal{Name: c.UserName, Tenant: tenant, MountPoint: mount}, nil
}

func (r *rules) Authorize(_ context.Context, request *shoal.AccessRequest) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, filter := range r.allowed {
		if request.Action == shoal.ActionPublish || topics.Covers(filter, request.Topic) {
			return nil
		}
	}
	return errors.New("no rule allows it")
}

func (r *rules) set(b *shoal.Broker, allowed ...string) {
	r.mu.Lock()
	r.allowed = allowed
	r.mu.Unlock()
	b.InvalidateAuthorization()
}

func (s *system) login(node int, id, user string) *mqtttest.Client {
	p := clean(id)
	p.UserName = packets.Some(user)
	return s.connect(node, packets.V5, p)
}

func TestHistoryIsARightOfItsOwn(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		r := &rules{allowed: []string{"#"}}
		s.options = func(*streams.Streams) []shoal.Option {
			return []shoal.Option{shoal.WithAuthenticator(r)}
		}
		s.start()
		s.fill(0, 6, 3)
		c := s.connect(1, packets.V5, clean("reader"))
		const filter = "$stream/readings/$last=6/devices/#"
		require.False(t, c.MaySubscribe(filter))

		const history = "$stream/readings/devices/#"
		r.set(s.broker(0), history, "devices/0", "devices/1")
		require.False(t, c.MaySubscribe("$stream/readings/#"))
		c.Subscribe(1, filter)
		require.Equal(t, []string{"0", "1", "3", "4"}, receive(c, 4))

		r.set(s.broker(0), history, "devices/2")
		s.fill(6, 9, 3)
		require.Equal(t, []string{"8"}, receive(c, 1))

		r.set(s.broker(0), "#")
		s.fill(9, 12, 3)
		c.ExpectNoMessage(10 * time.Second)
		r.set(s.broker(0), history, "#")
		require.Equal(t, numbers(9, 12, nil), receive(c, 3), "the subscription was only suspended")
	}, single, disks)
}

// What waits in the queue of a slow reader obeys a change of its permissions
// too.
func TestRightsApplyToMessagesThatWait(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		r := &rules{allowed: []string{"#", "$stream/#"}}
		s.options = func(*streams.Streams) []shoal.Option {
			return []shoal.Option{shoal.WithAuthenticator(r)}
		}
		s.start()
		s.fill(0, 1000, 2)
		connect := clean("slow")
		connect.Properties.ReceiveMaximum = packets.Some(uint16(1))
		c := s.connect(0, packets.V5, connect)
		c.Manual = true
		c.Subscribe(1, "$stream/readings/#")
		first := c.NextPublish()
		r.set(s.broker(0), "$stream/#", "devices/1")
		c.Send(&packets.PubAck{PacketID: first.PacketID})
		for _, want := range numbers(0, 1000, func(i int) bool { return i%2 == 1 }) {
			require.Equal(t, want, string(c.Receive().Payload))
		}
	}, single)
}

func TestEachTenantHasItsOwnHistory(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		var manager *tenants.Manager
		s.config = limited(0, 10_000)
		s.options = func(*streams.Streams) []shoal.Option {
			var err error
			manager, err = tenants.New(tenants.Config{Defaults: tenants.Limits{QueuedBytes: 5000}})
			require.NoError(t, err)
			auth := &rules{allowed: []string{"#", "$stream/#"}}
			return []shoal.Option{shoal.WithAuthenticator(auth), shoal.WithHook(manager)}
		}
		s.start()
		acme, beta := s.login(0, "c", "acme"), s.login(1, "c", "beta")
		require.Equal(t, packets.Success, acme.Publish(1, "devices/a", "of acme"))
		s.publish(0, "devices/a", "of no tenant")
		for range 300 {
			require.Equal(t, packets.Success, beta.Publish(1, "devices/a", "flood"))
		}
		s.publish(2, shoal.TenantPrefix("gamma")+"devices/a", "before any client")
		time.Sleep(2 * time.Second)
		require.LessOrEqual(t, s.describe("beta").Bytes, int64(10_000))

		for user, want := range map[string]string{
			"acme": "of acme", "": "of no tenant", "gamma": "before any client",
		} {
			c := s.login(2, "reader", user)
			c.Subscribe(1, "$stream/readings/#")
			c.ExpectPublish("devices/a", want)
			for _, foreign := range []string{
				"$stream/readings/$shoal/tenant/beta/#", "$shoal/tenant/beta/$stream/readings/#",
				"$stream/readings/$last=1/$shoal/tenant/+/#",
			} {
				require.False(t, c.MaySubscribe(foreign), "%s %s", user, foreign)
			}
			c.ExpectNoMessage(time.Second)
			c.Disconnect()
		}
		mounted := s.login(1, "mounted", "acme,devices")
		mounted.Subscribe(1, "$stream/readings/$last=1/a")
		mounted.ExpectPublish("a", "of acme")
		ofAcme := streams.Query{Filter: shoal.TenantPrefix("acme") + "#"}
		require.Equal(t, shoal.TenantPrefix("acme")+"devices/a", s.read(1, ofAcme)[0].TopicName)
		require.Empty(t, s.read(1, streams.Query{Filter: shoal.TenantPrefix("nobody") + "#"}))

		require.NoError(t, manager.Delete(t.Context(), "acme"))
		require.Empty(t, s.read(1, ofAcme))
		require.NoError(t, manager.SetLimits(t.Context(), "acme", tenants.Limits{}))
		require.Equal(t, packets.Success, s.login(1, "c", "acme").Publish(1, "devices/a", "again"))
		require.Equal(t, []string{"again"}, payloads(s.read(2, ofAcme)))
		require.NotEmpty(t, s.read(1, streams.Query{Filter: shoal.TenantPrefix("beta") + "#"}))
	})
}

// onlyQoS0 allows all that rules allows, but subscriptions only with QoS 0.
type onlyQoS0 struct{ *rules }

func (r onlyQoS0) Authorize(ctx context.Context, request *shoal.AccessRequest) error {
	if request.Action == shoal.ActionSubscribe && request.QoS > 0 {
		return errors.New("only QoS 0")
	}
	return r.rules.Authorize(ctx, request)
}

func TestRightsAreCheckedForTheQoSOfTheSubscription(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.options = func(*streams.Streams) []shoal.Option {
			return []shoal.Option{shoal.WithAuthenticator(onlyQoS0{&rules{allowed: []string{"#", "$stream/#"}}})}
		}
		s.start()
		s.publish(0, "devices/a", "1")
		c := s.connect(0, packets.V5, clean("reader"))
		c.Subscribe(0, "$stream/readings/#")
		c.ExpectPublish("devices/a", "1")
	}, single)
}

func TestTheNoticeOfAGapNeedsNoRight(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		r := &rules{allowed: []string{"#", "$stream/readings/devices/#"}}
		s.config = limited(0, 2000)
		s.options = func(*streams.Streams) []shoal.Option {
			return []shoal.Option{shoal.WithAuthenticator(r)}
		}
		s.start()
		s.fill(0, 100, 1)
		time.Sleep(time.Second)
		connect := clean("slow")
		connect.Properties.ReceiveMaximum = packets.Some(uint16(1))
		c := s.connect(0, packets.V5, connect)
		c.Manual = true
		c.Subscribe(1, "other")
		s.publish(0, "other", "the notice waits behind it")
		first := c.NextPublish()
		c.Subscribe(1, "$stream/readings/$from=1/devices/#")
		time.Sleep(time.Second)
		s.broker(0).InvalidateAuthorization()
		time.Sleep(time.Second)
		c.Send(&packets.PubAck{PacketID: first.PacketID})
		require.Equal(t, "$stream/readings/$gap", c.Receive().TopicName)
	}, single)
}
