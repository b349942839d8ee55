package tenants_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/presence"
	"github.com/shoalmq/shoal/storage/memory"
	"github.com/shoalmq/shoal/tenants"
)

func statusOf(t *testing.T, b *shoal.Broker) (problems, warnings string) {
	t.Helper()
	s, err := b.ClusterStatus(t.Context())
	require.NoError(t, err)
	return strings.Join(s.Problems, "\n"), strings.Join(s.Warnings, "\n")
}

func problemsOf(t *testing.T, b *shoal.Broker) string {
	t.Helper()
	problems, _ := statusOf(t, b)
	return problems
}

// alone starts a single broker that accepts everybody.
func alone(t *testing.T, options ...shoal.Option) *world {
	t.Helper()
	b, err := shoal.New(append(options, shoal.WithMemoryOnly(),
		shoal.WithAuthenticator(byPassword{}))...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
	return &world{t: t, single: b}
}

// threeWith starts a cluster whose nodes have only the given options.
func threeWith(t *testing.T, options func(node int) []shoal.Option, more ...clustertest.Option) *world {
	t.Helper()
	longtest.Cluster(t)
	return &world{t: t, cluster: clustertest.New(t, 3, append(more, clustertest.WithBroker(func(node int) []shoal.Option {
		return append(options(node), shoal.WithAuthenticator(byPassword{}))
	}))...)}
}

func TestLifeOfAService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		var ended atomic.Bool
		load := make(chan struct{})
		w := alone(t, shoal.WithService(shoal.Service{
			Name: "cache", HoldClients: true,
			Run: func(ctx context.Context, _ *shoal.Broker, report func(error)) error {
				switch runs.Add(1) {
				case 1:
					return errors.New("postgres://u:hunter22@db is down")
				case 2:
					panic("slip")
				}
				select {
				case <-load:
					report(nil)
				case <-ctx.Done():
				}
				<-ctx.Done()
				time.Sleep(time.Second)
				ended.Store(true)
				return nil
			},
		}))
		synctest.Wait()
		require.Regexp(t, "the service cache makes clients wait.* has failed.* is down", problemsOf(t, w.single))
		require.NotContains(t, problemsOf(t, w.single), "hunter22")
		time.Sleep(time.Second)
		require.Contains(t, problemsOf(t, w.single), "panic: slip")
		require.Equal(t, packets.ServerUnavailable, w.try(0, "", "early").Ack.ReasonCode)
		soon, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorContains(t, w.single.Ready(soon), "cache")

		time.AfterFunc(time.Second, func() { close(load) })
		w.connect(0, "", "waits")
		require.NoError(t, w.single.Ready(t.Context()))
		require.Empty(t, problemsOf(t, w.single))
		require.NoError(t, w.single.Shutdown(t.Context()))
		require.True(t, ended.Load())
		require.EqualValues(t, 3, runs.Load())
	})
}

func TestMistakesInOptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run := func(context.Context, *shoal.Broker, func(error)) error { return nil }
		handle := func(context.Context, shoal.Message) error { return nil }
		for says, option := range map[string]shoal.Option{
			"option 2 of 2 is nil": nil,
			"Run is nil":           shoal.WithService(shoal.Service{Name: "s"}),
			`Name ""`:              shoal.WithService(shoal.Service{Run: run}),
			"Once or HoldClients":  shoal.WithService(shoal.Service{Name: "s", Run: run, Once: true, HoldClients: true}),
			"twice":                shoal.WithService(shoal.Service{Name: "s", Run: run}, shoal.Service{Name: "s", Run: run}),
			"needs a filter":       shoal.WithSubscription("s", nil, handle),
			"a/#/b":                shoal.WithSubscription("s", []string{"a/#/b"}, handle),
		} {
			_, err := shoal.New(shoal.WithAnonymous(), option)
			require.ErrorContains(t, err, says)
		}
	})
}

func TestServiceRunsOnceForTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var active [3]atomic.Bool
		w := threeWith(t, func(node int) []shoal.Option {
			return []shoal.Option{shoal.WithService(shoal.Service{
				Name: "billing", Once: true,
				Run: func(ctx context.Context, _ *shoal.Broker, _ func(error)) error {
					active[node].Store(true)
					defer active[node].Store(false)
					<-ctx.Done()
					return ctx.Err()
				},
			})}
		})
		for _, end := range []func(int){w.cluster.Kill, w.cluster.Stop} {
			only := func() int {
				time.Sleep(6 * time.Second)
				nodes := slices.DeleteFunc([]int{0, 1, 2}, func(node int) bool { return !active[node].Load() })
				require.Len(t, nodes, 1)
				return nodes[0]
			}
			first := only()
			require.Empty(t, problemsOf(t, w.broker(first)))
			end(first)
			require.NotEqual(t, first, only())
			w.cluster.Restart(first)
		}
	})
}

func TestDeclaredSubscriptionMissesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var down atomic.Bool
		var active atomic.Int32
		stored := make(map[[16]byte]bool)
		count := func() int {
			mu.Lock()
			defer mu.Unlock()
			return len(stored)
		}
		w := threeWith(t, func(node int) []shoal.Option {
			return []shoal.Option{shoal.WithSubscription("readings", []string{"r/#"}, func(_ context.Context, m shoal.Message) error {
				active.Store(int32(node))
				if down.Load() {
					panic("no database")
				}
				mu.Lock()
				defer mu.Unlock()
				stored[m.ID()] = true
				return nil
			})}
		})
		publish := func() {
			for node := range 3 {
				require.Equal(t, packets.Success, w.connect(node, "", fmt.Sprint(node)).Publish(1, "r/a", "1"))
			}
			time.Sleep(time.Second)
		}
		publish()
		require.Equal(t, 3, count())
		down.Store(true)
		publish()
		require.Regexp(t, `service readings on node c0. has a problem: .*"r/a": panic: no database`, problemsOf(t, w.broker(0)))
		victim := int(active.Load())
		w.cluster.Kill(victim)
		down.Store(false)
		time.Sleep(6 * time.Second)
		require.Equal(t, 6, count())
		w.cluster.Restart(victim)
		w.connect(victim, "acme", "c")
		problems, warnings := statusOf(t, w.broker(0))
		require.Empty(t, problems)
		require.Contains(t, warnings, "pass a tenants.Manager")
		require.Contains(t, warnings, "only in memory: set cluster.Config.Dir")
		require.Contains(t, warnings, `the subscription readings gets no message of a tenant`)
		require.Contains(t, warnings, `"$shoal/tenant/+/r/#"`)
	})
}

func TestCallsWaitAMomentForStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous())
		require.NoError(t, err)
		require.ErrorIs(t, b.Ready(t.Context()), shoal.ErrNotStarted)
		ran := make(chan error)
		time.AfterFunc(100*time.Millisecond, func() { ran <- b.Run(t.Context()) })
		require.NoError(t, b.Ready(t.Context()))
		require.NoError(t, b.Shutdown(t.Context()))
		require.NoError(t, <-ran)
	})
}

func TestAcknowledgeByHandNeedsNoQoS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := alone(t).single
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for i := range 2 {
			sub, err := b.Subscribe(ctx, []string{"t"}, shoal.SubscribeOptions{Name: "s", AcknowledgeByHand: true})
			require.NoError(t, err)
			if i == 0 {
				require.NoError(t, b.Publish(ctx, shoal.Message{TopicName: "t", QoS: 1}))
			}
			_, err = sub.Next(ctx)
			require.NoError(t, err)
			require.NoError(t, sub.Close())
		}
	})
}

type onSubscribed func()

func (fn onSubscribed) Subscribed(shoal.SubscribedEvent) { fn() }

func TestRequestInAHookEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w *world
		request := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := w.single.Request(ctx, shoal.Message{TopicName: "ask"})
			return err
		}
		result := make(chan error, 1)
		w = alone(t, shoal.WithHook(onSubscribed(func() { result <- request() })))
		w.connect(0, "", "c").Subscribe(1, "ask")
		require.ErrorIs(t, <-result, context.DeadlineExceeded)
	})
}

func TestPanicInTheDeletionOfATenant(t *testing.T) {
	var calls atomic.Int32
	s := setup{config: tenants.Config{Delete: func(context.Context, string) error {
		if calls.Add(1) == 1 {
			panic("slip")
		}
		return nil
	}}}
	inBubble(t, s, func(t *testing.T, w *world) {
		w.connect(0, "acme", "c")
		require.NoError(t, w.managers[0].Delete(t.Context(), "acme"))
		require.EqualValues(t, 2, calls.Load())
	})
}

// connections has the events of clients in the order in which the hooks got them.
type connections struct {
	mu     sync.Mutex
	events []*document.Event
}

func (c *connections) add(e *document.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events = append(c.events, e)
}

func (c *connections) Connected(e shoal.ConnectedEvent) { c.add(document.OfConnected("", &e)) }

func (c *connections) Disconnected(e shoal.DisconnectedEvent) {
	time.Sleep(time.Millisecond) // as long as a socket may take to close
	c.add(document.OfDisconnected("", &e))
}

func TestEventsOfTakeoversHaveAnOrder(t *testing.T) {
	for _, clustered := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			seen := new(connections)
			var w *world
			if clustered {
				w = threeWith(t, func(int) []shoal.Option { return []shoal.Option{shoal.WithHook(seen)} })
			} else {
				w = alone(t, shoal.WithHook(seen))
			}
			for i := range 12 {
				changes := [][]change{nil, {persistent}}[i/6]
				w.connect(i*i/2%3, "", "device", changes...)
			}
			time.Sleep(3 * time.Second)
			seen.mu.Lock()
			events := slices.Clone(seen.events)
			seen.mu.Unlock()
			if clustered {
				slices.SortFunc(events, func(a, b *document.Event) int { return cmp.Compare(a.Number, b.Number) })
			}
			require.Len(t, events, 23)
			for i, e := range events {
				require.Equal(t, []string{document.KindConnected, document.KindDisconnected}[i%2], e.Event, i)
				require.True(t, i == 0 || e.Number > events[i-1].Number)
			}
		})
	}
}

// watching returns the options for presence with a watcher.
func watching(o presence.WatchOptions, fn func(context.Context, presence.Event) error) []shoal.Option {
	tracker := presence.New(presence.Config{Logger: quiet})
	watch := func(ctx context.Context, _ *shoal.Broker, _ func(error)) error { return tracker.Watch(ctx, o, fn) }
	return []shoal.Option{shoal.WithHook(tracker), shoal.WithService(shoal.Service{Name: "online", Run: watch})}
}

func TestRefusedEventStopsNoOtherClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDatabase(t)
		var mended atomic.Bool
		w := alone(t, watching(presence.WatchOptions{Name: "d"}, func(ctx context.Context, e presence.Event) error {
			if e.ClientID == "bad" && !mended.Load() {
				panic("too long")
			}
			return d.save(ctx, e)
		})...)
		w.connect(0, "", "bad")
		time.Sleep(time.Minute)
		w.connect(0, "", "good")
		d.expect(time.Second, map[string]string{"good": "@"})
		require.Regexp(t, `shoal.presence.d .*1 of the clients.*"bad".*too long`, problemsOf(t, w.single))
		mended.Store(true)
		d.expect(6*time.Second, map[string]string{"good": "@", "bad": "@"})
		require.Empty(t, problemsOf(t, w.single))
	})
}

func TestDeviceGoesOfflineWithARestoredRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDatabase(t)
		w := alone(t, watching(presence.WatchOptions{}, d.save)...)
		w.connect(0, "", "door").Disconnect()
		time.Sleep(time.Second)
		var backup bytes.Buffer
		_, err := w.single.Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		w.connect(0, "", "door")
		d.expect(time.Second, map[string]string{"door": "@"})
		row := d.rows["door"]
		require.NoError(t, w.single.Shutdown(t.Context()))
		d.rows["door"] = row // as after a crash

		tracker := presence.New(presence.Config{Logger: quiet})
		w = alone(t, shoal.WithHook(tracker))
		_, err = w.single.Restore(t.Context(), &backup, shoal.BackupOptions{Replace: true})
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, tracker.Watch(ctx, presence.WatchOptions{Known: d.known}, d.save), context.DeadlineExceeded)
		d.expect(0, map[string]string{"door": "disconnected"})
	})
}

func TestStatusNamesWhatTheNodesDoNotShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeWith(t, func(node int) []shoal.Option {
			manager, err := tenants.New(tenants.Config{Defaults: tenants.Limits{Connections: 7700 + int64(node/2)}})
			require.NoError(t, err)
			later, err := delayed.New(delayed.Config{})
			require.NoError(t, err)
			if node == 1 {
				return []shoal.Option{shoal.WithHook(manager), shoal.WithRefuseWhenFull("history")}
			}
			return []shoal.Option{shoal.WithHook(manager, presence.New(presence.Config{})), later.Option()}
		})
		time.Sleep(time.Second)
		problems := problemsOf(t, w.broker(1))
		require.Regexp(t, `presence: true\) is on c01, c03, but not on c02`, problems)
		require.Regexp(t, `delayed.enabled\) is on c01, c03, but not on c02`, problems)
		require.Regexp(t, `tenants.defaults\), with one value on c01, c02 and another on c03`, problems)
		require.Regexp(t, `refuse-when-full\), with one value on c01, c03 and another on c02`, problems)
		require.NotContains(t, problems, "7700")
	})
}

func TestStatusNamesTheNodesThatAreNotUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeWith(t, func(int) []shoal.Option { return nil },
			clustertest.WithLevels(func(node int) (int, int) {
				return 1, min(release.FormatLevel-1+node, release.FormatLevel)
			}))
		_, warnings := statusOf(t, w.broker(1))
		require.Contains(t, warnings, "an earlier release runs on c01: finish the upgrade")
	})
}

func TestStatusNamesAMissingManager(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := shoal.WithStorage(lasting{memory.New()})
		w, stop := startSingle(t, setup{options: []shoal.Option{store}})
		w.limit("acme", tenants.Limits{Connections: 1})
		stop()
		require.Contains(t, problemsOf(t, alone(t, store).single), "tenants.Manager")
	})
}

func TestHintAtShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(syncLog)
		w := alone(t, shoal.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
		c := w.connect(0, "", "c")
		c.Subscribe(1, "$share/g/t", "share/g/t")
		require.NotContains(t, log.String(), "lower case")
		c.Subscribe(1, "$SHARE/g/t")
		require.Contains(t, log.String(), "$share in lower case")
	})
}
