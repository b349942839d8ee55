package replicatortest_test

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/discovery"
)

// trap panics once in one method, after it is armed.
type trap struct {
	method string
	armed  atomic.Bool
}

func (p *trap) in(method string) {
	if method == p.method && p.armed.Swap(false) {
		panic("a fault in " + method)
	}
}

type panickingCluster struct {
	shoal.Cluster
	*trap
}

func (c panickingCluster) Start(ctx context.Context, self shoal.Node, sm shoal.StateMachine) error {
	return c.Cluster.Start(ctx, self, panickingMachine{sm, c.trap})
}

func (c panickingCluster) ProposeAsync(cmd []byte, done func(any, error)) {
	c.Cluster.ProposeAsync(cmd, done)
	c.in("ProposeAsync")
}

func (c panickingCluster) Forward(node string, batch []byte, done func(error)) bool {
	c.in("Forward")
	return c.Cluster.Forward(node, batch, done)
}

func (c panickingCluster) Serving() bool {
	c.in("Serving")
	return c.Cluster.Serving()
}

type panickingMachine struct {
	shoal.StateMachine
	*trap
}

func (m panickingMachine) Apply(index uint64, node string, cmd []byte) any {
	m.in("Apply")
	return m.StateMachine.Apply(index, node, cmd)
}

func (m panickingMachine) Snapshot() (func(io.Writer) error, error) {
	m.in("Snapshot")
	return m.StateMachine.Snapshot()
}

// The node asks for a restart, and the other one goes on with all that was acknowledged.
func TestPanicOfAReplicatorStopsOnlyItsNode(t *testing.T) {
	for _, method := range []string{"ProposeAsync", "Forward", "Serving", "Apply", "Snapshot"} {
		t.Run(method, func(t *testing.T) {
			inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network) {
				p := &trap{method: method}
				b := serve(ctx, t, panickingCluster{builtIn(network, 0, ""), p}, shoal.WithAnonymous())
				other := serve(ctx, t, builtIn(network, 1, ""), shoal.WithAnonymous())
				sub, err := other.Subscribe(ctx, []string{"a"}, shoal.SubscribeOptions{QoS: 1})
				require.NoError(t, err)
				p.armed.Store(true)
				m := shoal.Message{TopicName: "a", QoS: 1, Retain: true, Payload: []byte("x")}
				for b.Publish(ctx, m) == nil {
					_, err := sub.Next(ctx)
					require.NoError(t, err)
					time.Sleep(50 * time.Millisecond)
				}
				short, cancel := context.WithTimeout(ctx, 5*time.Second)
				defer cancel()
				require.ErrorContains(t, b.Ready(short), "has panicked; restart the node")
				require.NoError(t, other.Publish(ctx, m))
			})
		})
	}
}

// panickingNetwork is a Network, a Resolver and a Discovery.
type panickingNetwork struct {
	*memnet.Host
	*trap
}

func (n panickingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n.in("Dial")
	return n.Host.Dial(ctx, addr)
}

func (n panickingNetwork) LookupHost(ctx context.Context, host string) ([]string, error) {
	n.in("LookupHost")
	return n.Host.LookupHost(ctx, host)
}

func (n panickingNetwork) Run(ctx context.Context, self shoal.Node, update func([]shoal.Node),
) error {
	n.in("Run")
	return discovery.Static{"10.0.0.1:17946", "10.0.0.2:17946"}.Run(ctx, self, update)
}

func TestClusterFormsAfterAPanicOfItsNetworkOrDiscovery(t *testing.T) {
	for _, method := range []string{"Dial", "LookupHost", "Run"} {
		t.Run(method, func(t *testing.T) {
			inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network) {
				for i, name := range []string{"c01", "c02"} {
					n := panickingNetwork{network.Host(name), &trap{method: method}}
					n.armed.Store(true)
					cfg := cluster.Config{Name: name, Bootstrap: i == 0, Network: n, BindIP: n.IP()}
					if method == "Run" {
						cfg.Discovery = n
					} else {
						cfg.Join = []string{"c01:7946"}
					}
					serve(ctx, t, cluster.New(cfg), shoal.WithAnonymous())
					t.Cleanup(func() { require.False(t, n.armed.Load()) })
				}
			})
		})
	}
}
