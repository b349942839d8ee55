package streams_test

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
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
