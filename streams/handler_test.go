package streams_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/streams"
)

// withHandler gives all nodes the handler "work", and returns a function for the payloads that it has
// handled. before may be nil.
func (s *system) withHandler(q streams.Query, before func(context.Context, streams.Message) error,
	more ...shoal.Option,
) (handled func() []string) {
	var mu sync.Mutex
	var list []string
	handle := func(ctx context.Context, m streams.Message) error {
		if before != nil {
			if err := before(ctx, m); err != nil {
				return err
			}
		}
		mu.Lock()
		defer mu.Unlock()
		list = append(list, string(m.Payload))
		return nil
	}
	s.options = func(history *streams.Streams) []shoal.Option {
		return append([]shoal.Option{
			shoal.WithAuthenticator(&rules{allowed: []string{"#", "$stream/#"}}),
			shoal.WithService(history.Handler("work", "readings", q, handle)),
		}, more...)
	}
	return func() []string {
		time.Sleep(10 * time.Second)
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(list)
	}
}

func TestAHandlerSetsAMessageAside(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		var seen sync.Map
		handled := s.withHandler(streams.Query{}, func(_ context.Context, m streams.Message) error {
			first, again := seen.LoadOrStore(m.ID(), m.Position)
			assert.Equal(t, first, m.Position)
			assert.Empty(t, m.Properties.UserProperties)
			if string(m.Payload) == "1" && !again {
				return shoal.SetAside("not yet")
			}
			return nil
		})
		s.start()
		s.fill(0, 3, 1)
		require.Equal(t, []string{"0", "2"}, handled())
		n, err := s.broker(1).ResendDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: "subscription/work"})
		require.NoError(t, err)
		require.Equal(t, 1, n)
		require.Equal(t, []string{"0", "2", "1"}, handled())
	}, single, disks)
}

func TestAHandlerForAllTenants(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		s.start()
		publish := func(tenant, payload string) { s.publish(1, shoal.TenantPrefix(tenant)+"devices/0", payload) }
		publish("a", "too early")
		publish("a", "a1")
		handled := s.withHandler(streams.Query{Filter: shoal.TenantPrefix("+") + "devices/#", Last: 1}, nil)
		s.restart()
		require.Equal(t, []string{"a1"}, handled())
		publish("", "of no tenant")
		publish("b", "b1")
		publish("b", "b2")
		require.Equal(t, []string{"a1", "b1", "b2"}, handled())
		s.restart()
		publish("a", "a2")
		require.Equal(t, []string{"a1", "b1", "b2", "a2"}, handled())
	}, single, disks)
}

func TestTheStatusNamesAHandlerInTrouble(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		s.config = configOf(streams.Stream{Name: "readings", Filters: readings.Filters, MaxAge: 70 * time.Second})
		goOn := make(chan struct{})
		handled := s.withHandler(streams.Query{Filter: "devices/#"}, func(ctx context.Context, _ streams.Message) error {
			select {
			case <-goOn:
			case <-ctx.Done():
			}
			return ctx.Err()
		})
		s.start()
		s.login(0, "device", "acme")
		s.fill(0, 3, 1)
		time.Sleep(80 * time.Second)
		require.Regexp(t, "handler work.* has not returned for 1m", s.status(0))
		require.NotContains(t, s.status(0), "behind", "one line says that it hangs")
		require.Contains(t, s.status(0), "handler work gets no message of a tenant")
		s.fill(3, 4, 1)
		close(goOn)
		require.Equal(t, []string{"0", "3"}, handled())
		require.Regexp(t, "handler work.* has missed messages", s.status(0))
		require.NotContains(t, s.status(0), "behind")
	}, single, disks)
}

// The handler of the new broker runs during the restore, and has found its stream empty.
func TestAHandlerGoesOnWhereItWasInTheBackup(t *testing.T) {
	longtest.SingleIfQuick(t)
	for _, q := range []streams.Query{{}, {Last: 100}} {
		on(t, func(t *testing.T, s *system) {
			handled := s.withHandler(q, func(ctx context.Context, m streams.Message) error {
				if string(m.Payload) == "20" {
					<-ctx.Done()
				}
				return ctx.Err()
			})
			s.start()
			s.fill(0, 30, 1)
			require.Equal(t, numbers(0, 20, nil), handled())
			var file bytes.Buffer
			_, err := s.broker(0).Backup(t.Context(), &file, shoal.BackupOptions{})
			require.NoError(t, err)

			for _, idle := range []time.Duration{1500 * time.Millisecond, 20500 * time.Millisecond} {
				fresh := newSystem(t, s.kind)
				handled = fresh.withHandler(q, nil)
				fresh.start()
				time.Sleep(idle)
				_, err = fresh.broker(1).Restore(t.Context(), bytes.NewReader(file.Bytes()), shoal.BackupOptions{})
				require.NoError(t, err)
				fresh.fill(30, 31, 1)
				require.Equal(t, numbers(20, 31, nil), handled(), "after %v with %+v", idle, q)
				require.Empty(t, fresh.status(0))
			}
		}, single, disks)
	}
}

func TestABatchHandlerGoesOnAtTheOldestMessageThatIsNotHandled(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		var mu sync.Mutex
		var handled []string
		var largest int
		var mended atomic.Bool
		handle := func(_ context.Context, batch []streams.Message) error {
			mu.Lock()
			defer mu.Unlock()
			if batch[0].TopicName == "devices/stuck" && !mended.Load() {
				return assert.AnError
			}
			largest = max(largest, len(batch))
			for _, m := range batch {
				assert.NotZero(t, m.Position)
				assert.Empty(t, m.Properties.UserProperties)
				if string(m.Payload) == "3" {
					m.SetAside("bad")
				}
				handled = append(handled, string(m.Payload))
			}
			return nil
		}
		take := func() (list []string) {
			time.Sleep(10 * time.Second)
			mu.Lock()
			defer mu.Unlock()
			list, handled = handled, nil
			return list
		}
		s.options = func(history *streams.Streams) []shoal.Option {
			return []shoal.Option{shoal.WithAnonymous(), shoal.WithService(history.BatchHandler("work", "readings",
				streams.Query{}, handle, shoal.MaxBatch(10, time.Second), shoal.ConcurrentByTopic(2)))}
		}
		s.start()
		s.fill(0, 25, 1)
		require.Equal(t, numbers(0, 25, nil), take())
		require.Equal(t, 10, largest)
		letters, err := s.broker(0).CountDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: "subscription/work"})
		require.NoError(t, err)
		require.Equal(t, 1, letters.Count)

		s.publish(0, "devices/stuck", "stuck")
		require.Empty(t, take())
		s.fill(25, 30, 1)
		require.Equal(t, numbers(25, 30, nil), take(), "other topics pass")
		s.restart()
		mended.Store(true)
		require.ElementsMatch(t, append(numbers(25, 30, nil), "stuck"), take())
	}, single, disks)
}

// Each commit takes long, so one for each tenant in a row would not end before the crash.
func TestAHandlerSavesThePositionsOfAllTenantsTogether(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	on(t, func(t *testing.T, s *system) {
		const tenants = 60
		handled := s.withHandler(streams.Query{Filter: shoal.TenantPrefix("+") + "devices/#"}, nil)
		s.start()
		publishInAll := func() {
			var wg sync.WaitGroup
			for i := range tenants {
				wg.Go(func() { s.publish(i, shoal.TenantPrefix(fmt.Sprint("t", i))+"devices/0", "x") })
			}
			wg.Wait()
		}
		publishInAll()
		require.Len(t, handled(), tenants)
		for node := range 3 {
			s.cluster.SlowDisk(node, 100*time.Millisecond)
		}
		publishInAll()
		time.Sleep(3 * time.Second)
		for node := range 3 {
			s.cluster.SlowDisk(node, 0)
		}
		s.restart()
		require.Len(t, handled(), 2*tenants)
	}, disks)
}

func TestAHandlerRefusesWrongOptions(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		handle := func(context.Context, streams.Message) error { return nil }
		for want, option := range map[string]shoal.HandlerOption{
			"leave out MaxQueued": shoal.MaxQueued(10, 0), "BatchHandler": shoal.MaxBatch(10, 0),
		} {
			service := s.history(0).Handler("work", "readings", streams.Query{}, handle, option)
			err := service.Run(t.Context(), s.broker(0), func(error) {})
			require.ErrorIs(t, err, shoal.ErrInvalidArgument)
			require.ErrorContains(t, err, want)
		}
	}, single)
}
