package compattest_test

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/redis"
)

var record = flag.String("record", "", "the directory to which TestRecord writes the data sets")

// openBadger is nil in the source tree of the first release, which had no such driver.
var openBadger func(dir string) shoal.Storage

func isFirstRelease() bool { return openBadger == nil }

// dataSet is a way to store data, and how the brokers that wrote it ended.
type dataSet struct {
	name     string
	store    string // "bolt", "badger", "redis", or "" for the replicated log alone
	nodes    int    // 0 for a single broker
	snapshot bool   // the content is in a snapshot of the replicated log
	crashed  bool   // the files are as after kill -9, otherwise as after Shutdown
	memory   bool   // the replicated log was only in memory
	first    bool   // only the first release could write it
	// disposable nodes are stateless replicas, without a directory.
	disposable bool
	options    []shoal.Option
	// wrap, if it is set, returns what the brokers get in place of their store.
	wrap func(shoal.Storage) shoal.Storage
	// access returns the options of a node that decide who may connect. Nil accepts everybody.
	access func(node int) []shoal.Option
}

var dataSets = []dataSet{
	{name: "bolt", store: "bolt"},
	{name: "bolt-crashed", store: "bolt", crashed: true},
	{name: "badger", store: "badger"},
	{name: "redis", store: "redis"},
	{name: "cluster-redis", store: "redis", nodes: 3, crashed: true},
	{name: "cluster-log", nodes: 3, crashed: true},
	{name: "cluster-snapshot", nodes: 3, snapshot: true, crashed: true},
	{name: "cluster-stopped", nodes: 3},
	{name: "cluster-redis-stopped", store: "redis", nodes: 3},
	{name: "cluster-bolt", store: "bolt", nodes: 3, first: true},
	{name: "cluster-bolt-only", store: "bolt", nodes: 3, memory: true, first: true},
}

// TestStoredData opens what each release has stored, and finds everything in it. The latest
// release must have all data sets. An earlier one has those that it could write, of which the quick
// tests open some.
func TestStoredData(t *testing.T) { openDataSets(t, quickSets) }

// selection says whether a test opens a data set of a release.
type selection func(commit string, s dataSet) bool

// quickSets selects the data sets of the latest release that need no server. older_test.go and
// redis_test.go open the others.
func quickSets(commit string, s dataSet) bool {
	releases := compattest.Releases()
	return commit == releases[len(releases)-1] && s.store != "redis"
}

func openDataSets(t *testing.T, wanted selection) {
	t.Parallel()
	releases := compattest.Releases()
	for i, commit := range releases {
		sets := dataSets
		if i < len(releases)-1 {
			sets = longtest.Some(t, 4, dataSets)
		}
		for _, set := range sets {
			if !wanted(commit, set) {
				continue
			}
			file := filepath.Join("testdata", commit, set.name+".tar.zst")
			if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) &&
				(i < len(releases)-1 || set.first) {
				continue
			}
			set.run(t, commit+"/"+set.name, func(t *testing.T) {
				dir := t.TempDir()
				extract(t, file, dir)
				b := set.start(t, dir).brokers
				if set.store == "bolt" && set.memory {
					for i, node := range b {
						restoreStore(t, node, filepath.Join(dir, fmt.Sprintf("mqtt-%d.db", i)))
					}
				}
				findSessions(t, b)
				if !set.memory {
					findRetainedAndBans(t, b)
				}
				// The first release kept wills in the replicated log only. If it has published one
				// while its last node stopped, a shared store has the message and the log does not know.
				if i > 0 || (set.nodes > 0 && !set.memory) {
					findWills(t, b, i == 0 && set.store == "redis" && !set.crashed)
				}
			})
		}
	}
}

// restoreStore does what shoal -restore does with a store. In the first release, each node could
// have one of its own.
func restoreStore(t *testing.T, node *shoal.Broker, path string) {
	t.Helper()
	single, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(disk.Open(path)))
	require.NoError(t, err)
	require.NoError(t, single.Start(t.Context()))
	var backup bytes.Buffer
	_, err = single.Backup(t.Context(), &backup, shoal.BackupOptions{})
	require.NoError(t, errors.Join(err, single.Shutdown(t.Context())))
	_, err = node.Restore(t.Context(), &backup, shoal.BackupOptions{KeepSessions: true})
	require.NoError(t, err)
}

// run runs a parallel subtest. A cluster that needs no server runs in virtual time, because in real
// time its nodes lose their leases when the disk or the CPU of a busy machine stalls.
func (s dataSet) run(t *testing.T, name string, test func(t *testing.T)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		if s.nodes == 0 || s.store == "redis" {
			test(t)
			return
		}
		today := time.Now()
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(today)) // the data has real dates
			test(t)
		})
	})
}

// running is what start has started.
type running struct {
	brokers brokers
	cluster *clustertest.Cluster
	redis   *testservers.Server
}

// start starts the brokers with their data in dir. A cluster is on a simulated network, so its
// nodes have the addresses that are in their files.
func (s dataSet) start(t *testing.T, dir string) (r running) {
	t.Helper()
	if s.store == "redis" {
		r.redis = testservers.Redis(t, "--dir", dir, "--appendonly", "no")
		// The server has loaded its dump. Without an append-only file, the brokers would keep their
		// queues in memory, and tell their clients of a possible loss after each restart.
		_, err := r.redis.Redis("CONFIG", "SET", "appendonly", "yes")
		require.NoError(t, err)
	}
	options := func(node int) []shoal.Option {
		opts := []shoal.Option{shoal.WithAnonymous()}
		if s.access != nil {
			opts = s.access(node)
		}
		opts = append(opts, s.options...)
		var store shoal.Storage
		switch s.store {
		case "bolt":
			if s.nodes > 0 {
				return opts // see restoreStore
			}
			store = disk.Open(filepath.Join(dir, "mqtt.db"))
		case "badger":
			store = openBadger(filepath.Join(dir, "badger"))
		case "redis":
			store = redis.Open("redis://" + r.redis.Addr())
		default:
			return opts
		}
		if s.wrap != nil {
			store = s.wrap(store)
		}
		return append(opts, shoal.WithStorage(store))
	}
	if s.nodes == 0 {
		b, err := shoal.New(options(0)...)
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
		r.brokers = brokers{b}
		return r
	}
	r.cluster = clustertest.New(t, s.nodes, clustertest.WithBroker(options),
		clustertest.WithConfig(func(_ int, c *cluster.Config) {
			c.Disposable = s.disposable
			if !s.disposable && (!s.memory || *record == "") {
				c.Dir = filepath.Join(dir, c.Name)
			}
			if s.snapshot {
				c.SnapshotBytes = snapshotBytes
			}
		}))
	for i := range s.nodes {
		r.brokers = append(r.brokers, r.cluster.Node(i).Broker())
	}
	return r
}

// end leaves the files of the data set in dir. A single broker that is to have crashed keeps
// running: it is idle, so a copy of its file is what a crash would leave.
func (s dataSet) end(t *testing.T, r running, dir string) {
	t.Helper()
	for i := range s.nodes {
		if s.crashed {
			r.cluster.Kill(i)
		} else {
			r.cluster.Stop(i)
		}
	}
	if s.nodes == 0 && !s.crashed {
		require.NoError(t, r.brokers[0].Shutdown(t.Context()))
	}
	if r.redis != nil {
		_, err := r.redis.Redis("CONFIG", "SET", "appendonly", "no")
		require.NoError(t, errors.Join(err, os.RemoveAll(filepath.Join(dir, "appendonlydir"))))
		answer, err := r.redis.Redis("SAVE")
		require.NoError(t, err)
		require.Equal(t, "+OK", answer)
	}
	if s.nodes > 0 && s.crashed {
		require.Equal(t, s.snapshot, snapshots(t, dir) > 0)
	}
}

// stop shuts the brokers down, so that start can use dir again.
func (s dataSet) stop(t *testing.T, r running, dir string) {
	t.Helper()
	s.crashed = false
	s.end(t, r, dir)
}

// snapshots returns how many nodes have a complete snapshot that is not among the old ones.
func snapshots(t *testing.T, dir string, old ...string) int {
	t.Helper()
	files := slices.DeleteFunc(snapshotNames(t, dir), func(name string) bool {
		return slices.Contains(old, name)
	})
	for i := range files {
		files[i] = filepath.Dir(filepath.Dir(files[i]))
	}
	return len(slices.Compact(files))
}

// snapshotBytes is more than fill adds to the log, but not more than the backlogs do.
const snapshotBytes = 256 << 10

// snapshotNames returns a file of each complete snapshot of all nodes.
func snapshotNames(t *testing.T, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*", "snapshots", "*[0-9]", "meta.json"))
	require.NoError(t, err)
	return files
}

func extract(t *testing.T, file, dir string) {
	t.Helper()
	data, err := compattest.ReadCompressed(file)
	require.NoError(t, err)
	root, err := os.OpenRoot(dir)
	require.NoError(t, err)
	defer func() { require.NoError(t, root.Close()) }()
	for r := tar.NewReader(bytes.NewReader(data)); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		require.NoError(t, err)
		if h.Typeflag == tar.TypeDir {
			require.NoError(t, root.MkdirAll(h.Name, 0o700))
			continue
		}
		content, err := io.ReadAll(r)
		require.NoError(t, err)
		require.NoError(t, root.WriteFile(h.Name, content, 0o600))
	}
}
