//go:build integration

package compattest_test

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// TestRecordBroadcasts writes the broadcastSets and their backup. record.sh runs it in the source
// tree of a release.
func TestRecordBroadcasts(t *testing.T) {
	if *record == "" {
		t.Skip("record.sh runs it")
	}
	for _, set := range broadcastSets {
		t.Run(set.name, func(t *testing.T) {
			dir := t.TempDir()
			r := set.start(t, dir)
			fillBroadcasts(t, r.brokers)
			if set.snapshot {
				forceSnapshots(t, r.brokers, dir)
			}
			set.end(t, r, dir)
			archive(t, dir, filepath.Join(*record, set.name+".tar.zst"))
		})
	}
	t.Run("broadcasts-backup", func(t *testing.T) {
		b := dataSet{store: "bolt"}.start(t, t.TempDir()).brokers
		fillBroadcasts(t, b)
		recordBackup(t, b[0], broadcastsBackup)
	})
}

// fillBroadcasts leaves all listeners on one node.
func fillBroadcasts(t *testing.T, b brokers) {
	t.Helper()
	subscribe := func(late bool) {
		eachListener(0, listenerCount, func(l listener) {
			if late == (l.kind() == lateListener) {
				l.subscribe(t, b)
			}
		})
		awaitSleep()
	}
	backend := b.visitor(t, 0, "backend")
	subscribe(false)
	for i := range broadcastCount {
		if i == lateStart {
			subscribe(true)
		}
		publish(t, backend, broadcast(i))
		for l := listener(addressedListener); l < listenerCount && hasOwnAfter(i); l += listenerKinds {
			send(t, backend, 1, l.id(), fmt.Sprint("own ", i))
		}
		if hasRegionalAfter(i) {
			send(t, backend, 1, "region", fmt.Sprint("regional ", i))
		}
		if i == broadcastCount-10 {
			publish(t, backend, &packets.Publish{
				TopicName: "all", QoS: 1, Payload: []byte("expired"),
				Properties: packets.Properties{MessageExpiryInterval: packets.Some[uint32](30)},
			})
		}
	}
	eachListener(0, listenerCount, func(l listener) {
		if l.kind() == drainedListener {
			l.drain(t, b)
		}
	})
	awaitSleep()
	// A crash may lose what the broker has not acknowledged. This is acknowledged after it.
	c := b.connect(t, 1, "last", false, nil)
	c.Subscribe(1, "none")
	c.Disconnect()
}

// awaitSleep waits until the sessions of offline clients sleep. Nothing shows that.
func awaitSleep() { time.Sleep(4 * time.Second) }

func (l listener) subscribe(t *testing.T, b brokers) {
	t.Helper()
	all := &packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: "all", QoS: 1}}}
	switch l.kind() {
	case exactListener:
		all.Subscriptions[0].QoS = 2
	case identifiedListener:
		all.Properties.SubscriptionIdentifiers = []uint32{1000 + uint32(l)}
	}
	c := b.connect(t, 1, l.id(), false, nil)
	c.SubscribeWith(all)
	c.Subscribe(1, l.id())
	if l.isRegional() {
		c.Subscribe(1, "region")
	}
	c.Disconnect()
}

func (l listener) drain(t *testing.T, b brokers) {
	t.Helper()
	c := b.dial(t, 1, packets.V5)
	c.Connect(&packets.Connect{ClientID: l.id(), Properties: packets.Properties{
		SessionExpiryInterval: packets.Some[uint32](forever),
		ReceiveMaximum:        packets.Some[uint16](1),
	}})
	for i := range drainedCount {
		l.expect(t, c, i)
	}
	c.Manual = true // the next one stays in flight
	l.expect(t, c, drainedCount)
	c.Disconnect()
}
