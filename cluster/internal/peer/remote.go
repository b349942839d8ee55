package peer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/keepalive"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// idleTimeout is how long a connection without calls and streams remains. gRPC connects again and
// again until then, also to a node that never comes back.
const idleTimeout = 10 * time.Minute

// remote is another node, with its address, the connections to it and the link.
type remote struct {
	mesh *Mesh
	name string

	failures failures

	mu               sync.Mutex
	addr             string
	unreachableSince time.Time // since when the node cannot be reached directly; zero if it can
	links            uint64
	link             *link // nil while the node is not up
	previous         *link // batches of the previous link that must fail first
	upCtx            context.Context
	cancelUp         context.CancelCauseFunc
	data, control    *grpc.ClientConn
	tunnels          map[*grpc.ClientConn]struct{}
}

func newRemote(m *Mesh, name string) *remote {
	r := &remote{mesh: m, name: name, tunnels: make(map[*grpc.ClientConn]struct{})}
	r.upCtx, r.cancelUp = context.WithCancelCause(context.Background())
	r.cancelUp(shoal.ErrNodeLost)
	return r
}

func (r *remote) setAddress(addr string) {
	r.mu.Lock()
	moved := r.addr != "" && r.addr != addr
	r.addr = addr
	r.mu.Unlock()
	if moved {
		r.disconnect() // all calls fail and are repeated
	}
}

func (r *remote) setUp() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.link == nil {
		r.unreachableSince = time.Time{}
		r.connectAtOnce()
		r.links++
		lost, lose := context.WithCancelCause(context.Background())
		l := newLink(lost, r, r.links)
		if !r.mesh.spawn(l.run) {
			lose(shoal.ErrClosed)
			return
		}
		r.link = l
		r.upCtx = lost
		r.cancelUp = lose
	}
}

// connectAtOnce ends the pauses of gRPC, which have grown to a second while the node was down. The
// node serves clients from now on, and their messages would wait. The caller holds r.mu.
//
// Only a connection that has failed pauses, and no other may be reset. ResetConnectBackoff reads a
// map without its lock, and gRPC writes to that map when a new or idle connection is set up.
func (r *remote) connectAtOnce() {
	for _, c := range []*grpc.ClientConn{r.data, r.control} {
		if c != nil && c.GetState() == connectivity.TransientFailure {
			c.ResetConnectBackoff()
		}
	}
}

func (r *remote) setDown(why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.link != nil {
		r.link, r.previous = nil, r.link
		r.cancelUp(why)
	}
}

// forward queues a batch. Without a link, the batch fails, after all earlier ones.
func (r *remote) forward(batch []byte, done func(error)) bool {
	r.mu.Lock()
	l := r.link
	if l == nil {
		l = r.previous
	}
	r.mu.Unlock()
	if l != nil && l.push(batch, done) {
		return true
	}
	return r.failures.add(r.mesh.spawn, failure{done, fmt.Errorf("node %s: %w", r.name,
		shoal.ErrNodeLost)})
}

// upContext returns a context that ends when the node is lost.
func (r *remote) upContext() context.Context {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.upCtx
}

// disconnect closes all connections.
func (r *remote) disconnect() {
	r.mu.Lock()
	conns := append(slices.Collect(maps.Keys(r.tunnels)), r.data, r.control)
	r.data, r.control = nil, nil
	r.mu.Unlock()
	for _, c := range conns {
		if c != nil {
			_ = c.Close()
		}
	}
}

// openTunnel returns a new connection for a tunnel, and a function that closes it.
func (r *remote) openTunnel() (c *grpc.ClientConn, end func(), err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c, err = r.connect(r.dial)
	if err != nil {
		return nil, nil, err
	}
	r.tunnels[c] = struct{}{}
	return c, func() {
		r.mu.Lock()
		delete(r.tunnels, c)
		r.mu.Unlock()
		_ = c.Close()
	}, nil
}

// dataClient returns the connection for the link and the calls of the broker. controlClient returns
// the one for the cluster itself.
func (r *remote) dataClient() (peerpb.PeerClient, error) {
	return r.client(&r.data, r.dialOrRelay)
}

func (r *remote) controlClient() (peerpb.PeerClient, error) { return r.client(&r.control, r.dial) }

func (r *remote) client(slot **grpc.ClientConn, dial func(context.Context) (net.Conn, error),
) (peerpb.PeerClient, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mesh.ctx.Err() != nil {
		return nil, shoal.ErrClosed
	}
	if *slot == nil {
		c, err := r.connect(dial)
		if err != nil {
			return nil, err
		}
		*slot = c
	}
	return peerpb.NewPeerClient(*slot), nil
}

// connect returns a new connection, which the caller must close.
func (r *remote) connect(dial func(context.Context) (net.Conn, error)) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+r.name, r.dialOptions(dial)...)
}

func (r *remote) dialOptions(dial func(context.Context) (net.Conn, error)) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(direct{r.mesh.cfg.ClientCredentials}),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return dial(ctx)
		}),
		grpc.WithNoProxy(),
		grpc.WithDisableServiceConfig(),
		grpc.WithIdleTimeout(idleTimeout),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay: 50 * time.Millisecond, Multiplier: 1.6,
				Jitter: 0.2, MaxDelay: time.Second,
			},
			MinConnectTimeout: connectTimeout,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time:    keepaliveTime,
			Timeout: keepaliveWait, PermitWithoutStream: true,
		}),
		grpc.WithStaticStreamWindowSize(streamWindow),
		grpc.WithStaticConnWindowSize(connWindow),
		grpc.WithWriteBufferSize(ioBuffer),
		grpc.WithReadBufferSize(ioBuffer),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(r.mesh.codec),
			grpc.MaxCallRecvMsgSize(math.MaxInt32)),
	}
}

var errNoAddress = errors.New("peer: the node's address is not known yet")

func (r *remote) dial(ctx context.Context) (net.Conn, error) {
	r.mu.Lock()
	addr := r.addr
	r.mu.Unlock()
	if addr == "" {
		return nil, errNoAddress
	}
	return dialWithRetries(ctx, r.mesh.cfg.Dial, addr)
}
