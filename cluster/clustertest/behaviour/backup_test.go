package behaviour_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

var properties = packets.Properties{
	ContentType: packets.Some("text/plain"), CorrelationData: []byte("c"),
	UserProperties: []packets.UserProperty{{Key: "k", Value: "v"}},
}

// fill gives a site something of everything that a backup has. It returns the packet identifiers of
// the messages in flight.
func fill(s *installation) (released, sent uint16) {
	away := s.connect(0, "away")
	away.SubscribeWith(&packets.Subscribe{
		Subscriptions: []packets.Subscription{{TopicFilter: "t/#", QoS: 2, RetainAsPublished: true}},
		Properties:    packets.Properties{SubscriptionIdentifiers: []uint32{7}},
	})
	away.Subscribe(1, "will/#")
	away.Disconnect()
	busy, pub := s.connect(1, "busy"), s.connect(2, "pub")
	busy.Manual = true
	busy.Subscribe(2, "t/#")
	pub.PublishWith(&packets.Publish{QoS: 2, TopicName: "t/1", Payload: []byte("1")})
	released = mqtttest.Expect[*packets.Publish](busy).PacketID
	busy.Send(&packets.PubRec{PacketID: released})
	busy.Expect(packets.TypePubRel)
	pub.PublishWith(&packets.Publish{
		QoS: 1, TopicName: "t/2", Payload: []byte("2"), Retain: true, Properties: properties,
	})
	sent = mqtttest.Expect[*packets.Publish](busy).PacketID
	pub.Send(&packets.Publish{QoS: 2, PacketID: 99, TopicName: "t/3", Payload: []byte("3")})
	pub.Expect(packets.TypePubRec)

	for id, expiry := range map[string]uint32{"clean": 0, "gone": day, "back": day} {
		p := connectOf(id, expiry)
		p.Will = &packets.Will{TopicName: "will/" + id, Payload: []byte("will"), QoS: 1}
		p.Will.Properties.WillDelayInterval = packets.Some(uint32(30))
		s.dial(2).Connect(p)
	}
	for _, ban := range []shoal.Ban{
		{ClientID: "banned", Reason: "why"}, {Address: netip.MustParsePrefix("192.0.2.0/24")},
	} {
		require.NoError(s.t, s.broker(0).Ban(s.t.Context(), ban))
	}
	return released, sent
}

// expectFilled checks that a site has what fill has made.
func expectFilled(s *installation, released, sent uint16) {
	t := s.t
	require.Len(t, s.broker(2).Bans(), 2)
	require.Equal(t, packets.Banned, s.dial(0).TryConnect(connectOf("banned", 0)).ReasonCode)
	thief := connectOf("away", day)
	thief.UserName = packets.Some("another user")
	require.Equal(t, packets.NotAuthorized, s.dial(0).TryConnect(thief).ReasonCode)

	s.resume(0, "back")
	pub := s.resume(0, "pub")
	pub.Send(&packets.Publish{QoS: 2, Dup: true, PacketID: 99, TopicName: "t/3", Payload: []byte("3")})
	pub.Expect(packets.TypePubRec)
	pub.Send(&packets.PubRel{PacketID: 99})
	require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubComp](pub).ReasonCode)
	pub.Publish(1, "t/4", "4")

	away := s.resume(2, "away")
	away.ExpectPublish("t/1", "1")
	second := away.ExpectPublish("t/2", "2")
	want := properties
	want.SubscriptionIdentifiers = []uint32{7}
	require.Equal(t, want, second.Properties)
	require.True(t, second.Retain)
	away.ExpectPublish("t/3", "3")
	away.ExpectPublish("will/clean", "will")
	away.ExpectPublish("t/4", "4")
	away.ExpectQuiet()

	busy := s.resume(1, "busy")
	busy.Manual = true
	require.Equal(t, released, mqtttest.Expect[*packets.PubRel](busy).PacketID)
	again := busy.ExpectPublish("t/2", "2")
	require.Equal(t, sent, again.PacketID)
	require.True(t, again.Dup)

	late := s.connect(0, "late")
	late.Subscribe(1, "t/#")
	require.Equal(t, properties, late.ExpectPublish("t/2", "2").Properties)
	time.Sleep(31 * time.Second)
	away.ExpectPublish("will/gone", "will")
	away.ExpectQuiet()
}

// Each kind of site restores the backup of each kind, and has stored it when Restore returns.
func TestBackupRestoresAnywhere(t *testing.T) {
	for i, from := range kinds {
		var file []byte
		var taken shoal.BackupSummary
		var released, sent uint16
		synctest.Test(t, func(t *testing.T) {
			s := newInstallation(t, from)
			released, sent = fill(s)
			file, taken = s.backup(i)
			require.Equal(t, shoal.BackupSummary{
				Began: taken.Began, Sessions: 5, Subscriptions: 3, Messages: 6, Wills: 3, Retained: 1,
				Bans: 2, Bytes: taken.Bytes, Origin: taken.Origin,
				Names: taken.Names,
			}, taken)
		})
		t.Run("from "+from, func(t *testing.T) {
			targets := longtest.Or(t, []string{kinds[[]int{2, 3, 0, 1}[i]]}, kinds)
			forKinds(t, targets, func(t *testing.T, to string) {
				s := newInstallation(t, to)
				summary, err := s.tryRestore(file)
				require.NoError(t, err)
				require.Equal(t, taken, summary)
				time.Sleep(time.Second) // for the will without a delay
				if i > 0 {
					s.restart()
					time.Sleep(time.Second)
				}
				expectFilled(s, released, sent)
			})
		})
	}
}

func TestRestoredSessionGetsTheRestOfItsRetainedMessages(t *testing.T) {
	forKinds(t, kinds, func(t *testing.T, kind string) {
		const count = 50
		from := newInstallation(t, kinds[1])
		pub := from.connect(0, "pub")
		for i := range count {
			pub.PublishWith(&packets.Publish{
				QoS: 1, Retain: true, TopicName: fmt.Sprint("t/", i), Payload: []byte("m"),
			})
		}
		connect := connectOf("slow", day)
		connect.Properties.ReceiveMaximum = packets.Some(uint16(1))
		slow := from.dial(0)
		slow.Connect(connect)
		slow.Manual = true
		slow.Subscribe(1, "t/#")
		file, _ := from.backup(0)

		c := restored(t, kind, file).resume(0, "slow")
		got := make(map[string]bool)
		for len(got) < count {
			got[mqtttest.Expect[*packets.Publish](c).TopicName] = true
		}
		synctest.Wait()
	})
}

func TestRestoredSessionsSurviveTheirNode(t *testing.T) {
	forKinds(t, kinds[2:], func(t *testing.T, kind string) {
		from := newInstallation(t, "memory")
		from.absent(0, "c", "t")
		from.publish("t", "1")
		file, _ := from.backup(0)
		s := restored(t, kind, file)
		s.cluster.Kill(1)
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		s.publish("t", "2")
		c := s.resume(2, "c")
		c.ExpectPublish("t", "1")
		c.ExpectPublish("t", "2")
	})
}

func TestRestoreChangesNothingUnlessItCanRestoreAll(t *testing.T) {
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		from := newInstallation(t, "memory")
		fill(from)
		file, _ := from.backup(0)
		refuses := func(s *installation, data []byte, want error) {
			t.Helper()
			_, before := s.backup(0)
			_, err := s.tryRestore(data)
			require.ErrorIs(t, err, want)
			_, after := s.backup(0)
			require.Equal(t, before.Bytes, after.Bytes)
		}
		s := newInstallation(t, kind)
		refuses(s, file[:len(file)-1], shoal.ErrInvalidBackup)
		refuses(s, bytes.Replace(file, []byte("user of pub"), []byte("user of bob"), 1),
			shoal.ErrInvalidBackup)
		early := s.dial(2)
		early.Connect(connectOf("pub", 0))
		refuses(s, file, shoal.ErrNotEmpty)
		early.Disconnect()
		s.connect(2, "other")
		refuses(s, file, shoal.ErrNotEmpty)

		s = newInstallation(t, kind, shoal.WithCapabilities(shoal.Capabilities{NoWildcardSubscriptions: true}))
		_, err := s.tryRestore(file)
		require.ErrorContains(t, err, "nothing was restored")
		require.Empty(t, s.broker(0).Bans())
	})
}

func TestTimeGoesOnInABackup(t *testing.T) {
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		from := newInstallation(t, "memory")
		from.absent(0, "stays", "t")
		short := from.dial(0)
		short.Connect(connectOf("expires", 60))
		short.Disconnect()
		soon := packets.Properties{MessageExpiryInterval: packets.Some(uint32(60))}
		from.connect(0, "pub").PublishWith(&packets.Publish{
			QoS: 1, Retain: true, TopicName: "t", Payload: []byte("expires"), Properties: soon,
		})
		require.NoError(t, from.broker(0).Ban(t.Context(),
			shoal.Ban{ClientID: "banned", Until: time.Now().Add(time.Minute)}))
		file, _ := from.backup(0)
		time.Sleep(2 * time.Minute)
		s := restored(t, kind, file)
		time.Sleep(time.Second)
		require.Empty(t, s.broker(0).Bans())
		require.False(t, s.dial(0).Connect(connectOf("expires", 60)).SessionPresent)
		c := s.resume(0, "stays")
		c.Subscribe(1, "t")
		c.ExpectQuiet()
	})
}

// The application has made its durable subscription again by the time of the restore, or makes it
// later.
func TestNamedSubscriptionGetsItsMessages(t *testing.T) {
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		subscribe := func(s *installation, name string) *shoal.Subscription {
			sub, err := s.broker(2).Subscribe(t.Context(), []string{"t"},
				shoal.SubscribeOptions{Name: name, QoS: 1})
			require.NoError(t, err)
			return sub
		}
		from := newInstallation(t, "memory")
		subscribe(from, "early")
		subscribe(from, "late")
		from.publish("t", "m")
		file, _ := from.backup(0)
		s := newInstallation(t, kind)
		early := subscribe(s, "early")
		time.Sleep(5 * time.Second)
		_, err := s.tryRestore(file)
		require.NoError(t, err)
		for _, sub := range []*shoal.Subscription{early, subscribe(s, "late")} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			m, err := sub.Next(ctx)
			cancel()
			require.NoError(t, err)
			require.Equal(t, "m", string(m.Payload))
		}
	})
}

// large is more than a page between nodes, and than the buffer of a backup.
var large = strings.Repeat("x", 1<<20+1)

// The sessions move after the backup has asked their nodes for them, and before these copy them.
func TestSessionsMoveDuringABackup(t *testing.T) {
	forKinds(t, kinds[2:], func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		s.absent(1, "a-first", "large")
		s.publish("large", "marker"+large)
		for i := range 6 {
			s.absent(i, strconv.Itoa(i)+"-early", "t")
			s.absent(i, "moves-"+strconv.Itoa(i), "t")
		}
		s.publish("t", "m")
		file := &interrupted{after: "marker", do: func() {
			for i := range 6 {
				s.resume(i+1, "moves-"+strconv.Itoa(i)).Close()
			}
			time.Sleep(longtest.Or(t, time.Second, 3*time.Minute)) // the file is slow
		}}
		taken, err := s.broker(0).Backup(t.Context(), file, shoal.BackupOptions{})
		require.NoError(t, err)
		require.Nil(t, file.do)
		require.Equal(t, 13, taken.Sessions)
		to := restored(t, "memory", file.Bytes())
		for i := range 6 {
			to.resume(0, "moves-"+strconv.Itoa(i)).ExpectPublish("t", "m")
		}
	})
}

// A message goes from a member that is not copied yet to one that is. Another one stays with a
// member whose session is not persistent.
func TestMessagesOfGroupsMoveDuringABackup(t *testing.T) {
	forKinds(t, kinds, func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		for _, id := range []string{"y-clean", "z-leaves"} {
			s.absent(0, "a-for-"+id, "$share/g/"+id)
		}
		s.absent(0, "b-large", "large")
		s.publish("large", "marker"+large)
		clean, leaves := s.dial(0), s.connect(0, "z-leaves")
		clean.Connect(connectOf("y-clean", 0))
		for id, c := range map[string]*mqtttest.Client{"y-clean": clean, "z-leaves": leaves} {
			c.Manual = true
			c.Subscribe(1, "$share/g/"+id)
			s.publish(id, "m")
			c.Expect(packets.TypePublish)
		}
		file := &interrupted{after: "marker", do: func() {
			next := s.resume(0, "a-for-z-leaves")
			next.Manual = true
			leaves.Close()
			next.Expect(packets.TypePublish)
			time.Sleep(time.Second)
		}}
		_, err := s.broker(1).Backup(t.Context(), file, shoal.BackupOptions{})
		require.NoError(t, err)
		require.Nil(t, file.do)
		to := restored(t, kind, file.Bytes())
		for _, id := range []string{"y-clean", "z-leaves"} {
			c := to.resume(2, "a-for-"+id)
			c.ExpectPublish(id, "m")
			c.ExpectNothing(time.Second)
		}
	})
}

func TestBackupFailsRatherThanLackSomething(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	forKinds(t, kinds[2:], func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		for i := range 3 {
			s.absent(i, fmt.Sprint("c", i), "t")
		}
		s.publish("t", "marker"+large)
		file := &interrupted{after: "marker", do: func() { s.cluster.Kill(2) }}
		_, err := s.broker(0).Backup(t.Context(), file, shoal.BackupOptions{})
		require.ErrorContains(t, err, "not complete")
		_, err = shoal.CheckBackup(t.Context(), file, shoal.BackupOptions{})
		require.ErrorIs(t, err, shoal.ErrInvalidBackup)

		s.cluster.Restart(2)
		s.cluster.Kill(1)
		_, taken := s.backup(0) // it waits for the failover
		require.Equal(t, 3, taken.Messages)

		s.cluster.Kill(2)
		_, err = s.broker(0).Backup(t.Context(), io.Discard, shoal.BackupOptions{})
		require.ErrorIs(t, err, shoal.ErrNotServing)
	})
}

func TestBackupEndsWithItsContextAndItsFile(t *testing.T) {
	longtest.SingleIfQuick(t)
	forKinds(t, kinds[1:3], func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		s.absent(1, "c", "t")
		s.publish("t", "marker"+large)
		for range 5 { // more than may run at the same time
			ctx, cancel := context.WithCancel(t.Context())
			_, err := s.broker(0).Backup(ctx, &interrupted{after: "marker", do: cancel}, shoal.BackupOptions{})
			require.ErrorIs(t, err, context.Canceled)
			r, w := io.Pipe()
			require.NoError(t, r.Close())
			_, err = s.broker(0).Backup(t.Context(), w, shoal.BackupOptions{})
			require.ErrorIs(t, err, io.ErrClosedPipe)
		}
		var last shoal.BackupSummary
		taken, err := s.broker(0).Backup(t.Context(), io.Discard,
			shoal.BackupOptions{Progress: func(now shoal.BackupSummary) { last = now }})
		require.NoError(t, err)
		require.Equal(t, taken, last)
	})
}
