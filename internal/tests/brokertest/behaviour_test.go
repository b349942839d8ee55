package brokertest

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/testkit/behaviourtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/sleeptest"
	"github.com/shoalmq/shoal/internal/transport/listen"
)

// start starts a broker that accepts everyone, and stops it at the end of the test.
func start(t testing.TB, opts ...shoal.Option) *shoal.Broker {
	t.Helper()
	return startWith(t, append([]shoal.Option{shoal.WithAnonymous()}, opts...)...)
}

// startWith is start with an Authenticator among the options.
func startWith(t testing.TB, opts ...shoal.Option) *shoal.Broker {
	t.Helper()
	b, err := shoal.New(append(opts, shoal.WithMemoryOnly())...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { stop(t, b) })
	return b
}

func stop(t testing.TB, b *shoal.Broker) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 10*time.Second)
	defer cancel()
	require.NoError(t, b.Shutdown(ctx))
}

// one is a broker whose clients connect without a socket.
type one struct{ b *shoal.Broker }

func (e one) Nodes() int { return 1 }

func (e one) Dial(t testing.TB, _ int) net.Conn {
	t.Helper()
	conn, err := e.b.Dial(t.Context())
	require.NoError(t, err)
	return conn
}

// TestBehaviour runs all cases with one broker in virtual time.
func TestBehaviour(t *testing.T) {
	behaviourtest.Run(t, func(t *testing.T, c *behaviourtest.Case,
		body func(*testing.T, behaviourtest.Env),
	) {
		synctest.Test(t, func(t *testing.T) { body(t, one{startWith(t, c.BrokerOptions()...)}) })
	})
}

// TestBehaviourWithAndWithoutSleep runs the cases with the extremes of sleeptest.Extremes.
func TestBehaviourWithAndWithoutSleep(t *testing.T) {
	for name, window := range map[string]int{"at once": 1, "never": 2} {
		t.Run(name, func(t *testing.T) {
			behaviourtest.RunSome(t, func(t *testing.T, c *behaviourtest.Case,
				body func(*testing.T, behaviourtest.Env),
			) {
				options := append(c.BrokerOptions(), sleeptest.Extremes(window))
				synctest.Test(t, func(t *testing.T) { body(t, one{startWith(t, options...)}) })
			})
		})
	}
}

// TestBehaviourTCP runs all cases over TCP. Cases about time use a network in memory with virtual
// time.
func TestBehaviourTCP(t *testing.T) {
	t.Parallel()
	behaviourtest.RunSome(t, func(t *testing.T, c *behaviourtest.Case,
		body func(*testing.T, behaviourtest.Env),
	) {
		if c.Timed {
			synctest.Test(t, func(t *testing.T) {
				l, dial := inMemory(t)
				body(t, over{
					one{startWith(t, append(c.BrokerOptions(), shoal.WithListener(l))...)},
					dial,
				})
			})
			return
		}
		b := startWith(t, append(c.BrokerOptions(), shoal.WithListen("tcp://127.0.0.1:0"))...)
		body(t, over{one{b}, func(ctx context.Context) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", b.Addrs()[0].String())
		}})
	})
}

// TestBehaviourWebSocket runs all cases over WebSocket, on the same networks.
func TestBehaviourWebSocket(t *testing.T) {
	t.Parallel()
	behaviourtest.RunSome(t, func(t *testing.T, c *behaviourtest.Case,
		body func(*testing.T, behaviourtest.Env),
	) {
		if c.Timed {
			synctest.Test(t, func(t *testing.T) {
				l, dial := inMemory(t)
				b := startWith(t, append(c.BrokerOptions(),
					shoal.WithListener(listen.WebSocket(l, "/mqtt", listen.WebSocketOptions{})))...)
				body(t, over{one{b}, func(ctx context.Context) (net.Conn, error) {
					return mqtttest.DialWebSocket(ctx, "ws://broker/mqtt", dial)
				}})
			})
			return
		}
		b := startWith(t, append(c.BrokerOptions(), shoal.WithListen("ws://127.0.0.1:0"))...)
		addr := b.Addrs()[0].String()
		body(t, over{one{b}, func(ctx context.Context) (net.Conn, error) {
			return mqtttest.DialWebSocket(ctx, "ws://"+addr+"/mqtt",
				func(ctx context.Context) (net.Conn, error) {
					return new(net.Dialer).DialContext(ctx, "tcp", addr)
				})
		}})
	})
}

// over is a broker whose clients connect with the function dial.
type over struct {
	one
	dial func(context.Context) (net.Conn, error)
}

func (e over) Dial(t testing.TB, _ int) net.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	conn, err := e.dial(ctx)
	require.NoError(t, err)
	return conn
}

// inMemory returns a listener on a network in memory, and a function that connects to it.
func inMemory(t *testing.T) (net.Listener, func(context.Context) (net.Conn, error)) {
	t.Helper()
	network := memnet.New(1)
	l, err := network.Host("broker").Listen(":1883")
	require.NoError(t, err)
	return l, func(ctx context.Context) (net.Conn, error) {
		return network.Host("client").Dial(ctx, "broker:1883")
	}
}
