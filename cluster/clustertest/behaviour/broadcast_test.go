package behaviour_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/sleeptest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
	"github.com/shoalmq/shoal/tenants"
)

// allAreBroadcasts makes each message for an offline client a broadcast, and lets 16 fill the list.
var allAreBroadcasts = sleeptest.Extremes(1)

// withLists runs a test where broadcasts are stored: in a single broker, and in the replicated log.
func withLists(t *testing.T, options func() []shoal.Option, fn func(t *testing.T, w *operated)) {
	t.Helper()
	t.Parallel()
	t.Run("single broker", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { fn(t, singleWith(t, options())) })
	})
	t.Run("replicated log", func(t *testing.T) {
		longtest.Cluster(t)
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.New(t, 3, clustertest.WithDisk(),
				clustertest.WithBroker(func(int) []shoal.Option { return options() }))
			fn(t, &operated{t: t, cluster: c})
		})
	})
}

func singleWith(t *testing.T, options []shoal.Option) *operated {
	t.Helper()
	w := &operated{t: t, store: &crashing{Storage: memory.New()}}
	w.options = append([]shoal.Option{shoal.WithStorage(w.store)}, options...)
	w.start()
	t.Cleanup(func() { require.NoError(t, w.single.Shutdown(context.Background())) })
	return w
}

// crashAll restarts all nodes with what they have stored.
func (w *operated) crashAll() {
	if w.cluster == nil {
		w.crash(0)
		return
	}
	for _, step := range []func(int){w.cluster.Kill, w.cluster.StartAgain, w.cluster.AwaitServing} {
		for i := range w.cluster.Nodes() {
			step(i)
		}
	}
}

// leaveDevices leaves so many hibernating sessions on node 1 that a message for all is a broadcast.
// Each has its own topic too.
func (w *operated) leaveDevices(opts ...option) {
	for i := range fanout.ManyRecipients {
		id := fmt.Sprint("d", i)
		c := w.connect(1, id, opts...)
		c.Subscribe(1, "all", id)
		c.Disconnect()
	}
	time.Sleep(3 * time.Second)
}

// gets lets a client return to node 0. It must get these payloads, and no others.
func (w *operated) gets(id string, payloads []string, opts ...option) {
	w.t.Helper()
	c := w.connect(0, id, opts...)
	for _, want := range payloads {
		require.Equal(w.t, want, string(c.Receive().Payload), id)
	}
	c.ExpectNoMessage(100 * time.Millisecond)
	c.Disconnect()
}

// queuedOn returns the queued messages of a node, among which a broadcast in the list counts once.
func (w *operated) queuedOn(i int) int { return w.node(i).Metrics().QueuedMessages }

func TestBroadcastsWaitInTheListThroughFaults(t *testing.T) {
	withLists(t, withRules(), func(t *testing.T, w *operated) {
		w.leaveDevices()
		w.publish(0, "all", "1")
		w.publish(0, "d0", "own")
		w.publish(0, "all", "2")
		require.Equal(t, 2+2, w.queuedOn(1), "d0 has taken one, and has its own")
		w.crash(1)
		w.gets("d1", strings.Fields("1 2"))
		w.publish(0, "all", "3")
		if w.cluster != nil {
			w.cluster.StartAgain(1)
			w.cluster.AwaitServing(1)
		}
		w.crashAll()
		w.publish(0, "all", "4")
		w.gets("d0", strings.Fields("1 own 2 3 4"))
		w.gets("d1", strings.Fields("3 4"))
		for i := 2; i < fanout.ManyRecipients; i++ {
			w.gets(fmt.Sprint("d", i), strings.Fields("1 2 3 4"))
		}
		if w.cluster == nil || longtest.Enabled(t) {
			time.Sleep(80 * time.Second) // copies may arrive for a minute after a failover
			require.Zero(t, w.queuedOn(0)+w.queuedOn(1)+w.queuedOn(2))
		}
	})
}

func TestBackupHasTheBroadcastsInTheList(t *testing.T) {
	withLists(t, withRules(allAreBroadcasts), func(t *testing.T, w *operated) {
		w.absent(1, "early", "all")
		w.absent(1, "other", "all")
		time.Sleep(time.Second)
		w.publish(0, "all", "1")
		w.absent(1, "late", "all")
		time.Sleep(time.Second)
		w.publish(0, "all", "2")
		var file bytes.Buffer
		_, err := w.node(0).Backup(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)
		require.Equal(t, 2, w.queuedOn(1), "the backup has left them in the list")

		restored := singleWith(t, withRules()())
		_, err = restored.single.Restore(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)
		restored.gets("early", strings.Fields("1 2"))
		restored.gets("late", strings.Fields("2"))
	})
}

// switchable denies all subscriptions while denies is set. It knows its users without a login.
type switchable struct {
	named
	denies atomic.Bool
}

func (r *switchable) Authorize(context.Context, *shoal.AccessRequest) error {
	if r.denies.Load() {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

func (*switchable) FindPrincipal(_ context.Context, p *shoal.Principal) (*shoal.Principal, error) {
	return p, nil
}

func TestBroadcastFollowsTheRightsAndSubscriptionsOfItsTime(t *testing.T) {
	longtest.SingleIfQuick(t)
	rights := new(switchable)
	options := func() []shoal.Option {
		return []shoal.Option{shoal.WithAuthenticator(rights), allAreBroadcasts}
	}
	withLists(t, options, func(t *testing.T, w *operated) {
		deny := func(denies bool) {
			rights.denies.Store(denies)
			for i := range 3 {
				w.node(i).InvalidateAuthorization()
			}
			time.Sleep(time.Second)
		}
		for id, filter := range map[string]string{"stays": "all", "leaves": "all", "joins": "other"} {
			c := w.connect(1, id, user(id))
			c.Subscribe(1, filter)
			c.Disconnect()
		}
		time.Sleep(time.Second)
		w.publish(0, "all", "1")
		w.crashAll()
		_, err := w.node(0).UnsubscribeClient(t.Context(), "leaves", "all")
		require.NoError(t, err)
		require.NoError(t, w.node(0).SubscribeClient(t.Context(), "joins",
			packets.Subscription{TopicFilter: "all", QoS: 1}))
		w.publish(0, "all", "2")
		time.Sleep(time.Second)
		deny(true)
		w.publish(0, "all", "denied")
		time.Sleep(time.Second)
		deny(false)
		w.publish(0, "all", "3")
		w.gets("stays", strings.Fields("1 2 3"), user("stays"))
		w.gets("leaves", strings.Fields("1"), user("leaves"))
		w.gets("joins", strings.Fields("2 3"), user("joins"))
	})
}

func TestSessionsTakeTheBroadcastsOfAListThatOverflows(t *testing.T) {
	longtest.SingleIfQuick(t)
	withLists(t, withRules(allAreBroadcasts), func(t *testing.T, w *operated) {
		w.absent(1, "a", "all")
		w.absent(1, "b", "all")
		time.Sleep(time.Second)
		all := mqtt.Numbered(50)
		w.publish(0, "all", all[:10]...)
		require.Equal(t, 10, w.queuedOn(1))
		w.publish(0, "all", all[10:]...)
		time.Sleep(time.Second)
		require.GreaterOrEqual(t, w.queuedOn(1), 2*len(all)-16, "at most 16 count once")
		require.LessOrEqual(t, w.queuedOn(1), 2*len(all)-8, "only the oldest have left the list")
		w.crash(1)
		w.gets("a", all)
		w.gets("b", all)
	})
}

func TestLimitOfAQueueAppliesToBroadcastsWhenItsSessionWakes(t *testing.T) {
	limits := shoal.WithLimits(shoal.Limits{QueuedMessages: 3, WhenFull: shoal.QueueDropNewest})
	withLists(t, withRules(allAreBroadcasts, limits), func(t *testing.T, w *operated) {
		listed := func() []int {
			return project(collect(t, w.node(0).Clients(t.Context(), shoal.ClientQuery{})),
				func(c shoal.Client) int { return c.Queued })
		}
		dropped := func() uint64 { return w.node(1).Metrics().Dropped[shoal.DropQueueFull] }
		w.absent(1, "a", "all")
		w.absent(1, "b", "all")
		w.absent(1, "c", "other")
		time.Sleep(time.Second)
		w.publish(0, "all", "1", "2")
		require.Equal(t, []int{2, 2, 0}, listed())
		w.publish(0, "all", "3", "4", "5")
		require.Equal(t, []int{3, 3, 0}, listed())
		require.Equal(t, 5, w.queuedOn(1), "a list of clients leaves them in the list")
		require.Zero(t, dropped())

		w.gets("a", strings.Fields("1 2 3"))
		require.EqualValues(t, 2, dropped())
		w.explains(to("b", "all"), "not_delivered queue_full", "3 messages")
		require.EqualValues(t, 2, dropped(), "nor does a look at a client take them")
		w.gets("b", strings.Fields("1 2 3"))
		require.EqualValues(t, 2, w.client(0, "b").Dropped)
		require.EqualValues(t, 4, dropped())
	})
}

func TestTenantPaysOnceForItsBroadcastsAndOnlyForThose(t *testing.T) {
	longtest.SingleIfQuick(t)
	const size, room = 10_000, 10
	options := func() []shoal.Option {
		manager, err := tenants.New(tenants.Config{Defaults: tenants.Limits{QueuedBytes: room * size}})
		require.NoError(t, err)
		return []shoal.Option{shoal.WithAuthenticator(tenantByName{}), shoal.WithHook(manager)}
	}
	withLists(t, options, func(t *testing.T, w *operated) {
		payloads := project(mqtt.Numbered(3*room), func(n string) string { return n + strings.Repeat(" ", size) })
		w.leaveDevices(user("calm"))
		w.leaveDevices(user("noisy"))
		w.publish(0, shoal.TenantPrefix("calm")+"all", payloads[:3]...)
		w.publish(0, shoal.TenantPrefix("noisy")+"all", payloads...)
		w.publish(0, shoal.TenantPrefix("calm")+"all", payloads[3])
		time.Sleep(time.Second)
		require.LessOrEqual(t, w.queuedOn(1), 4+room)
		require.GreaterOrEqual(t, w.node(1).Metrics().Dropped[shoal.DropBrokerFull],
			uint64(2*room*fanout.ManyRecipients))
		w.gets("d0", payloads[:4], user("calm"))
	})
}

// The failed node may have sent the first copy, so the repetition has DUP [MQTT-3.3.1-1], even if its
// exchange is over when the session takes it.
func TestRepeatedBroadcastHasDUPAfterAFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		options := withRules(allAreBroadcasts)()
		w := &operated{t: t, cluster: clustertest.New(t, 3,
			clustertest.WithBroker(func(int) []shoal.Option { return options }))}
		w.absent(1, "device", "all")
		w.connect(0, "publisher").Disconnect()
		w.crash(1)
		time.Sleep(10 * time.Second)
		repetition := &packets.Publish{TopicName: "all", QoS: 2, Dup: true, Payload: []byte("again")}
		require.False(t, w.connect(0, "publisher").PublishWith(repetition).IsError())
		time.Sleep(10 * time.Second)
		require.True(t, w.connect(0, "device").Receive().Dup)
	})
}
