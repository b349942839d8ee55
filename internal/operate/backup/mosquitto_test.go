//go:build integration

package backup_test

import (
	"bytes"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/backup"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// connect connects a client with a persistent session.
func connect(t *testing.T, addr, id string, v packets.Version, present bool) *mqtttest.Client {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
	require.NoError(t, err)
	c := mqtttest.New(t, conn, v)
	c.Timeout = time.Minute
	p := &packets.Connect{ClientID: id, UserName: packets.Some(id + "-user")}
	if v == packets.V5 {
		p.Properties.SessionExpiryInterval = packets.Some[uint32](3600)
	}
	require.Equal(t, present, c.Connect(p).SessionPresent)
	return c
}

var properties = packets.Properties{
	PayloadFormatIndicator: packets.Some[byte](1), ContentType: packets.Some("text/plain"),
	ResponseTopic: packets.Some("answers"), CorrelationData: []byte{0, 1},
	UserProperties: []packets.UserProperty{{Key: "k", Value: "1"}, {Key: "k", Value: "2"}},
}

// Clients leave a real mosquitto in the middle of each kind of exchange, and end it with Shoal.
func TestClientsContinue(t *testing.T) {
	dir := t.TempDir()
	old := testservers.Mosquitto(t, "persistence_file ../../"+filepath.Base(dir)+"/mosquitto.db")
	away := connect(t, old.Addr(), "away", packets.V311, false)
	away.Subscribe(1, "t/#")
	away.Disconnect()
	busy := connect(t, old.Addr(), "busy", packets.V5, false)
	busy.Manual = true
	busy.SubscribeWith(&packets.Subscribe{
		Subscriptions: []packets.Subscription{
			{TopicFilter: "t/#", QoS: 2, NoLocal: true, RetainAsPublished: true},
		},
		Properties: packets.Properties{SubscriptionIdentifiers: []uint32{7}},
	})
	sender := connect(t, old.Addr(), "sender", packets.V5, false)
	first := &packets.Publish{
		TopicName: "t/1", QoS: 1, Retain: true, Payload: []byte("sent"), Properties: properties,
	}
	first.Properties.MessageExpiryInterval = packets.Some[uint32](5000)
	sender.PublishWith(first)
	large := strings.Repeat("x", 300) // the backup has it once
	sender.Publish(2, "t/2", "received")
	sender.Publish(2, "t/3", large)
	ids := []uint16{
		busy.ExpectPublish("t/1", "sent").PacketID, busy.ExpectPublish("t/2", "received").PacketID,
		busy.ExpectPublish("t/3", large).PacketID,
	}
	busy.Send(&packets.PubRec{PacketID: ids[1]})
	busy.Expect(packets.TypePubRel)
	unreleased := &packets.Publish{TopicName: "t/4", QoS: 2, Retain: true, Payload: []byte("open")}
	sender.PublishAsync(unreleased)
	sender.Expect(packets.TypePubRec)
	old.Stop()

	path := filepath.Join(dir, "mosquitto.db")
	if os.Getenv("UPDATE") != "" {
		data, err := os.ReadFile(path)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile("testdata/mosquitto.db", data, 0o600))
	}
	db, err := backup.ReadMosquitto(path)
	require.NoError(t, err)
	var file bytes.Buffer
	require.NoError(t, db.WriteBackup(&file, backup.MosquittoOptions{Now: time.Now()}))
	require.True(t, db.Stopped)
	require.Empty(t, db.Skipped)
	b, err := shoal.New(shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithAnonymous())
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
	_, err = b.Restore(t.Context(), bytes.NewReader(file.Bytes()), shoal.BackupOptions{})
	require.NoError(t, err)
	addr := b.Addrs()[0].String()

	sender = connect(t, addr, "sender", packets.V5, true)
	unreleased.Dup = true // as if the PUBREC was lost
	sender.Send(unreleased)
	sender.Published(unreleased)

	busy = connect(t, addr, "busy", packets.V5, true)
	busy.Manual = true
	require.Equal(t, ids[1], mqtttest.Expect[*packets.PubRel](busy).PacketID)
	got := busy.ExpectPublish("t/1", "sent")
	require.True(t, got.Dup && got.Retain && got.QoS == 1 && got.PacketID == ids[0], "%+v", got)
	require.InDelta(t, 4500, got.Properties.MessageExpiryInterval.Value, 501)
	want := properties
	want.MessageExpiryInterval = got.Properties.MessageExpiryInterval
	want.SubscriptionIdentifiers = []uint32{7}
	require.Equal(t, want, got.Properties)
	got = busy.ExpectPublish("t/3", large)
	require.True(t, got.Dup && got.QoS == 2 && got.PacketID == ids[2], "%+v", got)
	require.NotContains(t, ids, busy.ExpectPublish("t/4", "open").PacketID)
	busy.Publish(1, "t/own", "no local")
	busy.ExpectQuiet()

	away = connect(t, addr, "away", packets.V311, true)
	for _, m := range [][2]string{
		{"t/1", "sent"}, {"t/2", "received"}, {"t/3", large}, {"t/4", "open"}, {"t/own", "no local"},
	} {
		got := away.ExpectPublish(m[0], m[1])
		require.True(t, got.QoS == 1 && !got.Retain, "%+v", got)
	}
	away.ExpectQuiet()

	fresh := connect(t, addr, "fresh", packets.V5, false)
	fresh.Subscribe(1, "t/1", "t/4")
	require.Equal(t, properties.UserProperties,
		fresh.ExpectPublish("t/1", "sent").Properties.UserProperties)
	require.True(t, fresh.ExpectPublish("t/4", "open").Retain)
}
