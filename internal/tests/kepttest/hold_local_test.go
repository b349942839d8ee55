package kepttest

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

func message(n int) shoal.Message {
	return shoal.Message{TopicName: "t", QoS: 1, Payload: payload(n, 0)}
}

func requireQuotaExceeded(t *testing.T, err error) {
	t.Helper()
	require.Equal(t, packets.QuotaExceeded, shoal.ReasonCodeOf(err, packets.Success), err)
}

// lineUp lets one client wait with each of the numbers from from to to-1.
func (s *system) lineUp(from, to int) {
	for n := from; n < to; n++ {
		s.connect(1, fmt.Sprint("device", n)).Send(numbered(1, n))
		synctest.Wait()
	}
}

// hostedBridge passes its host to the test.
type hostedBridge struct{ hosts chan *shoal.BridgeHost }

func (hostedBridge) Name() string { return "in" }

func (b hostedBridge) Bind(h *shoal.BridgeHost) { b.hosts <- h }

func (hostedBridge) Run(ctx context.Context, _ *shoal.BridgeHost) error {
	<-ctx.Done()
	return nil
}

func TestApplicationWaitsInLineWithClients(t *testing.T) {
	for name, publish := range map[string]func(context.Context, *shoal.Broker, shoal.Message) error{
		"Publish": func(ctx context.Context, b *shoal.Broker, m shoal.Message) error { return b.Publish(ctx, m) },
		"PublishBatch": func(ctx context.Context, b *shoal.Broker, m shoal.Message) error {
			return b.PublishBatch(ctx, []shoal.Message{{TopicName: "other", QoS: 1}, m})[1]
		},
	} {
		t.Run(name, func(t *testing.T) {
			everywhere(t, protected(), func(t *testing.T, s *system) {
				s.fillBackend()
				s.lineUp(10, 40)
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				result := make(chan error, 1)
				go func() { result <- publish(ctx, s.broker(1), message(40)) }()
				synctest.Wait()
				s.lineUp(41, 70)
				time.Sleep(time.Minute)
				require.Empty(t, result)
				require.Equal(t, 60, s.broker(1).Metrics().WaitingPublishers)
				requireNumbers(t, s.connect(0, "backend"), 70)
				require.NoError(t, <-result)
			})
		})
	}
}

func TestWaitOfTheApplicationEnds(t *testing.T) {
	alone(t, protected(), func(t *testing.T, s *system) {
		s.fillBackend()
		ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
		defer cancel()
		began := time.Now()
		requireQuotaExceeded(t, s.single.Publish(t.Context(), message(10)))
		require.Equal(t, 5*time.Second, time.Since(began))
		for _, err := range s.single.PublishBatch(t.Context(), []shoal.Message{message(10), message(11)}) {
			requireQuotaExceeded(t, err)
		}
		require.Equal(t, 10*time.Second, time.Since(began))
		requireQuotaExceeded(t, s.single.Publish(ctx, message(10)))
		require.Equal(t, 25*time.Second, time.Since(began))
		require.Zero(t, s.single.Metrics().WaitingPublishers)

		ctx, cancel = context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		result := make(chan error, 1)
		go func() { result <- s.single.Publish(ctx, message(10)) }()
		synctest.Wait()
		s.fail()
		require.ErrorIs(t, <-result, shoal.ErrClosed)
		requireNumbers(t, s.connect(0, "backend"), 10)
	})
}

// The line takes much longer than one call waits, and never gets shorter.
func TestApplicationThatTriesAgainKeepsItsPlace(t *testing.T) {
	alone(t, protected(), func(t *testing.T, s *system) {
		s.fillBackend()
		s.lineUp(10, 40)
		result := make(chan error, 1)
		go func() {
			err := s.single.Publish(t.Context(), message(1000))
			for err != nil && t.Context().Err() == nil {
				time.Sleep(100 * time.Millisecond)
				err = s.single.Publish(t.Context(), message(1000))
			}
			result <- err
		}()
		synctest.Wait()
		backend := s.connect(0, "backend")
		backend.Manual = true
		for n := 40; ; n++ {
			require.Less(t, n, 100)
			p := backend.NextPublish()
			if numberOf(p.Payload) == 1000 {
				break
			}
			s.lineUp(n, n+1)
			time.Sleep(time.Second)
			backend.Send(&packets.PubAck{PacketID: p.PacketID})
		}
		require.NoError(t, <-result)
	})
}

// republisher publishes to "t" from each kind of hook, and records how long that takes.
type republisher struct {
	broker func() *shoal.Broker
	took   chan time.Duration
}

func (r *republisher) publish(ctx context.Context) {
	began := time.Now()
	if r.broker().Publish(ctx, message(0)) != nil {
		r.took <- time.Since(began)
	}
}

func (r *republisher) Published(e shoal.PublishedEvent) {
	if e.Message.TopicName == "observed" {
		r.publish(context.Background())
	}
}

func (r *republisher) InterceptPublish(ctx context.Context, e *shoal.PublishEvent) error {
	if e.Message.TopicName == "intercepted" {
		done := make(chan struct{})
		go func() {
			defer close(done)
			r.publish(ctx)
		}()
		<-done
	}
	return nil
}

func TestHooksAndHandlersDoNotWaitInLine(t *testing.T) {
	r := new(republisher)
	handler := shoal.WithSubscription("handler", []string{"handled"},
		func(context.Context, shoal.Message) error {
			r.publish(context.Background())
			return nil
		})
	alone(t, protected(shoal.WithHook(r), handler), func(t *testing.T, s *system) {
		r.broker, r.took = func() *shoal.Broker { return s.single }, make(chan time.Duration, 1)
		s.fillBackend()
		c := s.connect(1, "device")
		for _, topic := range []string{"observed", "intercepted", "handled"} {
			c.Publish(1, topic, "")
			require.Zero(t, <-r.took, topic)
		}
		require.NoError(t, s.single.Publish(t.Context(), shoal.Message{TopicName: "observed"}))
		require.Zero(t, <-r.took)
	})
}

func TestBridgeWaitsInLineWithClients(t *testing.T) {
	var bridge hostedBridge
	options := func() []shoal.Option {
		bridge.hosts = make(chan *shoal.BridgeHost, 1)
		return protected(shoal.WithBridge(bridge))()
	}
	alone(t, options, func(t *testing.T, s *system) {
		h := <-bridge.hosts
		s.fillBackend()
		s.lineUp(10, 40)
		result := make(chan error, 1)
		go func() { result <- h.Publish(t.Context(), message(40)) }()
		synctest.Wait()
		s.lineUp(41, 70)
		requireNumbers(t, s.connect(0, "backend"), 70)
		require.NoError(t, <-result)
	})
}
