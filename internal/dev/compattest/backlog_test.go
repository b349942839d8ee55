package compattest_test

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// backlogSets have the content of the other data sets, queues that are only on the disk, and tables.
var backlogSets = map[string]dataSet{
	"backlog-bolt":                  {store: "bolt"},
	"backlog-bolt-crashed":          {store: "bolt", crashed: true},
	"backlog-badger":                {store: "badger"},
	"backlog-redis":                 {store: "redis"},
	"backlog-cluster-redis":         {store: "redis", nodes: 3, crashed: true},
	"backlog-cluster-redis-stopped": {store: "redis", nodes: 3},
	"backlog-cluster-log":           {nodes: 3, crashed: true},
	"backlog-cluster-snapshot":      {nodes: 3, snapshot: true, crashed: true},
	"backlog-cluster-stopped":       {nodes: 3},
}

// releasesWithBacklogs returns the releases that have backlogs on disk, and backups.
func releasesWithBacklogs() []string { return compattest.Releases()[2:] }

// releasesWithTables returns the releases that have tables, in their backlog sets and backups.
func releasesWithTables() []string { return compattest.Releases()[3:] }

// TestStoredBacklogs opens the backlogs that each release has stored, and finds all their messages.
func TestStoredBacklogs(t *testing.T) { openBacklogs(t, quickSets) }

func openBacklogs(t *testing.T, wanted selection) {
	t.Parallel()
	sets := longtest.Cases(t, backlogSets, "backlog-bolt", "backlog-bolt-crashed", "backlog-badger",
		"backlog-redis", "backlog-cluster-redis", "backlog-cluster-snapshot")
	for _, commit := range releasesWithBacklogs() {
		for name, set := range sets {
			if !wanted(commit, set) {
				continue
			}
			set.run(t, commit+"/"+name, func(t *testing.T) {
				dir := t.TempDir()
				extract(t, filepath.Join("testdata", commit, name+".tar.zst"), dir)
				findEverything(t, set.start(t, dir).brokers, commit)
			})
		}
	}
}

// restoreTargets returns the kinds of stores into which a test restores a backup.
func restoreTargets(t *testing.T) map[string]dataSet {
	return longtest.Cases(t, map[string]dataSet{
		"bolt": {store: "bolt"}, "badger": {store: "badger"}, "redis": {store: "redis"},
		"cluster": {nodes: 3}, "cluster-redis": {store: "redis", nodes: 3},
	}, "bolt", "redis", "cluster")
}

// TestStoredBackup restores the backup of each release into each kind of store.
func TestStoredBackup(t *testing.T) { restoreBacklogs(t, quickSets) }

func restoreBacklogs(t *testing.T, wanted selection) {
	t.Parallel()
	for _, commit := range releasesWithBacklogs() {
		data, err := compattest.ReadCompressed(filepath.Join("testdata", commit, "backup.zst"))
		require.NoError(t, err)
		for name, set := range restoreTargets(t) {
			if !wanted(commit, set) {
				continue
			}
			set.run(t, commit+"/"+name, func(t *testing.T) {
				b := set.start(t, t.TempDir()).brokers
				_, err := b[0].Restore(t.Context(), bytes.NewReader(data), shoal.BackupOptions{})
				require.NoError(t, err)
				findEverything(t, b, commit)
			})
		}
	}
}

func findEverything(t *testing.T, b brokers, commit string) {
	t.Helper()
	findSessions(t, b)
	findRetainedAndBans(t, b)
	findWills(t, b, false)
	findBacklogs(t, b)
	if slices.Contains(releasesWithTables(), commit) {
		findTables(t, b)
	}
}

// A backlog has backlogLen messages. One client has received the first backlogDrained.
const backlogLen, backlogDrained = 60, 21

// backlogMessage returns message i of a backlog. The sizes cover the ways to store a body: in its
// entry, shared by several entries, and apart even for one.
func backlogMessage(topic string, i int) *packets.Publish {
	p := &packets.Publish{TopicName: topic, QoS: packets.QoS(1 + i/2%2)}
	size := []int{0, 300}[i%2]
	if i%25 == 0 {
		size = 17 << 10
	}
	p.Payload = fmt.Appendf(nil, "%d%s", i, strings.Repeat(".", size))
	if i%7 == 0 {
		p.Properties = properties()
	}
	return p
}

// fillBacklogs leaves three queues with the same messages, of which one is partly drained, and the
// queue of a member of a group.
func fillBacklogs(t *testing.T, b brokers) {
	t.Helper()
	for n, id := range []string{"backlog-0", "backlog-1", "backlog-drained", "backlog-member"} {
		c := b.connect(t, n, id, false, nil)
		if id == "backlog-member" {
			c.Subscribe(2, "$share/workers/backlog/work")
		} else {
			c.Subscribe(2, "backlog/all")
		}
		c.Disconnect()
	}
	pub := b.visitor(t, 0, "backlog-publisher")
	for i := range backlogLen {
		publish(t, pub, backlogMessage("backlog/all", i))
		publish(t, pub, backlogMessage("backlog/work", i))
		if i == backlogLen-10 {
			publish(t, pub, &packets.Publish{
				TopicName: "backlog/all", QoS: 1, Payload: []byte("expired"),
				Properties: packets.Properties{MessageExpiryInterval: packets.Some[uint32](1)},
			})
		}
	}
	c := b.dial(t, 2, packets.V5)
	c.Connect(&packets.Connect{ClientID: "backlog-drained", Properties: packets.Properties{
		SessionExpiryInterval: packets.Some[uint32](forever),
		ReceiveMaximum:        packets.Some[uint16](1),
	}})
	expectBacklog(t, c, "backlog/all", 0, backlogDrained)
	c.Manual = true // the next one stays in flight
	expectBacklog(t, c, "backlog/all", backlogDrained, backlogDrained+1)
	c.Disconnect()
	// A crash may lose what the broker has not acknowledged. This is acknowledged after it.
	c = b.connect(t, 2, "backlog-last", false, nil)
	c.Subscribe(1, "backlog/none")
	c.Disconnect()
}

func findBacklogs(t *testing.T, b brokers) {
	t.Helper()
	for n, q := range []struct {
		id, topic string
		from      int
	}{
		{"backlog-0", "backlog/all", 0},
		{"backlog-drained", "backlog/all", backlogDrained},
		{"backlog-1", "backlog/all", 0},
		{"backlog-member", "backlog/work", 0},
	} {
		c := b.connect(t, n, q.id, true, nil)
		expectBacklog(t, c, q.topic, q.from, backlogLen)
		c.ExpectQuiet()
	}
}

func expectBacklog(t *testing.T, c *mqtttest.Client, topic string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		want := backlogMessage(topic, i)
		p := expect(t, c, want.QoS, topic, string(want.Payload))
		if i%7 == 0 {
			requireProperties(t, p)
		}
	}
}
