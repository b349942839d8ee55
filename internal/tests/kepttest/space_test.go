package kepttest

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/storage/disk"
)

// restartAll restarts the single broker, or one node after another.
func (s *system) restartAll() {
	if s.cluster == nil {
		s.fail()
		return
	}
	for node := range 3 {
		s.cluster.Stop(node)
		s.cluster.Restart(node)
	}
}

// offer publishes the numbers from 0 to n-1 on the second node, and returns how many were accepted
// before the first refusal.
func (s *system) offer(topic string, n, size int) int {
	for i := range n {
		m := shoal.Message{TopicName: topic, QoS: 1, Payload: payload(i, size)}
		if err := s.broker(1).Publish(s.t.Context(), m); err != nil {
			require.ErrorContains(s.t, err, "no space")
			return i
		}
		time.Sleep(20 * time.Millisecond) // the nodes report their full queues
	}
	return n
}

// hang is a handler that never finishes a message.
func hang(ctx context.Context, _ shoal.Message) error {
	<-ctx.Done()
	return ctx.Err()
}

func (s *system) queueOf(id string) shoal.ClientDetail {
	c, err := s.broker(1).Client(s.t.Context(), id, shoal.ClientOptions{})
	require.NoError(s.t, err)
	return c
}

func TestRenamedSubscriptionStopsNobody(t *testing.T) {
	longtest.SingleIfQuick(t)
	var name atomic.Pointer[string]
	var handled atomic.Int32
	options := func() []shoal.Option {
		count := func(context.Context, shoal.Message) error { handled.Add(1); return nil }
		return []shoal.Option{shortQueues, shoal.WithSubscription(*name.Load(), []string{"t"}, count)}
	}
	name.Store(new("old"))
	everywhere(t, options, func(t *testing.T, s *system) {
		defer name.Store(new("old"))
		time.Sleep(5 * time.Second)
		name.Store(new("new"))
		s.restartAll()
		time.Sleep(5 * time.Second)
		handled.Store(0)
		require.Equal(t, 50, s.offer("t", 50, 0))
		require.Eventually(t, func() bool { return handled.Load() == 50 }, time.Minute, time.Second)
		require.Empty(t, s.status().Problems)
		require.Contains(t, strings.Join(s.status().Warnings, "\n"), "consumers delete subscription/old")

		// The name returns for a Subscribe, which applies backpressure also while it is closed.
		sub, err := s.broker(2).Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{
			Name: "old", QoS: 1, AcknowledgeByHand: true,
		})
		require.NoError(t, err)
		require.NoError(t, sub.Close())
		s.restartAll()
		time.Sleep(10 * time.Second)
		require.Zero(t, s.offer("t", 1, 0))
	})
}

func TestSubscriptionOfOneNodeKeepsItsBackpressure(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	synctest.Test(t, func(t *testing.T) {
		s := &system{t: t, cluster: clustertest.New(t, 3, clustertest.WithDisk(),
			clustertest.WithBroker(func(node int) []shoal.Option {
				if node != 0 {
					return []shoal.Option{shoal.WithAnonymous(), shortQueues}
				}
				return []shoal.Option{
					shoal.WithAnonymous(), shortQueues, shoal.WithSubscription("job", []string{"t"}, hang),
				}
			}))}
		time.Sleep(5 * time.Second)
		s.fail()
		time.Sleep(time.Minute)
		require.Less(t, s.offer("t", 50, 0), 15)
	})
}

// space is the size of the stores in these tests, and block that of their messages.
const space, block = 8 << 20, 8 << 10

// tenantInClientID admits all clients, and puts one with the ClientID "a:b" into the tenant a.
type tenantInClientID struct{}

func (tenantInClientID) Authenticate(_ context.Context, c *shoal.Credentials,
) (*shoal.Principal, error) {
	return &shoal.Principal{Tenant: tenantOf(c.ClientID)}, nil
}

func tenantOf(clientID string) string {
	if tenant, _, ok := strings.Cut(clientID, ":"); ok {
		return tenant
	}
	return ""
}

// withLittleSpace runs a test on each kind of system, with a store of the size space.
func withLittleSpace(t *testing.T, options []shoal.Option, test func(*testing.T, *system)) {
	t.Helper()
	users := shoal.WithAuthenticator(tenantInClientID{})
	limited := append([]shoal.Option{users, shoal.WithBacklogLimit(space)}, options...)
	t.Run("single", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "mqtt.db")
			store := func() shoal.Storage { return disk.Open(path, disk.WithNoSync()) }
			s := &system{t: t, options: with(limited[1:]...), store: store, users: users}
			s.begin()
			test(t, s)
		})
	})
	t.Run("three nodes", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			longtest.Cluster(t)
			all := clustertest.WithBroker(func(int) []shoal.Option { return limited })
			test(t, &system{t: t, cluster: clustertest.New(t, 3, clustertest.WithDisk(), all)})
		})
	})
	t.Run("shared store", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			store := clustertest.NewSharedStorage()
			store.Page()
			store.LimitMemory(space)
			test(t, nodesSharing(t, store, options...))
		})
	})
}

func nodesSharing(t *testing.T, store *clustertest.SharedStorage, options ...shoal.Option) *system {
	all := clustertest.WithBroker(func(int) []shoal.Option {
		return append([]shoal.Option{shoal.WithAuthenticator(tenantInClientID{})}, options...)
	})
	longtest.Cluster(t)
	return &system{t: t, cluster: clustertest.New(t, 3, clustertest.WithSharedStorage(store), all)}
}

// forget leaves sessions one after another, each with as many messages as it may have.
func (s *system) forget(sessions int) {
	for i := range sessions {
		id := fmt.Sprint("forgotten-", i)
		s.leave(id, id)
		n := space / (4 * block) / (4 + i/2)
		require.Equal(s.t, n, s.offer(id, n, 4*block), "a forgotten session stops nobody")
	}
}

func TestForgottenSessionsGiveSpaceBack(t *testing.T) {
	longtest.SingleIfQuick(t)
	const messages = space / block / 17 // an equal share is a sixteenth
	options := []shoal.Option{shoal.WithSubscription("job", []string{"jobs"}, hang)}
	withLittleSpace(t, options, func(t *testing.T, s *system) {
		s.leave("device", "device")
		s.offer("device", 10, block)
		s.forget(11)
		backend := s.connect(2, "backend")
		backend.Subscribe(1, "t")
		backend.Disconnect()
		s.publish(messages, block)
		require.Equal(t, messages*9/10, s.offer("jobs", messages*9/10, block))

		for id, n := range map[string]int{"backend": messages, "device": 10} {
			c := s.connect(2, id)
			require.True(t, c.Ack.SessionPresent, id)
			requireNumbers(t, c, n)
		}
		require.Greater(t, s.queueOf("forgotten-0").QueuedBytes, space/20, "it keeps its share")
	})
}

// queueFor publishes blocks to the topic that has the name of a client, in the client's tenant.
func (s *system) queueFor(id string, blocks int) {
	topic := shoal.TenantPrefix(tenantOf(id)) + id
	require.Equal(s.t, blocks, s.offer(topic, blocks, block), "%s stops nobody", id)
}

// leaveWith leaves a session, and publishes blocks for it.
func (s *system) leaveWith(id string, blocks int) {
	s.leave(id, id)
	s.queueFor(id, blocks)
}

// requireKept requires that an offline client has lost none of its messages.
func (s *system) requireKept(id string, messages int) {
	s.t.Helper()
	c := s.connect(1, id)
	require.True(s.t, c.Ack.SessionPresent, id)
	requireNumbers(s.t, c, messages)
}

// countAtOnce lets the nodes count each message in the backlog at once.
var countAtOnce = shoal.WithBacklogWindow(15)

func TestNoSpaceIsTakenWhileSomeIsFree(t *testing.T) {
	longtest.SingleIfQuick(t)
	withLittleSpace(t, []shoal.Option{countAtOnce}, func(t *testing.T, s *system) {
		sizes := []int{230, 180, 140, 120, 105, 80} // together, 85 % of the space
		for i, n := range sizes {
			s.leaveWith(fmt.Sprint("client-", i), n)
		}
		time.Sleep(time.Minute)
		for i, n := range sizes {
			s.requireKept(fmt.Sprint("client-", i), n)
		}
	})
}

func TestNoSpaceIsTakenFromAnotherTenant(t *testing.T) {
	longtest.SingleIfQuick(t)
	for name, prefix := range map[string]struct{ careful, careless string }{
		"two tenants": {"a:", "b:"}, "from no tenant": {"", "b:"}, "for no tenant": {"a:", ""},
	} {
		t.Run(name, func(t *testing.T) {
			withLittleSpace(t, []shoal.Option{countAtOnce}, func(t *testing.T, s *system) {
				s.leaveWith(prefix.careful+"backend", 230)
				for i := range 10 {
					s.leaveWith(fmt.Sprint(prefix.careless, "forgotten-", i), 1000/(5+i))
				}
				s.leaveWith(prefix.careless+"late", 40) // its own tenant makes space
				s.leaveWith("c:late", 35)               // it can only use what is free
				time.Sleep(time.Minute)
				s.requireKept(prefix.careful+"backend", 230)
				s.requireKept(prefix.careless+"late", 40)
				s.requireKept("c:late", 35)
			})
		})
	}
}

// None of these sessions can take space from another, so each must leave some free.
func TestForgottenSessionsOfManyTenantsStopNobody(t *testing.T) {
	longtest.SingleIfQuick(t)
	withLittleSpace(t, []shoal.Option{countAtOnce}, func(t *testing.T, s *system) {
		for i := range 8 {
			s.leaveWith(fmt.Sprint("tenant", i, ":forgotten"), 1000/(4+i))
		}
		s.leaveWith("device", 3)
		s.requireKept("device", 3)
	})
}

func TestSpaceIsTakenFromTheClientThatLeftFirst(t *testing.T) {
	longtest.SingleIfQuick(t)
	options := []shoal.Option{shoal.WithRefuseWhenFull("client:protected"), countAtOnce}
	withLittleSpace(t, options, func(t *testing.T, s *system) {
		for _, id := range []string{"protected", "first", "second", "third", "fourth", "fifth", "backend"} {
			s.leave(id, id)
			time.Sleep(time.Minute)
		}
		// The longest queue is not that of the client which has left first.
		sizes := map[string]int{
			"second": 240, "first": 185, "third": 140, "protected": 110, "fourth": 105, "fifth": 95,
			"backend": 85,
		}
		for _, id := range []string{"second", "first", "third", "protected", "fourth", "fifth", "backend"} {
			s.queueFor(id, sizes[id])
		}
		time.Sleep(time.Second)

		first := s.connect(1, "first")
		require.False(t, first.Ack.SessionPresent, "it is told")
		require.Less(t, first.Count(time.Second), sizes["first"])
		for _, id := range []string{"protected", "second", "backend"} {
			s.requireKept(id, sizes[id])
		}
	})
}

// crowdedDisk is a disk on which another program takes space.
type crowdedDisk struct {
	*disk.Store
	free *atomic.Int64
}

func (d crowdedDisk) Room(context.Context) int64 { return d.free.Load() }

func (crowdedDisk) Paged(shoal.Storage) bool { return true }

func TestRestartOnAFilledDiskCutsNoQueueShort(t *testing.T) {
	test := func(t *testing.T, s *system, leaveFree func(int64)) {
		s.leave("backend", "t")
		s.publish(200, block)
		time.Sleep(time.Second)
		leaveFree(6 << 20)
		time.Sleep(2 * time.Second)
		s.restartAll()
		s.publish(50, block)
		c := s.connect(0, "backend")
		require.True(t, c.Ack.SessionPresent)
		require.Equal(t, 250, c.Count(time.Second))
	}
	t.Run("single", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			path, free := filepath.Join(t.TempDir(), "mqtt.db"), new(atomic.Int64)
			free.Store(1 << 30)
			store := func() shoal.Storage { return crowdedDisk{disk.Open(path, disk.WithNoSync()), free} }
			test(t, startSingle(t, with(), store), free.Store)
		})
	})
	t.Run("shared store", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			store := clustertest.NewSharedStorage()
			store.Page()
			store.LimitMemory(1 << 30)
			test(t, nodesSharing(t, store), func(free int64) { store.LimitMemory(free + 200*block) })
		})
	})
}

func TestRestoredBroadcastsFitIntoTheBacklog(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	const devices, messages = 100, 40
	limit := shoal.WithBacklogLimit(1 << 20)
	var backup bytes.Buffer
	restore := func(t *testing.T, s *system, o shoal.BackupOptions) {
		_, err := s.broker(0).Restore(t.Context(), bytes.NewReader(backup.Bytes()), o)
		require.NoError(t, err)
		for range 2 {
			time.Sleep(10 * time.Second)
			require.Equal(t, 1, s.offer("t", 1, 0))
			require.Empty(t, s.status().Problems)
			s.restartAll()
		}
		c := s.connect(2, "device-7")
		require.True(t, c.Ack.SessionPresent)
		require.Equal(t, messages+2, c.Count(time.Second))
	}
	alone(t, with(limit), func(t *testing.T, s *system) {
		for i := range devices {
			s.leave(fmt.Sprint("device-", i), "t")
		}
		time.Sleep(10 * time.Second)
		s.publish(messages, 1000)
		_, err := s.single.Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		restore(t, s, shoal.BackupOptions{Replace: true})
	})
	synctest.Test(t, func(t *testing.T) {
		all := clustertest.WithBroker(func(int) []shoal.Option {
			return []shoal.Option{shoal.WithAnonymous(), limit}
		})
		restore(t, &system{t: t, cluster: clustertest.New(t, 3, clustertest.WithDisk(), all)}, shoal.BackupOptions{})
	})
}

func TestLimitsForClientsOnly(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, with(
		shoal.WithLimits(shoal.Limits{QueuedMessages: 10, ClientQueuesOnly: true}),
		shoal.WithSubscription("job", []string{"t"}, hang),
	), func(t *testing.T, s *system) {
		s.leave("device", "t")
		require.Equal(t, 30, s.offer("t", 30, 0))
		s.fail()
		require.Equal(t, 30, s.offer("t", 30, 0))
		requireNumbers(t, s.connect(1, "device"), 10)
	})
}

// The limit of a stored queue falls as others grow. That must not delete what the queue already has.
func TestAQueueThatDropsItsOldestLosesNoSpaceToAnotherTenant(t *testing.T) {
	longtest.SingleIfQuick(t)
	options := []shoal.Option{countAtOnce, shoal.WithLimits(shoal.Limits{WhenFull: shoal.QueueDropOldest})}
	withLittleSpace(t, options, func(t *testing.T, s *system) {
		const stored = 230
		s.leaveWith("a:backend", stored)
		for i := range 6 {
			s.leaveWith(fmt.Sprint("b:forgotten-", i), 1000/(5+i))
		}
		s.queueFor("a:backend", 20)
		time.Sleep(time.Minute)
		require.InDelta(t, stored, s.connect(1, "a:backend").Count(time.Second), 2)
	})
}

func TestAQueueThatDropsItsOldestStaysWithinItsShare(t *testing.T) {
	longtest.SingleIfQuick(t)
	options := []shoal.Option{countAtOnce, shoal.WithLimits(shoal.Limits{WhenFull: shoal.QueueDropOldest})}
	withLittleSpace(t, options, func(t *testing.T, s *system) {
		s.leaveWith("backend", 600)
		time.Sleep(time.Minute)
		require.InEpsilon(t, space/4, s.queueOf("backend").QueuedBytes, 0.1)
	})
}
