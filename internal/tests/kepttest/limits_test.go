package kepttest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// setLimits changes the limits on all nodes, as SIGHUP does.
func (s *system) setLimits(l shoal.Limits) {
	for node := range 3 {
		require.NoError(s.t, s.broker(node).SetLimits(l))
	}
	time.Sleep(time.Second) // the nodes report their full queues
}

// raisedLimits has limits for about ten messages of 1,000 bytes, and others for at least a hundred.
var raisedLimits = map[string]struct{ before, after shoal.Limits }{
	"messages":    {shoal.Limits{QueuedMessages: 10}, shoal.Limits{QueuedMessages: 100}},
	"bytes":       {shoal.Limits{QueuedBytes: 12_000}, shoal.Limits{QueuedBytes: 120_000}},
	"the default": {shoal.Limits{QueuedMessages: 10}, shoal.Limits{}},
}

func TestRaisedLimitEndsBackpressure(t *testing.T) {
	longtest.SingleIfQuick(t)
	closed := consumer{attend: func(s *system, _ *sink) {
		sub, err := s.broker(0).Subscribe(s.t.Context(), []string{"t"}, shoal.SubscribeOptions{Name: "closed"})
		require.NoError(s.t, err)
		require.NoError(s.t, sub.Close())
	}}
	for name, limits := range raisedLimits {
		t.Run(name, func(t *testing.T) {
			a := attend(append([]consumer{closed}, consumers...)...)
			everywhere(t, a.options(shoal.WithLimits(limits.before)), func(t *testing.T, s *system) {
				a.begin(s)
				require.Less(t, s.offer("t", 20, 1000), 20)
				require.Contains(t, strings.Join(s.status().Problems, "\n"), "limits.queued-")

				s.setLimits(limits.after)
				require.NotContains(t, strings.Join(s.status().Problems, "\n"), "limits.queued-")
				require.Equal(t, 50, s.offer("t", 50, 1000))

				s.setLimits(limits.before)
				require.Zero(t, s.offer("t", 1, 1000))
			})
		})
	}
}

func TestClientsOnlyCanBeTurnedOff(t *testing.T) {
	a := attend(consumers[0])
	limits := shoal.WithLimits(shoal.Limits{QueuedMessages: 10, ClientQueuesOnly: true})
	alone(t, a.options(limits), func(t *testing.T, s *system) {
		require.Equal(t, 20, s.offer("t", 20, 0))
		s.setLimits(shoal.Limits{QueuedMessages: 10})
		require.Zero(t, s.offer("t", 1, 0))
	})
}

// sizedBridge has a queue of 12,000 bytes, and delivers nothing.
type sizedBridge struct{ bridge }

func (sizedBridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	_, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"t"}, QueuedBytes: 12_000})
	if err == nil {
		<-ctx.Done()
	}
	return err
}

func TestBridgeGetsTheLargerOfTwoSizes(t *testing.T) {
	small := shoal.Limits{QueuedBytes: 2000}
	alone(t, with(shoal.WithBridge(sizedBridge{}), shoal.WithLimits(small)), func(t *testing.T, s *system) {
		require.InDelta(t, 11, s.offer("t", 20, 1000), 1)
		s.setLimits(shoal.Limits{QueuedBytes: 120_000})
		require.Equal(t, 50, s.offer("t", 50, 1000))
		s.setLimits(small)
		require.Zero(t, s.offer("t", 1, 1000))
	})
}

func TestRaisedLimitReachesTheQueuesOfClients(t *testing.T) {
	longtest.SingleIfQuick(t)
	for name, limits := range raisedLimits {
		t.Run(name, func(t *testing.T) {
			everywhere(t, with(shoal.WithLimits(limits.before)), func(t *testing.T, s *system) {
				s.leave("hibernating", "t")
				s.leave("member", "$share/workers/t")
				s.connect(0, "connected").Subscribe(1, "t") // it acknowledges nothing
				time.Sleep(time.Minute)

				s.setLimits(limits.after)
				require.Equal(t, 50, s.offer("t", 50, 1000))
				for _, id := range []string{"hibernating", "member", "connected"} {
					require.Zero(t, s.queueOf(id).Dropped, id)
				}
				s.requireKept("hibernating", 50)
				s.requireKept("member", 50)
			})
		})
	}
}

func TestConnectedClientGetsARaisedLimitOfSubscriptions(t *testing.T) {
	alone(t, with(shoal.WithLimits(shoal.Limits{Subscriptions: 1})), func(t *testing.T, s *system) {
		c := s.connect(0, "client")
		c.Subscribe(1, "a")
		s.setLimits(shoal.Limits{Subscriptions: 2})
		answer := c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{
			{TopicFilter: "b"}, {TopicFilter: "c"},
		}})
		require.Equal(t, []packets.ReasonCode{packets.Success, packets.QuotaExceeded}, answer.ReasonCodes)
	})
}
