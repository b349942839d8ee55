package replicatortest_test

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/testkit/behaviourtest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// wrapper forwards only the required methods of a Cluster, and wraps the StateMachine.
type wrapper struct {
	shoal.Cluster
	wrap func(shoal.StateMachine) shoal.StateMachine
}

func (w wrapper) Start(ctx context.Context, self shoal.Node, sm shoal.StateMachine) error {
	return w.Cluster.Start(ctx, self, w.wrap(sm))
}

func forwarding(sm shoal.StateMachine) shoal.StateMachine { return struct{ shoal.StateMachine }{sm} }

// compressed is a StateMachine that changes the bytes of snapshots.
type compressed struct{ shoal.StateMachine }

func compressing(sm shoal.StateMachine) shoal.StateMachine { return compressed{sm} }

func (c compressed) Snapshot() (func(io.Writer) error, error) {
	write, err := c.StateMachine.Snapshot()
	return func(w io.Writer) error {
		z := gzip.NewWriter(w)
		return errors.Join(write(z), z.Close())
	}, err
}

func (c compressed) Restore(r io.Reader) error {
	z, err := gzip.NewReader(r)
	if err != nil {
		return err
	}
	return c.StateMachine.Restore(z)
}

// builtIn returns node i of a cluster that takes snapshots often. dir may be empty.
func builtIn(network *memnet.Network, i int, dir string) *cluster.Cluster {
	name := fmt.Sprintf("c%02d", i+1)
	return cluster.New(cluster.Config{
		Name: name, Bootstrap: i == 0, Network: network.Host(name), Join: []string{"c01:7946"},
		Dir: dir, SnapshotEntries: 32,
	})
}

// inBubble runs a test in virtual time, with a context that ends.
func inBubble(t *testing.T, fn func(*testing.T, context.Context, *memnet.Network)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // the last timers of gossip run out
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		fn(t, ctx, memnet.New(1))
	})
}

// serve starts a node, and waits until it serves clients.
func serve(ctx context.Context, t *testing.T, c shoal.Cluster, opts ...shoal.Option) *shoal.Broker {
	t.Helper()
	b, err := shoal.New(append(opts, shoal.WithMemoryOnly(), shoal.WithCluster(c))...)
	require.NoError(t, err)
	require.NoError(t, b.Start(ctx))
	t.Cleanup(func() { _ = b.Shutdown(context.Background()) })
	require.NoError(t, b.Ready(ctx))
	return b
}

// brokers is a behaviourtest.Env.
type brokers []*shoal.Broker

func (all brokers) Nodes() int { return len(all) }

func (all brokers) Dial(t testing.TB, i int) net.Conn {
	conn, err := all[i%len(all)].Dial(t.Context())
	require.NoError(t, err)
	return conn
}

func TestBehaviourBehindAWrapper(t *testing.T) {
	longtest.Only(t, "all cases with three nodes once more")
	behaviourtest.Run(t, func(t *testing.T, c *behaviourtest.Case,
		body func(*testing.T, behaviourtest.Env),
	) {
		inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network) {
			var all brokers
			for i := range 3 {
				node := wrapper{builtIn(network, i, ""), forwarding}
				all = append(all, serve(ctx, t, node, c.BrokerOptions()...))
			}
			body(t, all)
		})
	})
}

func TestTablesBehindAWrapper(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network) {
		b := serve(ctx, t, wrapper{builtIn(network, 0, ""), forwarding}, shoal.WithAnonymous())
		_, err := b.Table("t").Put(ctx, shoal.Record{Key: "k", Value: []byte("v")})
		require.NoError(t, err)
	})
}

func TestTablesWithAReplicatorThatIsNoReporter(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network) {
		b := serve(ctx, t, ownClusters(newBus(), 1)[0], shoal.WithAnonymous())
		_, err := b.Table("t").Put(ctx, shoal.Record{Key: "k", Value: []byte("v")})
		require.NoError(t, err)
		r, err := b.Table("t").Get(ctx, "k")
		require.NoError(t, err)
		require.Equal(t, "v", string(r.Value))
	})
}

// A node with a backlog restarts behind a wrapper, and sends its snapshot to a new node.
func TestBacklogBehindAWrapper(t *testing.T) {
	type wrap = func(shoal.StateMachine) shoal.StateMachine
	for name, tt := range map[string]struct{ before, after wrap }{
		"the wrapper is new":   {func(sm shoal.StateMachine) shoal.StateMachine { return sm }, forwarding},
		"it changes snapshots": {compressing, compressing},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network) {
				const count = 100
				dir := t.TempDir()
				opts := []shoal.Option{shoal.WithAnonymous(), shoal.WithBacklogWindow(2)}
				named := shoal.SubscribeOptions{QoS: 1, Name: "n"}
				first := builtIn(network, 0, dir)
				b := serve(ctx, t, struct {
					wrapper
					shoal.Reporter
				}{wrapper{first, tt.before}, first}, opts...)
				sub, err := b.Subscribe(ctx, []string{"a"}, named)
				require.NoError(t, err)
				require.NoError(t, sub.Close())
				for i := range count {
					m := shoal.Message{TopicName: "a", QoS: 1, Payload: fmt.Appendf(nil, "%500d", i)}
					require.NoError(t, b.Publish(ctx, m))
					time.Sleep(100 * time.Millisecond)
				}
				require.NoError(t, b.Shutdown(ctx))
				b = serve(ctx, t, wrapper{builtIn(network, 0, dir), tt.after}, opts...)
				other := serve(ctx, t, wrapper{builtIn(network, 1, t.TempDir()), tt.after}, opts...)
				require.NoError(t, b.Shutdown(ctx))
				sub, err = other.Subscribe(ctx, []string{"a"}, named)
				require.NoError(t, err)
				for i := range count {
					m, err := sub.Next(ctx)
					require.NoError(t, err)
					require.Equal(t, fmt.Sprintf("%500d", i), string(m.Payload))
				}
			})
		})
	}
}
