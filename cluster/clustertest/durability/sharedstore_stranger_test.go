//go:build integration

package durability_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/replicatest"
	"github.com/shoalmq/shoal/packets"
)

// acknowledge has a node acknowledge a message for the session of leaveSession, a retained message
// and a record of a table.
func acknowledge(t *testing.T, c *clustertest.Cluster, node int, payload string) {
	t.Helper()
	pub := mqtt.Connect(t, c, node, "pub", mqtt.Clean)
	require.Equal(t, packets.Success, pub.Publish(1, "t", payload))
	require.False(t, pub.PublishRetained(1, "r", payload).IsError())
	pub.Disconnect()
	_, err := c.Node(node).Broker().Table("users").Put(t.Context(), shoal.Record{Key: payload})
	require.NoError(t, err)
}

// requireAcknowledged requires that a node has just the payloads of some calls of acknowledge.
func requireAcknowledged(t *testing.T, c *clustertest.Cluster, node int, payloads ...string) {
	t.Helper()
	sub := mqtt.Connect(t, c, node, "sub", mqtt.Expiry(3600))
	require.True(t, sub.Ack.SessionPresent)
	for _, payload := range payloads {
		sub.ExpectPublish("t", payload)
		_, err := c.Node(node).Broker().Table("users").Get(t.Context(), payload)
		require.NoError(t, err)
	}
	sub.ExpectNoMessage(time.Second)
	sub.Subscribe(0, "r")
	sub.ExpectPublish("r", payloads[len(payloads)-1])
}

// requireOneCluster requires that all nodes serve, as members of the same cluster.
func requireOneCluster(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	for node := range c.Nodes() {
		require.NoError(t, readyWithin(c, node, time.Second), "node %d", node)
		members, _ := c.Node(node).Broker().Members()
		require.Len(t, members, c.Nodes(), "node %d", node)
	}
	require.NoError(t, replicatest.Compare(c))
}

// replaceByNewCluster kills all replicas, and starts the first one again. It has only the store.
func replaceByNewCluster(c *clustertest.Cluster) {
	for node := range c.Nodes() {
		c.Kill(node)
	}
	c.Restart(0)
}

// storeHistory is a way in which a store loses the message "lost". It is called before that message,
// and its result after it.
type storeHistory func(*testing.T, *clustertest.Cluster, *clustertest.SharedStorage) func()

var storeHistories = map[string]storeHistory{
	"empty": func(_ *testing.T, _ *clustertest.Cluster, s *clustertest.SharedStorage) func() {
		return s.Empty
	},
	"older copy": func(_ *testing.T, _ *clustertest.Cluster, s *clustertest.SharedStorage) func() {
		defer time.Sleep(5 * time.Second)
		return s.Backup()
	},
	"only the last commits": func(_ *testing.T, _ *clustertest.Cluster, s *clustertest.SharedStorage) func() {
		return s.Backup()
	},
	"copy of the cluster before": func(_ *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) func() {
		restore := s.Backup()
		replaceByNewCluster(c)
		c.Restart(1)
		c.Restart(2)
		return restore
	},
}

// newcomers are the ways in which a node starts that has the store to itself. Each function gets a
// node that has not run yet, and returns when that serves.
var newcomers = map[string]func(c *clustertest.Cluster, node int){
	"plain": (*clustertest.Cluster).Restart,
	"clock behind": func(c *clustertest.Cluster, node int) {
		c.SetClock(node, -time.Hour)
		c.Restart(node)
	},
	"clock ahead": func(c *clustertest.Cluster, node int) {
		c.SetClock(node, time.Hour)
		c.Restart(node)
	},
	"many crashes": crashOften,
}

// crashOften lets a node found more clusters than the store lists.
func crashOften(c *clustertest.Cluster, node int) {
	c.Restart(node)
	for range 18 {
		c.Kill(node)
		c.Restart(node)
	}
}

// The store loses data, and a new replica reaches it so long before the others that it founds a
// cluster. The working cluster keeps its clients and its data, and the new replica joins it.
func TestWorkingClusterOutlastsAStranger(t *testing.T) {
	for name, history := range storeHistories {
		for how, begin := range newcomers {
			t.Run(name+"/"+how, func(t *testing.T) {
				if how != "plain" && name != "empty" {
					longtest.Only(t, "each newcomer with each history")
				}
				synctest.Test(t, func(t *testing.T) { outlastStranger(t, history, begin, how != "plain") })
			})
		}
	}
}

// outlastStranger is one case of that test. If blind is set, the cluster does not even read the store
// between the loss and its return.
func outlastStranger(t *testing.T, history storeHistory, begin func(*clustertest.Cluster, int), blind bool) {
	t.Helper()
	s := clustertest.NewSharedStorage()
	c := clustertest.New(t, 3, disposables(s)...)
	leaveSession(t, c)
	time.Sleep(2 * time.Second)
	lose := history(t, c, s)
	acknowledge(t, c, 1, "lost")
	stays := mqtt.Connect(t, c, 2, "stays", mqtt.Clean)
	for node := range 3 {
		s.Hold(c.Node(node).Name)
	}
	join := func() {}
	if blind {
		join = s.Split("c01", "c02", "c03")
	}
	lose()
	stranger := c.AddStopped()
	begin(c, stranger)
	intruder := mqtt.Connect(t, c, stranger, "sub", mqtt.Clean, mqtt.Expiry(3600))
	require.False(t, intruder.PublishRetained(1, "r", "of the stranger").IsError())
	join()
	s.Resume()

	time.Sleep(6 * time.Second)
	requireOneCluster(t, c)
	require.True(t, stays.Connected())
	require.False(t, intruder.Connected())
	acknowledge(t, c, stranger, "later")
	replaceByNewCluster(c)
	requireAcknowledged(t, c, 0, "lost", "later")
}

// A cluster keeps its age, although each of its nodes has been replaced since the stranger started.
func TestClusterKeepsItsAgeThroughARoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clustertest.NewSharedStorage()
		c := clustertest.New(t, 3, disposables(s)...)
		leaveSession(t, c)
		time.Sleep(time.Minute)
		join := s.Split("c01", "c02", "c03")
		s.Empty()
		stranger := c.AddStopped()
		c.Network().Host(c.Node(stranger).Host())
		c.Partition([]int{0, 1, 2}, []int{stranger})
		newcomers["clock behind"](c, stranger)
		time.Sleep(20 * time.Second)
		for node := range 3 {
			c.Stop(node)
			c.Restart(node)
		}
		acknowledge(t, c, 1, "m")
		join()
		c.Heal()

		time.Sleep(10 * time.Second)
		requireOneCluster(t, c)
		requireAcknowledged(t, c, 0, "m")
	})
}

// The same holds for named nodes. These found a cluster on an empty store at once, and the
// stranger stops, because it cannot join.
func TestNamedNodesOutlastAStranger(t *testing.T) {
	for _, test := range []struct {
		held     time.Duration
		newcomer string
	}{{0, "plain"}, {15 * time.Second, "plain"}, {0, "clock behind"}} {
		synctest.Test(t, func(t *testing.T) {
			s := clustertest.NewSharedStorage()
			blue := clustertest.New(t, 3, clustertest.WithSharedStorage(s), clustertest.WithDisk())
			leaveSession(t, blue)
			acknowledge(t, blue, 1, "lost")
			green := clustertest.New(t, 0, clustertest.WithSharedStorage(s),
				clustertest.WithConfig(func(_ int, c *cluster.Config) { c.Bootstrap = true }))
			for node := range 3 {
				s.Hold(blue.Node(node).Name)
				green.AddStopped() // it would have the name of a node that is held
			}
			time.Sleep(test.held)
			s.Empty()
			stranger := green.AddStopped()
			newcomers[test.newcomer](green, stranger)
			mqtt.Connect(t, green, stranger, "sub", mqtt.Clean, mqtt.Expiry(3600))
			s.Resume()

			time.Sleep(6 * time.Second)
			require.ErrorContains(t, readyWithin(green, stranger, time.Second), "another cluster has the store")
			acknowledge(t, blue, 2, "later")
			for node := range 3 {
				blue.Kill(node)
			}
			for node := range 3 {
				blue.StartAgain(node)
			}
			blue.AwaitServing(0)
			requireAcknowledged(t, blue, 0, "lost", "later")
		})
	}
}

// A cluster that has its majority does end for a cluster that has all its writes.
func TestWorkingClusterEndsForItsSuccessor(t *testing.T) {
	intact := func(*clustertest.SharedStorage) {}
	plain := newcomers["plain"]
	for name, test := range map[string]struct {
		before func(*clustertest.SharedStorage)
		begin  func(c *clustertest.Cluster, node int)
	}{
		"plain":              {intact, plain},
		"after a restart":    {func(s *clustertest.SharedStorage) { s.Backup()() }, plain},
		"after lost data":    {func(s *clustertest.SharedStorage) { s.Empty(); time.Sleep(3 * time.Second) }, plain},
		"clock behind":       {intact, newcomers["clock behind"]},
		"after many crashes": {intact, crashOften},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := clustertest.NewSharedStorage()
				c := clustertest.New(t, 3, disposables(s)...)
				leaveSession(t, c)
				time.Sleep(10 * time.Second)
				acknowledge(t, c, 1, "first")
				test.before(s)
				for node := range 3 {
					s.Hold(c.Node(node).Name)
				}
				successor := c.AddStopped()
				test.begin(c, successor)
				acknowledge(t, c, successor, "second")
				s.Resume()

				time.Sleep(6 * time.Second)
				requireOneCluster(t, c)
				requireAcknowledged(t, c, 0, "first", "second")
			})
		})
	}
}

// A replica that finds an empty store gives a working cluster the time to come back to it.
func TestReplicaWatchesAnEmptyStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(lines)
		s := clustertest.NewSharedStorage()
		c := clustertest.New(t, 3,
			append(disposables(s), clustertest.WithLogger(slog.New(slog.NewTextHandler(log, nil))))...)
		require.Contains(t, log.String(), "the store is empty")
		for node := range 3 {
			s.Hold(c.Node(node).Name)
		}
		s.Empty()
		c.StartAgain(c.AddStopped())
		require.ErrorContains(t, readyWithin(c, 3, 8*time.Second), "the store is empty")
		s.Resume()
		c.AwaitServing(3)
		requireOneCluster(t, c)
	})
}

// A partition gives the store two primaries, and cuts one replica off from the others.
func TestMajorityWinsAPartitionOfTheStore(t *testing.T) {
	for name, test := range map[string]struct {
		onOldPrimary []string
		lasts        time.Duration
		founds       bool
	}{
		"minority on the old primary": {[]string{"c01"}, 25 * time.Second, false},
		"for a long time":             {[]string{"c01"}, kv.IsolationLimit + 5*time.Second, true},
		"majority on the old primary": {[]string{"c02", "c03"}, 25 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			if test.lasts > time.Minute {
				longtest.Only(t, "five minutes of virtual time")
			}
			synctest.Test(t, func(t *testing.T) {
				s := clustertest.NewSharedStorage()
				c := clustertest.New(t, 3, disposables(s)...)
				sub := mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(3600))
				sub.Subscribe(1, "t")
				sub.Disconnect()
				time.Sleep(2 * time.Second)
				c.Partition([]int{0}, []int{1, 2})
				join := s.Split(test.onOldPrimary...)
				time.Sleep(test.lasts)
				if test.founds {
					require.NoError(t, readyWithin(c, 0, time.Second))
				} else {
					require.ErrorContains(t, readyWithin(c, 0, time.Second), "lost all its replicas")
				}
				var want []string
				for i := range 3 {
					want = append(want, fmt.Sprint("of the majority ", i))
					acknowledge(t, c, 2, want[i])
				}
				join()
				c.Heal()

				time.Sleep(10 * time.Second)
				requireOneCluster(t, c)
				replaceByNewCluster(c)
				requireAcknowledged(t, c, 0, want...)
			})
		})
	}
}

// A writer of which the store has no record has raised the fence of a session.
func TestClusterTakesBackAFence(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		leaveSession(t, c)
		acknowledge(t, c, 1, "first")
		_, err := s.Storage("other").CommitFenced(t.Context(), []shoal.Op{{Space: "session/sub"}},
			map[string]shoal.Fence{"session/sub": {Epoch: 1<<41 - 1}})
		require.NoError(t, err)
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		require.True(t, pub.Publish(1, "t", "refused").IsError())
		time.Sleep(3 * time.Second)
		acknowledge(t, c, 1, "second")
		restartAll(c)
		requireAcknowledged(t, c, 0, "first", "refused", "second")
	})
}

// A primary that is cut off confirms a write after it has waited for its replicas. By then, a node
// on its side has lost its sessions to the majority, and must not acknowledge the message.
func TestNodeOutsideTheMajorityAcknowledgesNothing(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		leaveSession(t, c)
		time.Sleep(2 * time.Second)
		c.Partition([]int{0}, []int{1, 2})
		defer s.Split("c01")()
		s.Hold("c01")
		time.AfterFunc(2*time.Second, s.Resume)
		ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		defer cancel()
		require.Error(t, c.Node(0).Broker().Publish(ctx, shoal.Message{TopicName: "t", QoS: 1}))
	})
}

// The partition ends before the old primary learns that it is none. The replica on its side joins
// again, and gets sessions. It must not read them from there.
func TestReplicaReturnsWithTheOldPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clustertest.NewSharedStorage()
		c := clustertest.New(t, 3, disposables(s)...)
		leaveSession(t, c)
		time.Sleep(2 * time.Second)
		c.Partition([]int{0}, []int{1, 2})
		join := s.Split("c01")
		time.Sleep(5 * time.Second)
		acknowledge(t, c, 2, "m")
		c.Heal()
		time.Sleep(5 * time.Second)
		require.ErrorContains(t, readyWithin(c, 0, time.Second), "a former primary")
		c.Stop(1)
		c.Stop(2)
		time.Sleep(2 * time.Second)
		join()
		c.AwaitServing(0)
		requireAcknowledged(t, c, 0, "m")
	})
}
