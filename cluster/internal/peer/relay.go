package peer

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// Two nodes may be unable to reach each other although both reach the rest of the cluster. Then a
// third node, the relay, copies the bytes of their connection. TLS remains between the two nodes.
// Only the connection for the broker is relayed: a node that the leader cannot reach directly is
// evicted, as it gets no entries of the replicated log.

const (
	// relayAfter is how long a node cannot be reached until a relay is used.
	relayAfter = 3 * time.Second
	// relayTimeout limits an attempt to connect through one relay.
	relayTimeout = 3 * time.Second
	// directRetryInterval is how often a node with a relayed connection is called directly. If it
	// answers, the relayed connection ends, and gRPC connects again.
	directRetryInterval = 10 * time.Second

	// relayTo is the metadata of a tunnel with the name of the node to which it leads.
	relayTo = "shoal-relay-to"
)

var errNoRelay = errors.New("peer: no other node reaches it either")

// dialOrRelay connects to the node, through a relay if it cannot be reached directly.
func (r *remote) dialOrRelay(ctx context.Context) (net.Conn, error) {
	r.mu.Lock()
	if r.unreachableSince.IsZero() {
		r.unreachableSince = time.Now()
	}
	relays := time.NewTimer(relayAfter - time.Since(r.unreachableSince))
	r.mu.Unlock()
	defer relays.Stop()

	all := newAttempts(ctx)
	defer all.end()
	all.begin(func(ctx context.Context) (net.Conn, error) {
		c, err := r.dial(ctx)
		if err == nil {
			r.reached()
		}
		return c, err
	})
	for {
		select {
		case d := <-all.results:
			if all.isFinal(d) {
				return d.conn, d.err
			}
		case <-relays.C:
			all.begin(r.relay)
		}
	}
}

// reached records that the node was reached directly.
func (r *remote) reached() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unreachableSince = time.Time{}
}

// relay connects to the node through any other node.
func (r *remote) relay(ctx context.Context) (net.Conn, error) {
	if !r.isUp() {
		return nil, errNoRelay
	}
	for _, via := range r.mesh.relays(r) {
		ctx, cancel := context.WithTimeout(ctx, relayTimeout)
		c, err := r.mesh.relayedBy(ctx, via, r.name)
		cancel()
		if err == nil {
			r.mesh.cfg.Logger.Warn("cannot reach the PeerPort of another node, so a third one relays messages; open the port in the firewalls between the nodes",
				"node", r.name, "relay", via.name)
			return r.untilReached(c), nil
		}
	}
	return nil, errNoRelay
}

// relays returns the nodes that may reach r, in random order.
func (m *Mesh) relays(r *remote) []*remote {
	m.mu.Lock()
	list := slices.Collect(maps.Values(m.remotes))
	m.mu.Unlock() // before the locks of the remotes, which are held while m.mu is taken
	list = slices.DeleteFunc(list, func(via *remote) bool { return via == r || !via.isConnected() })
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

func (r *remote) isUp() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.link != nil
}

func (r *remote) isConnected() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.link != nil && r.data != nil && r.data.GetState() == connectivity.Ready
}

// relayedBy opens a tunnel through via to the node named to.
func (m *Mesh) relayedBy(ctx context.Context, via *remote, to string) (net.Conn, error) {
	client, err := via.dataClient()
	if err != nil {
		return nil, err
	}
	streamCtx, end := context.WithCancel(metadata.AppendToOutgoingContext(m.ctx, relayTo, to))
	stop := context.AfterFunc(ctx, end)
	s, err := client.Tunnel(streamCtx)
	if err == nil {
		_, err = s.Recv() // an empty message: the relay has reached the node
	}
	if !stop() || err != nil {
		end()
		return nil, errors.Join(err, ctx.Err())
	}
	outer, inner := net.Pipe()
	if !m.spawn(func() { defer end(); m.pump(streamCtx, inner, s) }) {
		end()
		return nil, errNoRelay
	}
	return outer, nil
}

// relayFrom serves a tunnel that leads to a third node.
func (m *Mesh) relayFrom(s grpc.BidiStreamingServer[peerpb.Bytes, peerpb.Bytes], to string) error {
	m.mu.Lock()
	r := m.remotes[to]
	m.mu.Unlock()
	if r == nil {
		return status.Error(codes.NotFound, "the node is not known here")
	}
	ctx, cancel := context.WithTimeout(s.Context(), relayTimeout)
	defer cancel()
	c, err := r.dial(ctx)
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	if err := s.Send(new(peerpb.Bytes)); err != nil {
		_ = c.Close()
		return err
	}
	m.pump(s.Context(), c, s)
	return nil
}

// relayedConn is a connection through a relay.
type relayedConn struct {
	net.Conn
	closed chan struct{}
	once   sync.Once
}

func (c *relayedConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// untilReached closes a relayed connection when the node can be reached directly again.
func (r *remote) untilReached(conn net.Conn) net.Conn {
	c := &relayedConn{Conn: conn, closed: make(chan struct{})}
	watch := func() {
		again := time.NewTicker(directRetryInterval)
		defer again.Stop()
		for {
			select {
			case <-c.closed:
				return
			case <-r.mesh.ctx.Done():
				return
			case <-again.C:
			}
			ctx, cancel := context.WithTimeout(r.mesh.ctx, relayTimeout)
			direct, err := r.dial(ctx)
			cancel()
			if err == nil {
				_ = direct.Close()
				r.reached()
				_ = c.Close()
				return
			}
		}
	}
	if !r.mesh.spawn(watch) {
		_ = c.Close()
	}
	return c
}
