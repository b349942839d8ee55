package compattest_test

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// This file expects the broadcasts that hibernating sessions share, as releases since bb93a724
// store them. record_broadcasts_test.go writes them.

var broadcastSets = []dataSet{
	{name: "broadcasts-bolt", store: "bolt"},
	{name: "broadcasts-bolt-crashed", store: "bolt", crashed: true},
	{name: "broadcasts-badger", store: "badger"},
	{name: "broadcasts-redis", store: "redis"},
	{name: "broadcasts-cluster-redis", store: "redis", nodes: 3, crashed: true},
	{name: "broadcasts-cluster-log", nodes: 3, crashed: true},
	{name: "broadcasts-cluster-snapshot", nodes: 3, snapshot: true, crashed: true},
}

const broadcastsBackup = "broadcasts-backup.zst"

// TestStoredBroadcasts opens the broadcasts that each release has stored. Some listeners take them
// at once, and most sessions end. The others must still have them after a restart.
func TestStoredBroadcasts(t *testing.T) { openBroadcasts(t, quickSets) }

func openBroadcasts(t *testing.T, wanted selection) {
	t.Parallel()
	for _, commit := range releasesWithStreams() {
		for _, set := range broadcastSets {
			if !wanted(commit, set) {
				continue
			}
			set.run(t, commit+"/"+set.name, func(t *testing.T) {
				dir := t.TempDir()
				extract(t, filepath.Join("testdata", commit, set.name+".tar.zst"), dir)
				// Each CONNECT waits for the end of a session, and all those end at once.
				limits := shoal.Limits{ConnectTimeout: timelimit.Of(10 * time.Second)}
				set.options = []shoal.Option{shoal.WithLimits(limits)}
				r := set.start(t, dir)
				send(t, r.brokers.visitor(t, 0, "backend"), 1, "all", "after")
				eachListener(0, listenerKinds, func(l listener) { l.find(t, r.brokers) })
				eachListener(2*listenerKinds, listenerCount, func(l listener) {
					r.brokers.visitor(t, int(l), l.id()).Disconnect()
				})
				set.stop(t, r, dir)

				b := set.start(t, dir).brokers
				send(t, b.visitor(t, 0, "backend"), 1, "all", "restarted")
				eachListener(0, listenerKinds, func(l listener) {
					b.connect(t, int(l), l.id(), true, nil).ExpectPublish("all", "restarted")
				})
				eachListener(listenerKinds, 2*listenerKinds, func(l listener) { l.find(t, b, "restarted") })
			})
		}
	}
}

// TestStoredBackupWithBroadcasts restores the same content from the backup of each release.
func TestStoredBackupWithBroadcasts(t *testing.T) { restoreBroadcasts(t, quickSets) }

func restoreBroadcasts(t *testing.T, wanted selection) {
	t.Parallel()
	for _, commit := range releasesWithStreams() {
		data, err := compattest.ReadCompressed(filepath.Join("testdata", commit, broadcastsBackup))
		require.NoError(t, err)
		for name, set := range restoreTargets(t) {
			if !wanted(commit, set) {
				continue
			}
			set.run(t, commit+"/"+name, func(t *testing.T) {
				b := set.start(t, t.TempDir()).brokers
				_, err := b[0].Restore(t.Context(), bytes.NewReader(data), shoal.BackupOptions{})
				require.NoError(t, err)
				send(t, b.visitor(t, 0, "backend"), 1, "all", "after")
				eachListener(0, listenerKinds, func(l listener) { l.find(t, b) })
			})
		}
	}
}

// listener is an offline device that has subscribed to the broadcasts. Its number decides its kind.
type listener int

// The kinds of listeners.
const (
	plainListener      = iota
	identifiedListener // its subscription has an identifier
	exactListener      // it has subscribed with QoS 2
	addressedListener  // it has messages of its own between the broadcasts
	drainedListener    // it has taken the first drainedCount, and has the next one in flight
	lateListener       // it has subscribed after the first lateStart
	listenerKinds
)

const (
	// listenerCount is so many that more than 64 get each broadcast, which is the least for one.
	listenerCount = 24 * listenerKinds
	// broadcastCount is more than the 256 that one list of a single broker can refer to.
	broadcastCount          = 280
	drainedCount, lateStart = 25, 100
)

func (l listener) id() string { return fmt.Sprint("listener-", int(l)) }

func (l listener) kind() int { return int(l) % listenerKinds }

// isRegional reports whether the listener also gets the broadcasts of a region. Half of each kind do.
func (l listener) isRegional() bool { return (l.kind()+int(l)/listenerKinds)%2 == 1 }

func eachListener(from, to int, fn func(l listener)) {
	var wg sync.WaitGroup
	for l := from; l < to; l++ {
		wg.Go(func() { fn(listener(l)) })
	}
	wg.Wait()
}

// broadcast returns message i for all listeners.
func broadcast(i int) *packets.Publish {
	p := &packets.Publish{TopicName: "all", QoS: 1, Payload: fmt.Append(nil, i)}
	if i%7 == 0 {
		p.Properties = properties()
	}
	if i%9 == 0 {
		p.QoS = 2
	}
	if i%100 == 50 {
		p.Payload = append(p.Payload, strings.Repeat(".", 17<<10)...)
	}
	return p
}

// hasOwnAfter reports whether the addressed listeners have a message of their own after broadcast i.
// They have more than the 16 ranges of broadcasts that a session in the replicated state can have.
func hasOwnAfter(i int) bool { return i%12 == 0 }

// hasRegionalAfter reports whether the region has a message after broadcast i.
func hasRegionalAfter(i int) bool { return i >= lateStart && i%50 == 3 }

// find takes the whole queue of the listener: what the release has stored, the message "after", and
// the later ones.
func (l listener) find(t *testing.T, b brokers, later ...string) {
	t.Helper()
	c := b.connect(t, int(l), l.id(), true, nil)
	from := map[int]int{drainedListener: drainedCount, lateListener: lateStart}[l.kind()]
	for i := from; i < broadcastCount; i++ {
		p := l.expect(t, c, i)
		if l.kind() == drainedListener && i == from {
			require.True(t, p.Dup, "DUP for %s", l.id())
		}
	}
	c.ExpectPublish("all", "after")
	for _, payload := range later {
		c.ExpectPublish("all", payload)
	}
	c.ExpectQuiet()
	c.Disconnect()
}

// expect takes broadcast i, which it returns, and the messages that are between it and the next.
func (l listener) expect(t *testing.T, c *mqtttest.Client, i int) *packets.Publish {
	t.Helper()
	want := broadcast(i)
	if l.kind() != exactListener {
		want.QoS = 1
	}
	var identifiers []uint32
	if l.kind() == identifiedListener {
		identifiers = []uint32{1000 + uint32(l)}
	}
	p := expect(t, c, want.QoS, want.TopicName, string(want.Payload))
	require.Equal(t, identifiers, p.Properties.SubscriptionIdentifiers)
	if i%7 == 0 {
		requireProperties(t, p, identifiers...)
	}
	if l.kind() == addressedListener && hasOwnAfter(i) {
		expect(t, c, 1, l.id(), fmt.Sprint("own ", i))
	}
	if l.isRegional() && hasRegionalAfter(i) {
		expect(t, c, 1, "region", fmt.Sprint("regional ", i))
	}
	return p
}
