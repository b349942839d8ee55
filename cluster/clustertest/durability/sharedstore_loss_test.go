//go:build integration

package durability_test

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// The shared store loses all its data. The nodes notice this and write everything that they have to
// the store again. When all nodes are restarted afterwards, no acknowledged message is missing.
// This is repeated several times.
func TestStoreLosesItsData(t *testing.T) {
	for name, lose := range map[string]func(s *clustertest.SharedStorage){
		"emptied": func(s *clustertest.SharedStorage) { s.Empty() },
		"restarted with nothing": func(s *clustertest.SharedStorage) {
			s.Fail(errors.New("connection refused"))
			s.Empty()
			time.Sleep(2 * time.Second)
			s.Fail(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				const clients = 6
				id := func(i int) string { return fmt.Sprint("s", i) }
				for i := range clients {
					sub := mqtt.Connect(t, c, i%3, id(i), mqtt.Clean, mqtt.Expiry(36000))
					sub.Subscribe(packets.QoS(1+i%2), "all")
					if i%2 == 0 {
						sub.Close()
					} else {
						sub.Disconnect()
					}
				}
				require.NoError(t, c.Node(2).Broker().Ban(t.Context(),
					shoal.Ban{ClientID: "banned"}))
				want := []string{}
				for round := range 3 {
					// the nodes serve, and have looked at the store once
					time.Sleep(2 * time.Second)
					pub := mqtt.Connect(t, c, round, "pub", mqtt.Clean)
					require.False(t, pub.PublishRetained(1, "r/kept", fmt.Sprint(round)).IsError())
					before := fmt.Sprint("before ", round)
					require.Equal(t, packets.Success, pub.Publish(2, "all", before))
					lose(s)
					at := fmt.Sprint("at once ", round)
					require.Equal(t, packets.Success, pub.Publish(1, "all", at))
					want = append(want, before, at)
					time.Sleep(5 * time.Second)
					restartAll(c)
					for node := range 3 {
						list, err := c.Node(node).Broker().Retained("r/#")
						require.NoError(t, err)
						require.Len(t, list, 1)
						require.Equal(t, fmt.Sprint(round), string(list[0].Payload))
						require.Len(t, c.Node(node).Broker().Bans(), 1)
					}
				}
				for i := range clients {
					sub := mqtt.Connect(t, c, (i+1)%3, id(i), mqtt.Expiry(36000))
					require.True(t, sub.Ack.SessionPresent, "client %d", i)
					for _, payload := range want {
						require.Equal(t, payload, string(sub.Receive().Payload), "client %d", i)
					}
					sub.ExpectNoMessage(time.Second)
				}
			})
		})
	}
}

// If the store fails now and then but keeps its data, the nodes do not take this for a loss of
// data.
func TestFailuresAreNoLoss(t *testing.T) {
	log := new(lines)
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Expiry(3600)).Subscribe(1, "t")
		time.Sleep(5 * time.Second)
		for range 5 {
			s.Hang()
			time.Sleep(7 * time.Second)
			s.Resume()
			time.Sleep(3 * time.Second)
			s.Fail(errors.New("connection refused"))
			time.Sleep(3 * time.Second)
			s.Fail(nil)
			time.Sleep(3 * time.Second)
		}
		require.NotContains(t, log.String(), "THE STORE HAS LOST DATA")
	}, clustertest.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
}

// A replica that takes over may lack the last writes, which the nodes still have in memory. They
// write them again, and report a loss only if more is missing.
func TestLastWritesAreNoLoss(t *testing.T) {
	log := new(lines)
	withStore(t, func(t *testing.T, _ *clustertest.Cluster, s *clustertest.SharedStorage) {
		goBack := func(by time.Duration) {
			time.Sleep(5 * time.Second)
			restore := s.Backup()
			time.Sleep(by)
			restore()
			time.Sleep(3 * time.Second)
		}
		goBack(1500 * time.Millisecond)
		require.Contains(t, log.String(), "the store gets the data of this node again")
		require.NotContains(t, log.String(), "THE STORE HAS LOST DATA")
		goBack(10 * time.Second)
		require.Contains(t, log.String(), "THE STORE HAS LOST DATA")
	}, clustertest.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
}

// lines contains the log of the nodes.
type lines struct {
	mu  sync.Mutex
	buf strings.Builder
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// The store loses only its last writes, like a Redis server whose replica takes over, or with
// appendfsync everysec. The nodes notice this as well, and write the lost messages again.
func TestStoreLosesItsLastWrites(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Expiry(3600)).Subscribe(1, "t")
		mqtt.Connect(t, c, 0, "x", mqtt.Expiry(3600)).Close()
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		time.Sleep(3 * time.Second)
		restore := s.Backup()
		require.Equal(t, packets.Success, pub.Publish(1, "t", "m"))
		restore()
		time.Sleep(10 * time.Second)
		c.Kill(0)
		time.Sleep(10 * time.Second)
		x := mqtt.Connect(t, c, 2, "x", mqtt.Expiry(3600))
		require.True(t, x.Ack.SessionPresent)
		require.Equal(t, "m", string(x.Receive().Payload))
	})
}

// A node that stops just after the store has lost its data writes its sessions again first.
func TestNodeStopsAfterTheStoreHasLostItsData(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		leaveSession(t, c)
		time.Sleep(2 * time.Second)
		acknowledge(t, c, 1, "m")
		s.Empty()
		c.Stop(0)
		time.Sleep(5 * time.Second)
		requireAcknowledged(t, c, 1, "m")
	})
}

// volatileStore is a shared store without an append-only file.
type volatileStore struct {
	shoal.FencedStorage
	shoal.RunTeller
}

func (volatileStore) Volatile() bool { return true }

// A machine with the store and a node restarts, so nobody can write that node's sessions again.
func TestClientsAreToldIfTheStoreGoesBackWithTheirNode(t *testing.T) {
	for after, isPresent := range map[time.Duration]bool{0: false, time.Minute: true} {
		synctest.Test(t, func(t *testing.T) {
			shared := clustertest.NewSharedStorage()
			c := clustertest.New(t, 3, clustertest.WithBroker(func(i int) []shoal.Option {
				s := shared.Storage(fmt.Sprint(i))
				return []shoal.Option{shoal.WithAnonymous(), shoal.WithStorage(volatileStore{s, s.(shoal.RunTeller)})}
			}))
			for node, id := range []string{"x", "y"} {
				mqtt.Connect(t, c, node, id, mqtt.Clean, mqtt.Expiry(3600)).Subscribe(1, "t")
				mqtt.Connect(t, c, node, id, mqtt.Expiry(3600)).Close()
			}
			pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
			require.Equal(t, packets.Success, pub.Publish(1, "t", "early"))
			time.Sleep(3 * time.Second)
			restore := shared.Backup()
			require.Equal(t, packets.Success, pub.Publish(1, "t", "late"))
			if after == 0 {
				c.Kill(0)
			}
			restore()
			if after > 0 {
				time.Sleep(after)
				c.Kill(0)
			}
			time.Sleep(time.Minute)
			x, y := mqtt.Connect(t, c, 2, "x", mqtt.Expiry(3600)), mqtt.Connect(t, c, 2, "y", mqtt.Expiry(3600))
			require.Equal(t, isPresent, x.Ack.SessionPresent)
			require.Equal(t, "early", string(x.Receive().Payload))
			require.True(t, y.Ack.SessionPresent, "its node has written it again")
		})
	}
}
