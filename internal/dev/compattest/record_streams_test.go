//go:build integration

package compattest_test

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/packets"
)

// TestRecordStreams writes the streamSets and their backup. record.sh runs it in the source tree of a
// release.
func TestRecordStreams(t *testing.T) {
	if *record == "" {
		t.Skip("record.sh runs it")
	}
	for _, set := range streamSets {
		t.Run(set.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			h := startHistory(t, set, dir)
			h.fill(t)
			if set.snapshot {
				forceSnapshots(t, h.brokers, dir)
			}
			set.end(t, h.running, dir)
			archive(t, dir, filepath.Join(*record, set.name+".tar.zst"))
		})
	}
	t.Run("streams-backup", func(t *testing.T) {
		t.Parallel()
		h := startHistory(t, dataSet{nodes: 3}, t.TempDir())
		h.fill(t)
		recordBackup(t, h.brokers[0], streamsBackup)
	})
}

func recordBackup(t *testing.T, b *shoal.Broker, name string) {
	t.Helper()
	var data bytes.Buffer
	_, err := b.Backup(t.Context(), &data, shoal.BackupOptions{})
	require.NoError(t, err)
	require.NoError(t, compattest.WriteCompressed(filepath.Join(*record, name), data.Bytes()))
}

// settle waits until the positions are stored and the limits of the streams are applied. That takes
// a second, and nothing shows it.
func settle() { time.Sleep(2 * time.Second) }

func (h *historian) fill(t *testing.T) {
	t.Helper()
	rules := accessRules(t, "allow both #\nallow subscribe $stream/#")
	for _, o := range owners {
		user := builtin.User{Name: o.user, Tenant: o.tenant, Rules: rules}
		_, _, err := h.users[0].Create(t.Context(), user, "pw")
		require.NoError(t, err)
	}
	h.fillLimits(t)
	for _, o := range owners {
		h.publishReadings(t, o, 0, o.read)
		h.fillReaders(t, o)
		h.fillGap(t, o)
		h.publishReadings(t, o, o.read, readingCount)

		connected := h.login(t, 1, o.user, "connected", false)
		connected.Subscribe(1, allReadings)
		expectReadings(t, connected, o, 0, readingCount)

		// A handler stores its position when it returns a second or more after the last time.
		h.runHandlers(t, o)
		h.expectHandled(t, o.user, o, 0, o.read-1)
		settle()
		h.expectHandled(t, o.user, o, o.read-1, o.read)
	}
	settle()
	for _, o := range owners {
		entries := h.entries(t, 0, o)
		require.Less(t, len(entries["logs"]), logCount-1, "the stream has kept all")
		text, err := json.Marshal(entries)
		require.NoError(t, err)
		_, err = h.brokers[0].Table("observed").Put(t.Context(), shoal.Record{Key: o.user, Value: text})
		require.NoError(t, err)
	}
}

// fillReaders leaves absent readers of each kind, at the present end of the readings.
func (h *historian) fillReaders(t *testing.T, o owner) {
	t.Helper()
	for n, id := range []string{"reader", "v3", "unsubscribed", "cleaned"} {
		c := h.login(t, n, o.user, id, false)
		c.Subscribe(1, allReadings)
		expectReadings(t, c, o, 0, o.read)
		if id == "unsubscribed" {
			c.Unsubscribe(allReadings)
		}
		c.Disconnect()
	}
	c := h.brokers.dial(t, 0, packets.V5)
	clean := loginOf(o.user, "cleaned")
	clean.CleanStart = true
	c.Connect(clean)
	c.Disconnect()

	// These two have got no message, so only their positions say where they have started.
	c = h.login(t, 2, o.user, "latest", false)
	c.Subscribe(1, newReadings)
	c.Disconnect()
	c = h.login(t, 1, o.user, "offset", false)
	c.SubscribeWith(subscribeWithOffset())
	c.Disconnect()

	c = h.login(t, 0, o.user, "two", false)
	c.Subscribe(1, firstSensor)
	for i := o.read - 2*sensorCount; i < o.read; i++ {
		if i%sensorCount == 1 {
			expectReading(t, c, o, i)
		}
	}
	c.Subscribe(1, secondSensor)
	for i := 2; i < o.read; i += sensorCount {
		expectReading(t, c, o, i)
	}
	c.Disconnect()

	// This one leaves a message in flight, and further ones in its queue.
	c = h.brokers.dial(t, 2, packets.V5)
	slow := loginOf(o.user, "in-flight")
	slow.Properties.ReceiveMaximum = packets.Some[uint16](1)
	c.Connect(slow)
	c.Subscribe(1, allReadings)
	expectReadings(t, c, o, 0, 5)
	c.Manual = true
	expectReading(t, c, o, 5)
	c.Disconnect()

	// This one has no position yet.
	h.login(t, 1, o.user, "by-operator", false).Disconnect()
	require.NoError(t, h.brokers[0].SubscribeClient(t.Context(), o.prefix()+"by-operator",
		packets.Subscription{TopicFilter: o.prefix() + allReadings, QoS: 1}))
}

// fillGap leaves a reader whose position is gone.
func (h *historian) fillGap(t *testing.T, o owner) {
	t.Helper()
	pub := h.visit(t, 0, o.user, "logger")
	send(t, pub, 1, "logs", logLine(0))
	c := h.login(t, 1, o.user, "behind", false)
	c.Subscribe(1, allLogs)
	expect(t, c, 1, "logs", logLine(0))
	c.Disconnect()
	settle() // so that no reader of that connection is left
	for i := 1; i < logCount; i++ {
		send(t, pub, 1, "logs", logLine(i))
	}
	pub.Disconnect()
}

func (h *historian) fillLimits(t *testing.T) {
	t.Helper()
	_, err := h.users[0].SetGroup(t.Context(), limitedGroup())
	require.NoError(t, err)
	for _, u := range limitedUsers(t) {
		_, _, err = h.users[0].Create(t.Context(), u, "pw")
		require.NoError(t, err)
	}
	c := h.login(t, 2, "lim", "limited", false)
	c.Subscribe(1, "commands")
	c.Disconnect()
	pub := h.visit(t, 0, "tom", "commander")
	send(t, pub, 1, "commands", "first")
	send(t, pub, 1, "commands", "second")
	pub.Disconnect()
}
