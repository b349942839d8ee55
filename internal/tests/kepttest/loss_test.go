package kepttest

import (
	"bytes"
	"context"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

func TestSessionWithAHoleIsNotPresent(t *testing.T) {
	ways := map[string]func(*system) (node int){
		"at once":         func(*system) int { return 0 },
		"when it sleeps":  func(*system) int { time.Sleep(20 * time.Second); return 0 },
		"on another node": func(*system) int { return 2 },
		"after a failure": func(s *system) int { s.fail(); return 2 },
	}
	for name, way := range ways {
		t.Run(name, func(t *testing.T) {
			everywhere(t, with(shortQueues), func(t *testing.T, s *system) {
				s.leave("backend", "t")
				s.leave("member", "$share/workers/t")
				s.leave("other", "u")
				s.publish(11, 0)
				node := way(s)
				require.True(t, s.connect(node, "other").Ack.SessionPresent)
				for _, id := range []string{"backend", "member"} {
					c := s.connect(node, id)
					require.False(t, c.Ack.SessionPresent, id)
					requireNumbers(t, c, 10)
					c.Disconnect()
				}

				s.publish(3, 0)
				node = way(s)
				for _, id := range []string{"backend", "member"} {
					c := s.connect(node, id)
					require.True(t, c.Ack.SessionPresent, "%s has been told", id)
					requireNumbers(t, c, 3)
				}
			})
		})
	}
}

func TestLossIsToldUntilTheClientHasHadAConnAck(t *testing.T) {
	everywhere(t, with(shortQueues), func(t *testing.T, s *system) {
		s.leave("backend", "t")
		s.publish(11, 0)
		for node := range 3 {
			c := s.connect(node, "backend")
			require.False(t, c.Ack.SessionPresent)
			c.Close()
		}
	})
}

func TestBackupHasTheLoss(t *testing.T) {
	var backup bytes.Buffer
	alone(t, with(shortQueues), func(t *testing.T, s *system) {
		s.leave("backend", "t")
		s.publish(11, 0)
		_, err := s.single.Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
	})
	everywhere(t, with(), func(t *testing.T, s *system) {
		_, err := s.broker(0).Restore(t.Context(), bytes.NewReader(backup.Bytes()), shoal.BackupOptions{})
		require.NoError(t, err)
		c := s.connect(1, "backend")
		require.False(t, c.Ack.SessionPresent)
		requireNumbers(t, c, 10)
	})
}

func TestOpenExchangesBeginAnewAfterALoss(t *testing.T) {
	everywhere(t, with(shortQueues), func(t *testing.T, s *system) {
		reader := s.connect(2, "reader")
		reader.Subscribe(2, "up")
		c := s.connect(0, "device")
		c.Subscribe(2, "t")
		c.Manual = true
		up := func(payload string) {
			c.Send(&packets.Publish{TopicName: "up", QoS: 2, PacketID: 7, Payload: []byte(payload)})
			reader.ExpectPublish("up", payload)
		}
		up("first")
		mqtttest.Expect[*packets.PubRec](c) // and no PUBREL follows
		require.NoError(t, s.broker(0).Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 2}))
		c.Send(&packets.PubRec{PacketID: mqtttest.Expect[*packets.Publish](c).PacketID})
		mqtttest.Expect[*packets.PubRel](c) // and no PUBCOMP follows
		c.Close()
		time.Sleep(time.Second)
		s.publish(10, 0)

		c = s.connect(1, "device")
		require.False(t, c.Ack.SessionPresent)
		c.Manual = true
		for i := range 9 {
			require.Equal(t, i, numberOf(mqtttest.Expect[*packets.Publish](c).Payload))
		}
		c.ExpectNothing(time.Second)
		up("second")
	})
}

func TestConnectedClientIsDisconnectedAtItsLoss(t *testing.T) {
	everywhere(t, with(shortQueues), func(t *testing.T, s *system) {
		c := s.connect(0, "stuck")
		c.Subscribe(1, "t")
		c.Manual = true
		s.publish(100, 0)
		for {
			if d, ok := c.Next().(*packets.Disconnect); ok {
				require.Equal(t, packets.QuotaExceeded, d.ReasonCode)
				break
			}
		}
		require.False(t, s.connect(0, "stuck").Ack.SessionPresent)
	})
}

func TestWhichDropsAreALoss(t *testing.T) {
	for name, c := range map[string]struct {
		option shoal.Option
		isLoss bool
	}{
		"a shared limit": {shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: 5000}), true},
		"drop-newest":    {shoal.WithLimits(shoal.Limits{QueuedMessages: 10, WhenFull: shoal.QueueDropNewest}), false},
		"drop-oldest":    {shoal.WithLimits(shoal.Limits{QueuedMessages: 10, WhenFull: shoal.QueueDropOldest}), false},
	} {
		t.Run(name, func(t *testing.T) {
			everywhere(t, with(c.option), func(t *testing.T, s *system) {
				s.leave("backend", "t")
				s.publish(100, 0)
				client := s.connect(0, "backend")
				require.Equal(t, !c.isLoss, client.Ack.SessionPresent)
				require.Less(t, client.Count(time.Second), 100)
			})
		})
	}
}

// smallDisk has room for 20 MB of values.
type smallDisk struct {
	*disk.Store
	written atomic.Int64
}

func (d *smallDisk) Commit(ctx context.Context, ops []shoal.Op) error {
	for _, op := range ops {
		d.written.Add(int64(len(op.Value)))
	}
	return d.Store.Commit(ctx, ops)
}

func (d *smallDisk) Room(context.Context) int64 { return 20<<20 - d.written.Load() }

func (*smallDisk) Paged(shoal.Storage) bool { return true }

func TestForgottenSessionsStopNobodyOnASmallDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "mqtt.db")
		s := startSingle(t, with(), func() shoal.Storage { return &smallDisk{Store: disk.Open(path)} })
		forgotten := []string{"a", "b", "c", "d", "e", "f"}
		for _, id := range forgotten {
			s.leave(id, "#")
		}
		s.publish(30_000, 200)
		for _, id := range forgotten {
			require.False(t, s.connect(0, id).Ack.SessionPresent)
		}
	})
}
