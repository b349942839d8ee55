//go:build integration

package compattest_test

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/redis"
)

// fleetSets have the hibernating sessions of offline devices. The brokers were killed after they
// had made the first commit of a broadcast. With Redis, and before 1d6232fe, only some devices have
// it then. Otherwise it is in the fan-out log, and in no queue. The sets with nodes and Redis also
// have the lease of the killed cluster.
var fleetSets = map[string]dataSet{
	"fleet-bolt":             {store: "bolt", crashed: true},
	"fleet-redis":            {store: "redis", crashed: true},
	"fleet-cluster-log":      {nodes: 3, crashed: true},
	"fleet-cluster-snapshot": {nodes: 3, snapshot: true, crashed: true},
	"fleet-cluster-redis":    {store: "redis", nodes: 3, crashed: true},
	"fleet-replicas":         {store: "redis", nodes: 3, crashed: true, disposable: true},
}

const (
	// fleetSize is more than the sessions in one portion of a broadcast.
	fleetSize = 2500
	// fleetStep is the distance between the devices that a test connects.
	fleetStep = 50
	// interrupted is the payload of the broadcast that was not stored for all devices.
	interrupted = "the interrupted broadcast"
	// reachedFile lists the devices for which the release itself finds that broadcast.
	reachedFile = "reached.txt"
)

// TestStoredFleet finds the session of each device with its messages, and the interrupted broadcast
// for the devices that had got it.
func TestStoredFleet(t *testing.T) {
	t.Parallel()
	sets := longtest.Cases(t, fleetSets, "fleet-bolt", "fleet-cluster-snapshot", "fleet-cluster-redis")
	for _, commit := range longtest.Some(t, 1, compattest.Releases()[6:]) {
		for name, set := range sets {
			set.run(t, commit+"/"+name, func(t *testing.T) {
				dir := t.TempDir()
				extract(t, filepath.Join("testdata", commit, name+".tar.zst"), dir)
				want, err := os.ReadFile(filepath.Join(dir, reachedFile))
				require.NoError(t, err)
				require.Equal(t, compattest.Lines(string(want)), findFleet(t, set.start(t, dir).brokers))
			})
		}
	}
}

// findFleet checks the sessions of the devices, and returns those with the interrupted broadcast.
func findFleet(t *testing.T, b brokers) (reached []string) {
	t.Helper()
	backend := b.visitor(t, 0, "backend")
	require.Equal(t, packets.Success, backend.Publish(1, "fleet/all", "after"))
	for i := 0; i < fleetSize; i += fleetStep {
		name := deviceName(i)
		require.Equal(t, packets.Success, backend.Publish(1, "fleet/"+name, "last"))
		device := b.connect(t, i, name, true, nil)
		expect(t, device, 1, "fleet/all", "first")
		expect(t, device, 1, "fleet/"+name, "own")
		expect(t, device, 1, "fleet/all", "second")
		next := mqtttest.Expect[*packets.Publish](device)
		if string(next.Payload) == interrupted {
			reached = append(reached, name)
			next = mqtttest.Expect[*packets.Publish](device)
		}
		require.Equal(t, "after", string(next.Payload))
		expect(t, device, 1, "fleet/"+name, "last")
	}
	return reached
}

// TestRecordFleet writes the fleetSets. record.sh runs it in the source tree of a release.
func TestRecordFleet(t *testing.T) {
	if *record == "" {
		t.Skip("record.sh runs it")
	}
	for name, set := range fleetSets {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			file := filepath.Join(*record, name+".tar.zst")
			g := &gate{ended: t.Context().Done()}
			gated := set
			gated.wrap = g.wrap
			r := gated.start(t, dir)
			fillFleet(t, r.brokers)
			if set.snapshot {
				forceSnapshots(t, r.brokers, dir)
			}
			awaitSleep()
			if set.nodes > 0 && r.redis != nil {
				records, err := r.redis.Redis("ZLEXCOUNT", "shoal:{cluster}:order", "[node/", "(node0")
				require.NoError(t, err)
				require.Equal(t, ":3", records, "each node has a record in the lease")
			}
			interruptBroadcast(t, set, r, g, dir)
			set.end(t, r, dir)
			archive(t, dir, file)

			opened, kept := t.TempDir(), t.TempDir()
			extract(t, file, opened)
			extract(t, file, kept)
			reached := findFleet(t, set.start(t, opened).brokers)
			require.NotEmpty(t, reached, "the broadcast had not begun")
			require.Equal(t, set.store != "redis", len(reached) == fleetSize/fleetStep,
				"one commit stores a broadcast for all devices, except in Redis")
			list := []byte(strings.Join(reached, "\n"))
			require.NoError(t, os.WriteFile(filepath.Join(kept, reachedFile), list, 0o600))
			archive(t, kept, file)
		})
	}
}

// fillFleet leaves offline devices on one node, with a message of their own between two broadcasts.
func fillFleet(t *testing.T, b brokers) {
	t.Helper()
	var wg sync.WaitGroup
	for first := range fleetStep {
		wg.Go(func() {
			for i := first; i < fleetSize; i += fleetStep {
				device := b.connect(t, 1, deviceName(i), false, nil)
				device.Subscribe(1, "fleet/all", "fleet/"+deviceName(i))
				device.Disconnect()
			}
		})
	}
	wg.Wait()
	awaitSleep() // with Redis, a session with a short queue would stay in memory
	backend := b.visitor(t, 0, "backend")
	send(t, backend, 1, "fleet/all", "first")
	for i := 0; i < fleetSize; i += fleetStep {
		send(t, backend, 1, "fleet/"+deviceName(i), "own")
	}
	send(t, backend, 1, "fleet/all", "second")
}

// interruptBroadcast returns when the first portion of a broadcast is stored. The next portion is
// held back by the gate, or by slow disks if the sessions are in the replicated log.
func interruptBroadcast(t *testing.T, set dataSet, r running, g *gate, dir string) {
	t.Helper()
	// With one thread, the routing ends before the first portion starts, so that portion is full.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	isStored := g.closed.Load
	if set.store == "" {
		for i := range set.nodes {
			r.cluster.SlowDisk(i, 100*time.Millisecond)
		}
		isStored = func() bool { return nodesWithBroadcast(t, dir) == set.nodes }
	}
	r.brokers.visitor(t, 1, "interrupted").Send(&packets.Publish{
		QoS: 1, PacketID: 1, TopicName: "fleet/all", Payload: []byte(interrupted),
	})
	require.Eventually(t, isStored, timelimit.Of(time.Minute), time.Millisecond)
}

// nodesWithBroadcast returns how many nodes have the interrupted broadcast in their log.
func nodesWithBroadcast(t *testing.T, dir string) int {
	t.Helper()
	nodes := make(map[string]bool)
	files := os.DirFS(dir)
	require.NoError(t, fs.WalkDir(files, ".", func(path string, _ fs.DirEntry, _ error) error {
		data, _ := fs.ReadFile(files, path) // it may be a directory, or be gone
		if bytes.Contains(data, []byte(interrupted)) {
			node, _, _ := strings.Cut(path, "/")
			nodes[node] = true
		}
		return nil
	}))
	return len(nodes)
}

// gate lets the first commit with the interrupted broadcast pass, and holds back all later ones.
type gate struct {
	closed atomic.Bool
	ended  <-chan struct{}
}

func (g *gate) pass(ctx context.Context, ops []shoal.PagedOp, commit func() error) error {
	if g.closed.Load() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-g.ended:
		}
	}
	err := commit()
	if err == nil && slices.ContainsFunc(ops, func(op shoal.PagedOp) bool {
		return bytes.Contains(slices.Concat(op.Value, op.Body), []byte(interrupted))
	}) {
		g.closed.Store(true)
	}
	return err
}

func (g *gate) wrap(store shoal.Storage) shoal.Storage {
	if shared, ok := store.(*redis.Store); ok {
		return gatedRedis{shared, g}
	}
	return gatedDisk{store.(*disk.Store), g}
}

type gatedDisk struct {
	*disk.Store
	gate *gate
}

func (gatedDisk) Paged(shoal.Storage) bool { return true }

func (s gatedDisk) Commit(ctx context.Context, ops []shoal.Op) error {
	return s.gate.pass(ctx, shoal.PagedOps(ops), func() error { return s.Store.Commit(ctx, ops) })
}

type gatedRedis struct {
	*redis.Store
	gate *gate
}

func (gatedRedis) Paged(shoal.Storage) bool { return true }

func (s gatedRedis) Commit(ctx context.Context, ops []shoal.Op) error {
	_, err := s.CommitPaged(ctx, shoal.PagedOps(ops), nil)
	return err
}

func (s gatedRedis) CommitPaged(ctx context.Context, ops []shoal.PagedOp,
	fences map[string]shoal.Fence,
) (stale []string, err error) {
	err = s.gate.pass(ctx, ops, func() error {
		stale, err = s.Store.CommitPaged(ctx, ops, fences)
		return err
	})
	return stale, err
}
