package tenants_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/presence"
	"github.com/shoalmq/shoal/storage/memory"
)

// database keeps the last event of each client, and outlives the brokers.
type database struct {
	t    *testing.T
	down atomic.Bool

	mu     sync.Mutex
	rows   map[string]presence.Event
	events []presence.Event
}

func newDatabase(t *testing.T) *database {
	return &database{t: t, rows: make(map[string]presence.Event)}
}

func (d *database) save(_ context.Context, e presence.Event) error {
	if d.down.Load() {
		return errors.New("connection refused")
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	assert.GreaterOrEqual(d.t, e.Number, d.rows[e.ClientID].Number, "%+v", e)
	if e.Number > d.rows[e.ClientID].Number {
		d.rows[e.ClientID] = e
		d.events = append(d.events, e)
	}
	return nil
}

func (d *database) known(context.Context) (map[string]uint64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	numbers := make(map[string]uint64)
	for id, e := range d.rows {
		if e.Online {
			numbers[id] = e.Number
		}
	}
	return numbers, nil
}

// view returns the node of each client that is online, and the reason of the others.
func (d *database) view() map[string]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	view := make(map[string]string)
	for id, e := range d.rows {
		view[id] = string(e.Reason)
		if e.Online {
			view[id] = "@" + e.Node
		}
	}
	return view
}

// expect compares the view after some time.
func (d *database) expect(after time.Duration, want map[string]string) {
	d.t.Helper()
	time.Sleep(after)
	require.Equal(d.t, want, d.view())
}

// application tracks presence, and saves it with a watcher.
func (d *database) application(o presence.WatchOptions, opts ...shoal.Option) clustertest.Application {
	tracker := presence.New(presence.Config{Publish: true, Logger: quiet})
	return clustertest.Application{
		Options: append(opts, shoal.WithAnonymous(), shoal.WithHook(tracker)),
		Run: func(ctx context.Context, b *shoal.Broker) error {
			var wg sync.WaitGroup
			defer wg.Wait()
			wg.Go(func() { assert.NoError(d.t, tracker.Run(ctx, b)) })
			return tracker.Watch(ctx, o, d.save)
		},
	}
}

// watchInCluster runs a test with three nodes that have one watcher together.
func watchInCluster(t *testing.T, fn func(t *testing.T, c *clustertest.Cluster, d *database),
	opts ...clustertest.Option,
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		d := newDatabase(t)
		fn(t, clustertest.New(t, 3, append(opts,
			clustertest.WithApplication(func(int) clustertest.Application {
				return d.application(presence.WatchOptions{Name: "database"})
			}))...), d)
	})
}

func connect(t *testing.T, conn net.Conn, id string) *mqtttest.Client {
	t.Helper()
	cl := mqtttest.New(t, conn, packets.V5)
	cl.Timeout = 20 * time.Second
	cl.Connect(&packets.Connect{
		ClientID: id, UserName: packets.Some("ann"),
		Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(3600))},
	})
	return cl
}

func TestReasonsOfPresence(t *testing.T) {
	watchInCluster(t, func(t *testing.T, c *clustertest.Cluster, d *database) {
		long := strings.Repeat("é", 2000)
		polite, lost := connect(t, c.Dial(t, 0), "polite"), connect(t, c.Dial(t, 1), "lost")
		connect(t, c.Dial(t, 2), "kicked")
		connect(t, c.Dial(t, 2), long)
		mqtttest.New(t, c.Dial(t, 2), packets.V311).Connect(&packets.Connect{ClientID: "silent", KeepAlive: 4})
		d.expect(3*time.Second, map[string]string{
			"polite": "@c01", "lost": "@c02", "kicked": "@c03", "silent": "@c03", long: "@c03",
		})
		polite.Disconnect()
		lost.Close()
		require.NoError(t, c.Node(0).Broker().Disconnect(t.Context(), "kicked", shoal.DisconnectOptions{}))
		d.expect(6*time.Second, map[string]string{
			"polite": "disconnected", "lost": "connection_lost", "kicked": "closed",
			"silent": "keep_alive_timeout", long: "@c03",
		})
		require.Equal(t, "ann", d.rows["lost"].User)
	})
}

// A takeover is one event, on the same node and on another one, however fast they follow.
func TestTakeoverIsNeverOffline(t *testing.T) {
	watchInCluster(t, func(t *testing.T, c *clustertest.Cluster, d *database) {
		time.Sleep(3 * time.Second)
		for i := range 30 {
			node := i * i / 3 % 3
			connect(t, c.Dial(t, node), "device")
			time.Sleep(time.Duration(i%4) * 40 * time.Millisecond)
			if i%5 == 4 {
				d.expect(3*time.Second, map[string]string{"device": "@" + c.Node(node).Name})
			}
		}
		for _, e := range d.events {
			require.True(t, e.Online, "%+v", e)
		}
	})
}

// Each node fails in turn, so one of them has the watcher.
func TestClientsOfAFailedNodeGoOffline(t *testing.T) {
	watchInCluster(t, func(t *testing.T, c *clustertest.Cluster, d *database) {
		for node := range 3 {
			connect(t, c.Dial(t, node), "stays")
			connect(t, c.Dial(t, node), "moves")
			time.Sleep(3 * time.Second)
			c.Kill(node)
			next := (node + 1) % 3
			for members := 3; members == 3; time.Sleep(10 * time.Millisecond) {
				names, _ := c.Node(next).Broker().Members()
				members = len(names)
			}
			d.expect(time.Second, map[string]string{"stays": "node_down", "moves": "node_down"})
			connect(t, c.Dial(t, next), "moves")
			c.Restart(node)
			d.expect(time.Second, map[string]string{"stays": "node_down", "moves": "@" + c.Node(next).Name})
		}
	})
}

func TestPresenceInAPartition(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	watchInCluster(t, func(t *testing.T, c *clustertest.Cluster, d *database) {
		for node := range 3 {
			other := (node + 1) % 3
			connect(t, c.Dial(t, node), "device")
			time.Sleep(3 * time.Second)
			c.Partition([]int{node}, []int{other, (node + 2) % 3})
			time.Sleep(4 * time.Second)
			connect(t, c.Dial(t, other), "device")
			time.Sleep(time.Duration(node) * 5 * time.Second)
			c.Heal()
			d.expect(20*time.Second, map[string]string{"device": "@" + c.Node(other).Name})
		}
	})
}

func TestAllNodesAreKilled(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	for name, store := range map[string]func() clustertest.Option{
		"disk":  clustertest.WithDisk,
		"store": func() clustertest.Option { return clustertest.WithSharedStorage(clustertest.NewSharedStorage()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDatabase(t)
				c := clustertest.New(t, 3, store(), clustertest.WithApplication(func(int) clustertest.Application {
					return d.application(presence.WatchOptions{Name: "database"})
				}))
				for node := range 3 {
					connect(t, c.Dial(t, node), fmt.Sprint(node))
				}
				time.Sleep(3 * time.Second)
				for node := range 3 {
					c.Kill(node)
				}
				for node := range 3 {
					c.StartAgain(node)
				}
				c.AwaitServing(1)
				connect(t, c.Dial(t, 1), "0")
				d.expect(30*time.Second, map[string]string{"0": "@c02", "1": "node_down", "2": "node_down"})
			})
		})
	}
}

// single starts a single broker with an application. kill ends the application first.
func single(t *testing.T, app clustertest.Application) (dial func(id string) *mqtttest.Client, kill func()) {
	t.Helper()
	b, err := shoal.New(append(app.Options, shoal.WithLogger(quiet))...)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { assert.ErrorIs(t, app.Run(ctx, b), context.Canceled) })
	require.NoError(t, b.Start(ctx))
	kill = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		require.NoError(t, b.Shutdown(context.Background()))
	})
	t.Cleanup(kill)
	return func(id string) *mqtttest.Client {
		conn, err := b.Dial(ctx)
		require.NoError(t, err)
		return connect(t, conn, id)
	}, kill
}

// lasting is a store that outlives its broker.
type lasting struct{ shoal.Storage }

func (lasting) Close() error { return nil }

func TestRestartOfASingleBroker(t *testing.T) {
	for want, stored := range map[string]bool{"node_down": true, "unknown": false} {
		synctest.Test(t, func(t *testing.T) {
			d := newDatabase(t)
			o := presence.WatchOptions{}
			var opts []shoal.Option
			if stored {
				opts = append(opts, shoal.WithStorage(lasting{memory.New()}))
			} else {
				o.Known = d.known
			}
			dial, kill := single(t, d.application(o, opts...))
			dial("gone")
			dial("back")
			d.expect(time.Second, map[string]string{"gone": "@", "back": "@"})
			kill()
			dial, _ = single(t, d.application(o, opts...))
			dial("back")
			d.expect(time.Second, map[string]string{"gone": want, "back": "@"})
		})
	}
}

// The database is down for longer than the records of offline clients are kept.
func TestSlowWatcherEndsWithTheTruth(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	synctest.Test(t, func(t *testing.T) {
		d := newDatabase(t)
		dial, _ := single(t, d.application(presence.WatchOptions{Prefix: "sensor-"}))
		leaves, flaps := dial("sensor-leaves"), dial("sensor-flaps")
		dial("other")
		d.expect(time.Second, map[string]string{"sensor-leaves": "@", "sensor-flaps": "@"})
		d.down.Store(true)
		flaps.Close()
		time.Sleep(time.Second)
		leaves.Close()
		began := time.Now()
		for i := range 100 {
			dial(fmt.Sprint("sensor-", i)).Disconnect()
		}
		dial("sensor-flaps")
		require.Zero(t, time.Since(began), "a client has waited")
		time.Sleep(2 * time.Hour)
		dial("sensor-new")
		time.Sleep(5 * time.Minute)
		d.down.Store(false)
		d.expect(10*time.Second, map[string]string{
			"sensor-leaves": "unknown", "sensor-flaps": "@", "sensor-new": "@",
		})
	})
}

func TestFullTableStillLetsClientsGoOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDatabase(t)
		app := d.application(presence.WatchOptions{}, shoal.WithTableLimit(150))
		var broker atomic.Pointer[shoal.Broker]
		run := app.Run
		app.Run = func(ctx context.Context, b *shoal.Broker) error {
			broker.Store(b)
			return run(ctx, b)
		}
		dial, _ := single(t, app)
		first := dial("first")
		d.expect(time.Second, map[string]string{"first": "@"})
		dial("second")
		first.Close()
		d.expect(10*time.Second, map[string]string{"first": "connection_lost"})
		status, err := broker.Load().ClusterStatus(t.Context())
		require.NoError(t, err)
		require.Equal(t, shoal.HealthDegraded, status.Health)
		require.Contains(t, strings.Join(status.Problems, "\n"), "raise WithTableLimit")
	})
}

// A restore deletes the records of clients that have connected since the backup.
func TestConnectedClientsAreOnlineAfterARestore(t *testing.T) {
	watchInCluster(t, func(t *testing.T, c *clustertest.Cluster, d *database) {
		b := c.Node(0).Broker()
		var backup bytes.Buffer
		_, err := b.Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		want := make(map[string]string)
		for node := range 3 {
			id := fmt.Sprint("device", node)
			mqtttest.New(t, c.Dial(t, node), packets.V311).Connect(&packets.Connect{ClientID: id, CleanStart: true})
			want[id] = "@" + c.Node(node).Name
		}
		for range 2 {
			d.expect(3*time.Second, want)
			_, err = b.Restore(t.Context(), bytes.NewReader(backup.Bytes()), shoal.BackupOptions{Replace: true})
			require.NoError(t, err)
		}
		d.expect(3*time.Second, want)
	})
}

func TestMessagesOfPresence(t *testing.T) {
	watchInCluster(t, func(t *testing.T, c *clustertest.Cluster, _ *database) {
		sub, all := connect(t, c.Dial(t, 0), "sub"), connect(t, c.Dial(t, 0), "all")
		time.Sleep(3 * time.Second)
		sub.Subscribe(1, "$presence/#")
		all.Subscribe(1, "#", "+/#", "$SYS/presence/#")
		forger := mqtttest.New(t, c.Dial(t, 1), packets.V5)
		forger.Connect(&packets.Connect{
			ClientID: "a/+", Will: &packets.Will{TopicName: "$presence/sub", QoS: 1},
		})
		require.Equal(t, packets.NotAuthorized, forger.Publish(1, "$presence/sub", "{}"))
		require.Equal(t, packets.NotAuthorized, forger.Publish(1, "$delayed/1/$presence/sub", "{}"))
		for _, reason := range []presence.Reason{presence.Connected, presence.ConnectionLost} {
			p := sub.NextPublish()
			require.Equal(t, "$presence/a%2F%2B", p.TopicName)
			var e presence.Event
			require.NoError(t, json.Unmarshal(p.Payload, &e))
			require.Equal(t, presence.Event{
				ClientID: "a/+", Online: reason == presence.Connected, Node: "c02", Time: e.Time,
				Reason: reason, Number: e.Number,
			}, e)
			forger.Close()
		}
		all.ExpectNothing(15 * time.Second)

		// Another node goes on with the publishing, and repeats nothing.
		for node := range 3 {
			sub.Disconnect()
			time.Sleep(15 * time.Second)
			c.Kill(node)
			c.Restart(node)
			sub = connect(t, c.Dial(t, (node+1)%3), "sub")
			time.Sleep(15 * time.Second)
			sub.Quiesce()
			for _, p := range sub.Stashed() {
				require.NotEqual(t, "$presence/a%2F%2B", p.TopicName)
			}
		}
	}, clustertest.WithBroker(func(int) []shoal.Option {
		accept := func(context.Context, string, *shoal.PublishEvent) error { return nil }
		return []shoal.Option{shoal.WithPublishHandler("$delayed", accept)}
	}))
}

func TestManyClientsOfAKilledNode(t *testing.T) {
	watchInCluster(t, func(t *testing.T, c *clustertest.Cluster, d *database) {
		want := make(map[string]string)
		for i := range longtest.Or(t, 100, 6000) {
			id := fmt.Sprint(i)
			mqtttest.New(t, c.Dial(t, 1), packets.V311).Connect(&packets.Connect{ClientID: id, CleanStart: true})
			want[id] = "node_down"
		}
		time.Sleep(3 * time.Second)
		c.Kill(1)
		time.Sleep(5 * time.Second)
		require.True(t, maps.Equal(want, d.view()))
	})
}

func TestMistakesWithPresence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := presence.New(presence.Config{})
		_, err := tracker.Get(t.Context(), "device")
		require.ErrorContains(t, err, "shoal.WithHook")
		soon, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = tracker.Get(soon, "device")
		require.ErrorContains(t, err, "shoal.WithHook")

		b, err := shoal.New(shoal.WithAnonymous(), shoal.WithHook(tracker))
		require.NoError(t, err)
		require.ErrorContains(t, presence.New(presence.Config{}).Run(soon, b), "shoal.WithHook")
		var wg sync.WaitGroup
		wg.Go(func() { assert.NoError(t, tracker.Run(t.Context(), b)) })
		synctest.Wait()
		require.NoError(t, b.Start(t.Context()))
		e, err := tracker.Get(t.Context(), "device")
		require.NoError(t, err)
		require.Equal(t, presence.Event{ClientID: "device", Reason: presence.Unknown}, e)
		require.ErrorIs(t, tracker.Run(t.Context(), b), shoal.ErrStarted)
		save := newDatabase(t).save
		require.ErrorContains(t, tracker.Watch(t.Context(), presence.WatchOptions{Name: "a b"}, save), "a b")

		wg.Go(func() {
			err := tracker.Watch(t.Context(), presence.WatchOptions{Name: "ab"}, save)
			assert.ErrorIs(t, err, shoal.ErrClosed)
		})
		time.Sleep(time.Second)
		require.NoError(t, b.Shutdown(t.Context()))
		wg.Wait()
	})
}
