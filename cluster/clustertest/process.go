package clustertest

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// processes has the process of each broker of a node or a site, until that broker has shut down.
// It belongs to no Cluster, because a Link gets the calls of brokers from elsewhere.
var processes sync.Map

// process stands for the operating system's process of a broker. It owns the connections that are
// not on the network of a Cluster, and closes them when the broker is killed.
type process struct {
	alive context.Context //nolint:containedctx // it is the state of the process
	kill  context.CancelFunc
}

// startProcess must be called before the broker starts.
func startProcess(b *shoal.Broker) {
	alive, kill := context.WithCancel(context.Background())
	processes.Store(b, &process{alive, kill})
}

// killProcess keeps a broker from calling any hook, and from using its connections.
func killProcess(b *shoal.Broker) {
	inventory.Of(b).Kill()
	if p, ok := processes.Load(b); ok {
		p.(*process).kill()
	}
}

// endProcess shuts a broker down gracefully.
func endProcess(b *shoal.Broker) error {
	defer processes.Delete(b)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return b.Shutdown(ctx)
}

// reap ends the goroutines of a broker that was killed. It expects errors, because the broker can
// reach nothing any more.
func reap(b *shoal.Broker) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = b.Shutdown(ctx)
	_ = endProcess(b) // the first call may return before the broker has stopped
}

// dialIn opens a connection that ends when the broker is killed. b may be any broker, or nil.
func dialIn(b *shoal.Broker, dial func() (net.Conn, error)) (net.Conn, error) {
	found, ok := processes.Load(b)
	if !ok {
		return dial()
	}
	p := found.(*process)
	if p.alive.Err() != nil {
		return nil, net.ErrClosed
	}
	conn, err := dial()
	if err != nil {
		return nil, err
	}
	return &processConn{conn, p, context.AfterFunc(p.alive, func() { _ = conn.Close() })}, nil
}

// processConn passes no byte after its process was killed, even before it has been closed.
type processConn struct {
	net.Conn
	process *process
	release func() bool
}

func (c *processConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.process.alive.Err() != nil {
		return 0, net.ErrClosed
	}
	return n, err
}

func (c *processConn) Write(b []byte) (int, error) {
	if c.process.alive.Err() != nil {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

func (c *processConn) Close() error {
	c.release()
	return c.Conn.Close()
}
