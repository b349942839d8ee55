package clustertest

import (
	"context"
	"log/slog"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
)

type options struct {
	seed   uint64
	onDisk bool
	broker func(i int) []shoal.Option
	app    func(i int) Application
	config func(i int, c *cluster.Config)
	shared *SharedStorage
	logger *slog.Logger
	ws     bool
	limit  time.Duration
	levels func(i int) (oldest, newest int)

	freeSpace int64
	loopback  bool
}

// Option is an option of [New].
type Option func(*options)

// WithSeed sets the seed for the random behaviour of the network. Default 1.
func WithSeed(seed uint64) Option { return func(o *options) { o.seed = seed } }

// WithDisk stores the raft log and the snapshots of each node in a directory, so that they
// survive a restart. By default they are in memory.
func WithDisk() Option { return func(o *options) { o.onDisk = true } }

// WithBroker adds options to the broker of each node. f gets the number of the node, from 0.
// Without it, everyone may connect.
func WithBroker(f func(i int) []shoal.Option) Option { return func(o *options) { o.broker = f } }

// Application is your own code on one node or [Site], from a start of its broker to its end.
type Application struct {
	// Options are given to the broker. Without [WithBroker], they must say who may connect.
	Options []shoal.Option
	// Run is called on a goroutine of its own when the broker has started. It may be nil. ctx ends
	// when the node is killed, or after it has stopped. The test fails if Run returns an error
	// before that. A killed process does nothing more, so Run should not clean up after ctx.
	Run func(ctx context.Context, b *shoal.Broker) error
}

// WithApplication calls f at each start of a node that serves clients, so that the application
// starts without memory, like a new process. [Cluster.Kill] and [Cluster.Stop] wait for its end.
func WithApplication(f func(i int) Application) Option { return func(o *options) { o.app = f } }

// WithConfig changes the configuration of each node before the node starts. A node that it makes a
// witness gets no listeners, no storage, and none of the options of [WithBroker]. For stateless
// replicas, set only Disposable, and add [WithSharedStorage].
func WithConfig(f func(i int, c *cluster.Config)) Option {
	return func(o *options) { o.config = f }
}

// WithLevels is [Cluster.Upgrade] for the first start of each node. If the first node, which
// creates the cluster, supports only an earlier level, the cluster stays there as during a rolling
// upgrade.
func WithLevels(f func(i int) (oldest, newest int)) Option {
	return func(o *options) { o.levels = f }
}

// WithLogger sets the logger of all nodes. By default nothing is logged.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.logger = l } }

// WithWebSocket adds a WebSocket listener to each node; see [Cluster.DialWebSocket].
func WithWebSocket() Option { return func(o *options) { o.ws = true } }
