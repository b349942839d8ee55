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
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

func TestSessionWithAHoleIsNotPresent(t *testing.T) {
	longtest.SingleIfQuick(t)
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

// interruptExchanges leaves "device" with a loss, and with an open exchange of QoS 2 in each
// direction. Its own has the identifier 7, and has reached the reader.
func (s *system) interruptExchanges() (reader *mqtttest.Client, commandID uint16) {
	reader = s.connect(2, "reader")
	reader.Subscribe(2, "up")
	c := s.connect(0, "device")
	c.Subscribe(2, "t")
	c.Manual = true
	c.Send(up("first", false))
	reader.ExpectPublish("up", "first")
	mqtttest.Expect[*packets.PubRec](c) // and no PUBREL follows
	require.NoError(s.t, s.broker(0).Publish(s.t.Context(), shoal.Message{TopicName: "t", QoS: 2}))
	commandID = mqtttest.Expect[*packets.Publish](c).PacketID
	c.Send(&packets.PubRec{PacketID: commandID})
	mqtttest.Expect[*packets.PubRel](c) // and no PUBCOMP follows
	c.Close()
	time.Sleep(time.Second)
	s.publish(10, 0)
	return reader, commandID
}

func up(payload string, dup bool) *packets.Publish {
	return &packets.Publish{TopicName: "up", QoS: 2, PacketID: 7, Dup: dup, Payload: []byte(payload)}
}

func TestSessionPresent0HarmsNoExchange(t *testing.T) {
	longtest.SingleIfQuick(t)
	// Each client returns the messages that the reader must get.
	for name, client := range map[string]func(*testing.T, *system, *mqtttest.Client) []string{
		"repeats its PUBLISH": func(t *testing.T, _ *system, c *mqtttest.Client) []string {
			for range 2 {
				c.Send(up("first", true))
				require.Equal(t, packets.PubRec{PacketID: 7}, *mqtttest.Expect[*packets.PubRec](c))
			}
			c.Send(&packets.PubRel{PacketID: 7})
			require.Equal(t, packets.PubComp{PacketID: 7}, *mqtttest.Expect[*packets.PubComp](c))
			return nil
		},
		"repeats its PUBREL": func(t *testing.T, _ *system, c *mqtttest.Client) []string {
			c.Send(&packets.PubRel{PacketID: 7})
			require.Equal(t, packets.PubComp{PacketID: 7}, *mqtttest.Expect[*packets.PubComp](c))
			c.Send(up("second", true))
			return []string{"second"}
		},
		"starts anew": func(_ *testing.T, _ *system, c *mqtttest.Client) []string {
			c.Send(up("second", false))
			c.Send(up("second", true))
			return []string{"second"}
		},
		"starts anew, and its node fails": func(t *testing.T, s *system, c *mqtttest.Client) []string {
			time.Sleep(10 * time.Second)
			s.fail()
			c.Close() // the first copy of its new message is lost
			c = s.connect(1, "device")
			require.True(t, c.Ack.SessionPresent)
			c.Send(up("second", true))
			return []string{"second"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			everywhere(t, with(shortQueues), func(t *testing.T, s *system) {
				reader, commandID := s.interruptExchanges()
				reader.Disconnect()
				unheard := s.connect(1, "device") // as if the CONNACK did not arrive
				unheard.Close()
				c := s.connect(0, "device")
				require.False(t, c.Ack.SessionPresent)
				c.Manual = true
				var released []uint16
				for range 10 {
					if p, ok := c.Next().(*packets.PubRel); ok {
						released = append(released, p.PacketID)
					}
				}
				require.Equal(t, []uint16{commandID}, released)
				c.Send(&packets.PubComp{PacketID: commandID})

				want := client(t, s, c)
				time.Sleep(time.Second)
				reader = s.connect(2, "reader")
				for _, payload := range want {
					reader.ExpectPublish("up", payload)
				}
				reader.ExpectNoMessage(time.Second)
			})
		})
	}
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
	longtest.SingleIfQuick(t)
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
