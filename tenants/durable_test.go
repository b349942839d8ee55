package tenants_test

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// These are the tests of a durable subscription from Broker.Subscribe while it is closed.

// job opens the durable subscription "job" with default options.
func (w *world) job(node int) *shoal.Subscription {
	w.t.Helper()
	sub, err := w.broker(node).Subscribe(w.t.Context(), []string{"r/#"}, shoal.SubscribeOptions{Name: "job"})
	require.NoError(w.t, err)
	return sub
}

// payloadsOf reads a subscription until it is idle.
func payloadsOf(t *testing.T, sub *shoal.Subscription) (payloads []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	err := sub.Each(ctx, func(m shoal.Message) { payloads = append(payloads, string(m.Payload)) })
	require.ErrorIs(t, err, context.DeadlineExceeded)
	return payloads
}

func (w *world) consumerNames() (names []string) {
	list, err := w.broker(0).Consumers(w.t.Context())
	require.NoError(w.t, err)
	for _, c := range list {
		names = append(names, c.Name)
	}
	return names
}

func TestDurableSubscriptionKeepsMessagesByDefault(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		require.NoError(t, w.job(0).Close())
		sent := publishReadings(t, w.broker(1), 10)
		require.Equal(t, sent, payloadsOf(t, w.job(2)))
	})
}

func TestRemoveDeletesAClosedSubscription(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		first := w.job(0)
		require.NoError(t, first.Close())
		publishReadings(t, w.broker(1), 3)
		require.NoError(t, w.job(1).Close()) // the session moves
		require.NoError(t, first.Remove())
		require.Empty(t, w.consumerNames())

		require.NoError(t, w.job(2).Close())
		require.NoError(t, first.Remove())
		require.Equal(t, []string{"subscription/job"}, w.consumerNames(), "a second Remove deletes nothing")
	})
}

func TestRemoveSaysWhyItHasDeletedNothing(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		first := w.job(0)
		require.NoError(t, first.Close())
		sent := publishReadings(t, w.broker(1), 3)
		second := w.job(1)
		require.ErrorIs(t, first.Remove(), shoal.ErrTakenOver)
		require.Equal(t, sent, payloadsOf(t, second))
	})
	synctest.Test(t, func(t *testing.T) {
		w, stop := startSingle(t, setup{})
		sub := w.job(0)
		stop()
		require.ErrorIs(t, sub.Remove(), shoal.ErrClosed)
	})
}

// onceJob returns the service "job", which counts its calls and those that are running.
func onceJob(calls, running *atomic.Int32) shoal.Service {
	return shoal.Service{Name: "job", Once: true, Run: func(ctx context.Context, _ *shoal.Broker, _ func(error)) error {
		calls.Add(1)
		running.Add(1)
		defer running.Add(-1)
		<-ctx.Done()
		return nil
	}}
}

// runFor runs a service on a node for some time.
func (w *world) runFor(d time.Duration, node int, s shoal.Service) {
	ctx, cancel := context.WithTimeout(w.t.Context(), d)
	defer cancel()
	assert.NoError(w.t, w.broker(node).RunService(ctx, s))
}

func TestServiceLeavesTheSubscriptionWithItsNameAlone(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		var calls, running atomic.Int32
		require.NoError(t, w.job(0).Close())
		sent := publishReadings(t, w.broker(1), 3)
		go w.runFor(10*time.Second, 1, onceJob(&calls, &running))
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 1, running.Load())
		sent = append(sent, publishReadings(t, w.broker(1), 3)...)
		time.Sleep(10 * time.Second)
		session, err := w.broker(0).Client(t.Context(), "$shoal/job", shoal.ClientOptions{})
		require.NoError(t, err)
		require.Equal(t, uint32(math.MaxUint32), session.SessionExpiryInterval)
		require.Equal(t, sent, payloadsOf(t, w.job(2)))
	})
}

func TestServiceAndSubscriptionWithOneNameRunTogether(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		var calls, running atomic.Int32
		go w.runFor(time.Minute, 1, onceJob(&calls, &running))
		time.Sleep(5 * time.Second)
		sub := w.job(1)
		sent := publishReadings(t, w.broker(0), 3)
		require.Equal(t, sent, payloadsOf(t, sub))
		require.NoError(t, sub.Close())
		require.NoError(t, w.broker(0).DeleteConsumer(t.Context(), "subscription/job"))
		require.EqualValues(t, 1, running.Load())
		require.EqualValues(t, 1, calls.Load())
	})
}

func TestRunServiceDoesNotEndTheHandlerWithItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handled
		var calls, running atomic.Int32
		w := alone(t, h.subscription("r/#", nil)(0)...)
		s := onceJob(&calls, &running)
		s.Name = "readings"
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, w.single.RunService(ctx, s), shoal.ErrInvalidArgument)
		require.Equal(t, publishReadings(t, w.single, 3), h.await(t, 3))
	})
}

// Each batch waits 21 s for its ten attempts. Finding its bad messages adds next to nothing.
func TestBadMessagesOfABatchAreFoundWithoutPauses(t *testing.T) {
	for name, isBad := range map[string]func(n int) bool{
		"scattered":    func(n int) bool { return n%100 == 0 },
		"at the start": func(n int) bool { return n < 20 },
		"in a row":     func(n int) bool { return n >= 490 && n < 510 },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var j journal
				w := alone(t, j.inBatches("r/#", func(_ context.Context, _ int, batch []shoal.Message) error {
					if slices.ContainsFunc(batch, func(m shoal.Message) bool { return isBad(numberOf(m)) }) {
						return errors.New("no number")
					}
					return nil
				}, shoal.MaxAttempts(10))(0)...)
				w.fill("device", 2000, 1)
				got := j.after(90 * time.Second).handled
				require.Equal(t, 1980, len(got)) //nolint:testifylint // Len would print them all
				require.Equal(t, slices.DeleteFunc(numbersBelow(2000), isBad), got)
				require.Len(t, lettersOf(t, w.single), 20)
			})
		})
	}
}
