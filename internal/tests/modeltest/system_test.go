package modeltest_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/testkit/replicatest"
	"github.com/shoalmq/shoal/internal/testkit/sleeptest"
	"github.com/shoalmq/shoal/storage/disk"
)

// system is the broker of a set-up.
type system interface {
	// serving returns a node, or another one if that node takes no clients.
	serving(node int) int
	broker(node int) *shoal.Broker
	dial(node int) (net.Conn, error)
	// fail causes a fault, and returns how much longer the system may need to recover from it.
	fail(s step) (recovery time.Duration, err error)
	// awayNode returns the node that takes no clients, or -1, and awayFault the reason.
	awayNode() int
	awayFault() string
	// beginHealing brings that node back, and heal also waits until it serves.
	beginHealing() error
	heal() error
	users(node int) *builtin.Users
	correctClocks()
	// compareNodes returns an error if the nodes differ in their replicated state.
	compareNodes() error
}

var setUps = []string{"single", "cluster", "shared"}

// startSystem calls more at each start of a node, for further options.
func startSystem(t *testing.T, setUp step, drops shoal.DropObserver, more func(node int) []shoal.Option) system {
	t.Helper()
	require.Contains(t, setUps, setUp.Do)
	if setUp.Do == "single" {
		s := &single{t: t, setUp: setUp, drops: drops, more: more, dir: t.TempDir()}
		t.Cleanup(s.correctClocks)
		if setUp.Behind {
			clock.TestOffset.Store(int64(behind))
		}
		require.NoError(t, s.start())
		return s
	}
	s := &threeNodes{t: t, setUp: setUp, drops: drops, more: more}
	s.start()
	return s
}

// behind is the offset of a wrong clock.
const behind = -2 * time.Hour

// brokerOptions returns the options for one start of a broker. users is nil without step.Users.
func brokerOptions(t *testing.T, setUp step, drops shoal.DropObserver) (opts []shoal.Option, users *builtin.Users) {
	t.Helper()
	opts = []shoal.Option{shoal.WithAnonymous()}
	if setUp.Users {
		var err error
		users, err = builtin.New(builtin.Config{FilterOnDelivery: setUp.Filter})
		require.NoError(t, err)
		opts = []shoal.Option{shoal.WithAuthenticator(ambiguousUsers{users, t})}
	}
	opts = append(opts, sleeptest.Extremes(setUp.Window))
	// A script may leave messages unacknowledged for hours.
	limits := shoal.Limits{StickyTimeout: math.MaxInt64}
	if setUp.Queue > 0 {
		limits.QueuedMessages = setUp.Queue
		opts = append(opts, shoal.WithHook(drops))
	}
	if setUp.Queue > 0 && !setUp.Tell {
		limits.WhenFull = shoal.QueueDropNewest
	}
	if setUp.Queue > 0 && setUp.Oldest {
		limits.WhenFull = shoal.QueueDropOldest
	}
	if setUp.Excess {
		limits.ReceiveMaximum = 1
	}
	if setUp.Codes {
		opts = append(opts, shoal.WithRefusalCodes())
	}
	opts = append(opts, shoal.WithLimits(limits))
	for _, name := range protectedIn(setUp) {
		opts = append(opts, shoal.WithRefuseWhenFull(strings.Replace(name, ":x:", ":"+shoal.TenantPrefix("x"), 1)))
	}
	if setUp.PerSubscription {
		opts = append(opts, shoal.WithDeliveryPerSubscription())
	}
	if setUp.Intercept {
		opts = append(opts, shoal.WithHook(allowAll{}))
	}
	opts = append(opts, shoal.WithSharedStrategy(shoal.SharedStrategy(setUp.Strategy)))
	if setUp.QueueQoS0 {
		opts = append(opts, shoal.WithQueuedQoS0())
	}
	return opts, users
}

type allowAll struct{}

func (allowAll) InterceptDeliver(context.Context, *shoal.DeliverEvent) error { return nil }

// logger prints the logs of the brokers if MODEL_LOG is set.
func logger() *slog.Logger {
	if os.Getenv("MODEL_LOG") == "" {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// restoreInto takes a backup, lets replace start an empty system, and restores the backup there.
func restoreInto(ctx context.Context, s system, node int, replace func() error) error {
	var backup bytes.Buffer
	if _, err := s.broker(node).Backup(ctx, &backup, shoal.BackupOptions{}); err != nil {
		return err
	}
	if err := replace(); err != nil {
		return err
	}
	_, err := s.broker(node).Restore(ctx, &backup, shoal.BackupOptions{})
	return err
}

// single is one broker on a disk.
type single struct {
	t     *testing.T
	setUp step
	drops shoal.DropObserver
	more  func(node int) []shoal.Option
	dir   string
	own   *builtin.Users
	b     *shoal.Broker
	store *killableStore
}

// killableStore writes nothing after its broker was killed. Each commit of a real broker is synced,
// so a power cut leaves the same.
type killableStore struct {
	*disk.Store
	latency time.Duration
	killed  atomic.Bool
}

func (s *killableStore) Commit(ctx context.Context, ops []shoal.Op) error {
	time.Sleep(s.latency)
	if s.killed.Load() {
		return errors.New("the broker was killed")
	}
	return s.Store.Commit(ctx, ops)
}

func (s *killableStore) Paged(shoal.Storage) bool { return true }

func (s *single) start() error {
	s.store = &killableStore{
		Store: disk.Open(filepath.Join(s.dir, "mqtt.db"), disk.WithNoSync()), latency: millis(s.setUp.Latency),
	}
	opts, users := brokerOptions(s.t, s.setUp, s.drops)
	opts = append(opts, s.more(0)...)
	b, err := shoal.New(append(opts, shoal.WithStorage(s.store), shoal.WithLogger(logger()))...)
	if err != nil {
		return err
	}
	s.b = b
	s.own = users
	if users != nil {
		users.Attach(b)
		s.t.Cleanup(func() { require.NoError(s.t, users.Close()) })
	}
	s.t.Cleanup(func() { _ = b.Shutdown(context.Background()) }) // it may have been killed
	return b.Start(s.t.Context())
}

func (s *single) kill() {
	s.store.killed.Store(true)
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Millisecond)
	defer cancel()
	_ = s.b.Shutdown(ctx)           // it cannot store anything
	_ = s.b.Shutdown(s.t.Context()) // this call waits until the store is closed
}

func (s *single) fail(f step) (time.Duration, error) {
	switch {
	case f.Do == "restore":
		return 0, restoreInto(s.t.Context(), s, 0, func() error {
			s.kill()
			s.dir = s.t.TempDir()
			return s.start()
		})
	case faults[f.Do].crash:
		s.kill()
	default:
		if err := s.b.Shutdown(s.t.Context()); err != nil {
			return 0, err
		}
	}
	time.Sleep(millis(f.Millis))
	if f.Behind {
		clock.TestOffset.Store(int64(behind))
	}
	return 0, s.start()
}

func (s *single) serving(int) int            { return 0 }
func (s *single) broker(int) *shoal.Broker   { return s.b }
func (s *single) dial(int) (net.Conn, error) { return s.b.Dial(s.t.Context()) }
func (s *single) users(int) *builtin.Users   { return s.own }
func (s *single) awayNode() int              { return -1 }
func (s *single) awayFault() string          { return "" }
func (s *single) beginHealing() error        { return nil }
func (s *single) heal() error                { return nil }
func (s *single) compareNodes() error        { return nil }
func (s *single) correctClocks()             { clock.TestOffset.Store(0) }

// threeNodes is a cluster with its sessions on the disks of the nodes, or in a shared store.
type threeNodes struct {
	t     *testing.T
	setUp step
	c     *clustertest.Cluster
	away  int    // the node that takes no clients, or -1
	fault string // why; "" once it is coming back
	drops shoal.DropObserver
	more  func(node int) []shoal.Option
	store *clustertest.SharedStorage // nil unless it is shared
	own   [nodes]*builtin.Users
}

const nodes = 3

func (s *threeNodes) start() {
	opts := []clustertest.Option{
		clustertest.WithDisk(), clustertest.WithLogger(logger()),
		clustertest.WithApplication(s.application),
		clustertest.WithConfig(func(_ int, c *cluster.Config) {
			c.Bootstrap = false
			c.ExpectNodes = nodes
			if s.setUp.Snapshots {
				c.SnapshotBytes = 32 << 10
			}
		}),
	}
	if s.setUp.Do == "shared" {
		s.store = clustertest.NewSharedStorage()
		s.store.Page()
		opts = append(opts, clustertest.WithSharedStorage(s.store))
	}
	s.c = clustertest.New(s.t, 0, opts...)
	s.away = -1
	for range nodes {
		i := s.c.AddStopped()
		s.c.Network().Host(s.c.Node(i).Name)
		if s.setUp.Behind {
			s.c.SetClock(i, behind)
		}
	}
	s.startAll()
	for i := range nodes {
		for j := range nodes {
			s.c.Network().SetDelay(s.c.Node(i).Name, s.c.Node(j).Name, millis(s.setUp.Latency))
		}
	}
}

func (s *threeNodes) application(node int) clustertest.Application {
	opts, users := brokerOptions(s.t, s.setUp, s.drops)
	opts = append(opts, s.more(node)...)
	s.own[node] = users
	app := clustertest.Application{
		Options: append(opts, shoal.WithDurability(shoal.Durabilities{Broker: shoal.DurabilityFsync})),
	}
	if users != nil {
		app.Run = func(ctx context.Context, b *shoal.Broker) error {
			users.Attach(b)
			<-ctx.Done()
			return users.Close()
		}
	}
	return app
}

func (s *threeNodes) startAll() {
	each(s.c.StartAgain)
	each(s.c.AwaitServing)
}

func each(fn func(node int)) {
	for i := range nodes {
		fn(i)
	}
}

func (s *threeNodes) fail(f step) (recovery time.Duration, err error) {
	const eviction = 5 * time.Second
	switch f.Do {
	case "restore":
		return time.Second, restoreInto(s.t.Context(), s, f.Node, func() error {
			each(s.c.Kill)
			s.start()
			return nil
		})
	case "power", "restart-all":
		if f.Do == "power" {
			s.c.CutPower(0, 1, 2)
		} else {
			each(s.c.Stop)
		}
		time.Sleep(millis(f.Millis))
		if f.Behind {
			s.setUp.Behind = true
			each(func(node int) { s.c.SetClock(node, behind) })
		}
		s.startAll()
		return 2 * time.Second, nil
	case "drain":
		err = s.broker(f.Node).Drain(s.t.Context(), shoal.DrainOptions{})
	case "stop", "restart":
		s.c.Stop(f.Node)
	case "kill", "failover":
		s.c.Kill(f.Node)
	case "isolate":
		s.c.Partition([]int{f.Node}, []int{(f.Node + 1) % nodes, (f.Node + 2) % nodes})
	case "pause":
		s.c.Pause(f.Node)
	case "wipe":
		s.c.Kill(f.Node)
		s.c.Wipe(f.Node)
	}
	s.away = f.Node
	s.fault = f.Do
	switch f.Do {
	case "failover", "isolate", "pause":
		return eviction, nil
	case "kill", "wipe", "restart":
		time.Sleep(millis(f.Millis))
		err = s.heal()
	}
	return 2 * time.Second, err
}

func (s *threeNodes) beginHealing() error {
	fault := s.fault
	s.fault = ""
	switch fault {
	case "":
	case "isolate":
		s.c.Heal()
	case "pause":
		s.c.Resume(s.away)
	case "drain":
		return s.broker(s.away).UndrainNode(s.t.Context(), s.c.Node(s.away).Name)
	default:
		s.c.StartAgain(s.away)
	}
	return nil
}

func (s *threeNodes) heal() error {
	if err := s.beginHealing(); err != nil || s.away < 0 {
		return err
	}
	s.c.AwaitServing(s.away)
	s.away = -1
	return nil
}

func (s *threeNodes) awayNode() int                 { return s.away }
func (s *threeNodes) awayFault() string             { return s.fault }
func (s *threeNodes) users(node int) *builtin.Users { return s.own[node] }

func (s *threeNodes) serving(node int) int {
	if node == s.away {
		node++
	}
	return node % nodes
}

func (s *threeNodes) broker(node int) *shoal.Broker { return s.c.Node(node).Broker() }

func (s *threeNodes) dial(node int) (net.Conn, error) { return s.c.DialContext(s.t.Context(), node) }

func (s *threeNodes) correctClocks() {
	s.setUp.Behind = false
	each(func(node int) { s.c.SetClock(node, 0) })
}

func (s *threeNodes) compareNodes() error {
	if s.fault == "pause" { // it could not even stop
		if err := s.heal(); err != nil {
			return err
		}
	}
	return replicatest.Compare(s.c)
}
