package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

const (
	streamWindow  = 4 << 20
	connWindow    = 16 << 20
	ioBuffer      = 64 << 10
	keepaliveTime = 10 * time.Second
	keepaliveWait = 5 * time.Second
)

// Handler handles what other nodes send.
type Handler interface {
	// Receive handles a batch; see shoal.StateMachine.
	Receive(node string, batch []byte, accepted func(error))
	// Serve handles calls of the broker, and Control those of the cluster itself. Both are called
	// concurrently.
	Serve(ctx context.Context, node string, request []byte) ([]byte, error)
	Control(ctx context.Context, node string, request []byte) ([]byte, error)
}

// Config is the configuration of a Mesh.
type Config struct {
	Self string
	// Boot is different for each start of the node.
	Boot uint64
	// Listener accepts the connections of the other nodes. The Mesh closes it.
	Listener net.Listener
	Dial     func(ctx context.Context, addr string) (net.Conn, error)
	Handler  Handler
	Logger   *slog.Logger
	// Levels are the levels that this node supports; see package format. Default: those of this
	// program. The two ends of a link use the latest level that both support. Level returns the
	// level of the cluster, which calls use. Default: the oldest level.
	Levels format.Levels
	Level  func() int
	// ServerCredentials and ClientCredentials protect the connections. nil means plain text.
	ServerCredentials, ClientCredentials credentials.TransportCredentials
}

// Mesh has the links of this node to all others. All methods may be called concurrently.
type Mesh struct {
	cfg     Config
	server  *grpc.Server
	tunnels chan net.Conn
	ctx     context.Context
	cancel  context.CancelFunc
	codec   codec
	wg      sync.WaitGroup

	mu      sync.Mutex
	closed  bool
	remotes map[string]*remote
	// unnamed are nodes of which only the address is known; see Ask.
	unnamed map[string]*remote
	inbound map[string]*inbound
}

// New returns a Mesh. Call Start before other nodes connect.
func New(cfg Config) *Mesh {
	if cfg.ServerCredentials == nil {
		cfg.ServerCredentials = insecure.NewCredentials()
	}
	if cfg.ClientCredentials == nil {
		cfg.ClientCredentials = insecure.NewCredentials()
	}
	if cfg.Levels == (format.Levels{}) {
		cfg.Levels = format.OwnLevels()
	}
	if cfg.Level == nil {
		cfg.Level = func() int { return cfg.Levels.Oldest }
	}
	ctx, cancel := context.WithCancel(context.Background())
	return &Mesh{
		cfg:     cfg,
		tunnels: make(chan net.Conn),
		ctx:     ctx,
		cancel:  cancel,
		codec:   newCodec(),
		remotes: make(map[string]*remote),
		inbound: make(map[string]*inbound),

		unnamed: make(map[string]*remote),
	}
}

// Start starts to accept connections.
func (m *Mesh) Start() {
	m.server = grpc.NewServer(
		grpc.Creds(direct{m.cfg.ServerCredentials}),
		grpc.ForceServerCodecV2(m.codec),
		grpc.MaxRecvMsgSize(math.MaxInt32),
		grpc.StaticStreamWindowSize(streamWindow),
		grpc.StaticConnWindowSize(connWindow),
		grpc.WriteBufferSize(ioBuffer),
		grpc.ReadBufferSize(ioBuffer),
		grpc.WaitForHandlers(true),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time:    keepaliveTime,
			Timeout: keepaliveWait,
		}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime:             keepaliveTime / 2,
			PermitWithoutStream: true,
		}),
	)
	peerpb.RegisterPeerServer(m.server, service{Mesh: m})
	m.wg.Go(func() {
		if err := m.server.Serve(m.cfg.Listener); err != nil && !errors.Is(err,
			grpc.ErrServerStopped) && m.ctx.Err() == nil {
			m.cfg.Logger.Error("the listener for connections from other nodes failed", "error", err)
		}
	})
}

// Disconnect is the part of Close that does not wait for the Handler. It frees the port.
func (m *Mesh) Disconnect() {
	m.mu.Lock()
	m.closed = true
	remotes := slices.AppendSeq(slices.Collect(maps.Values(m.remotes)), maps.Values(m.unnamed))
	m.mu.Unlock()
	m.cancel()
	for _, r := range remotes {
		r.setDown(shoal.ErrClosed)
		r.disconnect()
	}
	_ = m.cfg.Listener.Close()
}

// Close fails all queued batches with ErrClosed, closes all connections and waits for all
// goroutines.
func (m *Mesh) Close() {
	m.Disconnect()
	if m.server != nil {
		m.server.Stop()
	}
	m.wg.Wait()
}

// SetAddress sets the address of a node. It closes connections to another address.
func (m *Mesh) SetAddress(node, addr string) {
	if r := m.remote(node); r != nil {
		r.setAddress(addr)
	}
}

// NodeUp records that a node is up. Batches can be forwarded to it from now on.
func (m *Mesh) NodeUp(node string) {
	if r := m.remote(node); r != nil {
		r.setUp()
	}
}

// NodeDown records that a node is lost. Everything that waits for it fails with ErrNodeLost.
func (m *Mesh) NodeDown(node string) {
	if r := m.remote(node); r != nil {
		r.setDown(fmt.Errorf("node %s: %w", node, shoal.ErrNodeLost))
	}
}

// IsConnected reports whether there is an open connection to a node.
func (m *Mesh) IsConnected(node string) bool {
	m.mu.Lock()
	r := m.remotes[node]
	m.mu.Unlock()
	return r != nil && r.isConnected()
}

// Forward sends a batch to a node; see shoal.Replicator.
func (m *Mesh) Forward(node string, batch []byte, done func(error)) bool {
	r := m.remote(node)
	return r != nil && r.forward(batch, done)
}

// spawn runs f on a goroutine for which Close waits. It returns false after Close.
func (m *Mesh) spawn(f func()) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.closed {
		m.wg.Go(f)
	}
	return !m.closed
}

// remote returns the state of a node, or nil after Close.
func (m *Mesh) remote(node string) *remote {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return nil
	}
	r := m.remotes[node]
	if r == nil {
		r = newRemote(m, node)
		m.remotes[node] = r
	}
	return r
}
