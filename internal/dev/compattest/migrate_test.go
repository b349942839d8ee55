//go:build integration

package compattest_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// A migration must count once: what the cluster stores or deletes afterwards stays so, whether a
// node starts from the old entries again or from a snapshot.
func TestRestartAfterMigration(t *testing.T) {
	t.Parallel()
	for _, set := range dataSets {
		if set.name != "cluster-snapshot" && set.name != "cluster-log" && set.name != "cluster-bolt" {
			continue
		}
		set.run(t, set.name, func(t *testing.T) {
			dir := t.TempDir()
			extract(t, filepath.Join("testdata", compattest.Releases()[0], set.name+".tar.zst"), dir)
			r := set.start(t, dir)
			r.brokers.visitor(t, 0, "watcher").Disconnect() // it ends the session
			// The answer to this shows that the log has all that came before.
			r.brokers.connect(t, 0, "later", false, nil).Subscribe(1, "later")
			if set.snapshot {
				old := snapshotNames(t, dir)
				require.NoError(t, r.brokers[0].Publish(t.Context(), shoal.Message{
					TopicName: "filler", QoS: 1, Retain: true, Payload: make([]byte, snapshotBytes),
				}))
				require.Eventually(t, func() bool {
					return len(slices.DeleteFunc(snapshotNames(t, dir), func(name string) bool {
						return slices.Contains(old, name)
					})) >= set.nodes
				}, timelimit.Of(time.Minute), 10*time.Millisecond)
			}
			for i := range set.nodes {
				r.cluster.Kill(i)
			}
			again := t.TempDir() // the killed nodes hold their locks for a while
			require.NoError(t, os.CopyFS(again, os.DirFS(dir)))
			b := set.start(t, again).brokers
			findSessions(t, b)
			findRetainedAndBans(t, b)
			b.connect(t, 1, "watcher", false, nil)
		})
	}
}
