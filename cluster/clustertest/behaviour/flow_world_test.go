package behaviour_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// world is a single broker or a cluster of three. A single broker stands for all three nodes.
type world struct {
	t       *testing.T
	cluster *clustertest.Cluster // nil for a single broker
	single  *shoal.Broker
}

func aloneAndInACluster(t *testing.T, fn func(t *testing.T, w *world), opts ...shoal.Option) {
	t.Helper()
	t.Parallel()
	opts = append(opts, shoal.WithAnonymous())
	t.Run("single broker", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			b, err := shoal.New(append(opts, shoal.WithStorage(memory.New()))...)
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
			fn(t, &world{t: t, single: b})
		})
	})
	t.Run("three nodes", func(t *testing.T) {
		longtest.Cluster(t)
		synctest.Test(t, func(t *testing.T) {
			fn(t, &world{t: t, cluster: clustertest.New(t, 3,
				clustertest.WithBroker(func(int) []shoal.Option { return opts }))})
		})
	})
}

func (w *world) node(i int) *shoal.Broker {
	if w.cluster == nil {
		return w.single
	}
	return w.cluster.Node(i).Broker()
}

// connect connects a client of MQTT 3.1.1 through a pipe without a buffer. wrap may be nil.
func (w *world) connect(i int, id string, clean bool, wrap func(net.Conn) net.Conn) *mqtttest.Client {
	client, server := net.Pipe()
	require.NoError(w.t, w.node(i).ServeConn(server))
	if wrap != nil {
		client = wrap(client)
	}
	c := mqtttest.New(w.t, client, packets.V311)
	c.Connect(&packets.Connect{ClientID: id, CleanStart: clean})
	return c
}

func (w *world) publish(m shoal.Message) { require.NoError(w.t, w.node(0).Publish(w.t.Context(), m)) }
