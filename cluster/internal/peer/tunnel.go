package peer

import (
	"context"
	"net"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"google.golang.org/grpc"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// tunnelChunk is the number of bytes in one message of a tunnel.
const tunnelChunk = 64 << 10

// DialTunnel opens a stream of bytes to a node. ctx limits only the time until it is open. Each
// stream has a connection of its own. Otherwise raft's heartbeats would wait behind large entries.
func (m *Mesh) DialTunnel(ctx context.Context, node string) (net.Conn, error) {
	r := m.remote(node)
	if r == nil {
		return nil, shoal.ErrClosed
	}
	conn, hangUp, err := r.openTunnel()
	if err != nil {
		return nil, err
	}
	streamCtx, cancel := context.WithCancel(m.ctx)
	end := func() { cancel(); hangUp() }
	stop := context.AfterFunc(ctx, cancel)
	s, err := peerpb.NewPeerClient(conn).Tunnel(streamCtx, grpc.WaitForReady(true))
	if !stop() || err != nil {
		end()
		if err == nil {
			err = ctx.Err()
		}
		return nil, err
	}
	// This turns gRPC's retries off for the stream. Raft reconnects by itself, and during a retry
	// gRPC holds a lock for as long as the node cannot be reached.
	s.Context()
	outer, inner := net.Pipe()
	if !m.spawn(func() { defer end(); m.pump(streamCtx, inner, s) }) {
		end()
		return nil, shoal.ErrClosed
	}
	return outer, nil
}

// Tunnel implements the gRPC service.
func (v service) Tunnel(s grpc.BidiStreamingServer[peerpb.Bytes, peerpb.Bytes]) error {
	m := v.Mesh
	if to := metadata.ValueFromIncomingContext(s.Context(), relayTo); len(to) > 0 {
		return m.relayFrom(s, to[0])
	}
	outer, inner := net.Pipe()
	select {
	case m.tunnels <- outer:
	case <-s.Context().Done():
		return s.Context().Err()
	case <-m.ctx.Done():
		return status.Error(codes.Unavailable, "the node is shutting down")
	}
	m.pump(s.Context(), inner, s)
	return nil
}

// AcceptTunnel returns the next tunnel that another node has opened. After Close it returns
// ErrClosed.
func (m *Mesh) AcceptTunnel() (net.Conn, error) {
	select {
	case c := <-m.tunnels:
		return c, nil
	case <-m.ctx.Done():
		return nil, shoal.ErrClosed
	}
}

// byteStream is one end of a tunnel.
type byteStream interface {
	Send(*peerpb.Bytes) error
	Recv() (*peerpb.Bytes, error)
}

// pump copies bytes in both directions until one side ends. The receiving goroutine ends with the
// stream, after pump has returned.
func (m *Mesh) pump(ctx context.Context, c net.Conn, s byteStream) {
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	receive := func() {
		defer c.Close()
		for {
			b, err := s.Recv()
			if err != nil {
				return
			}
			if _, err := c.Write(b.Data); err != nil {
				return
			}
		}
	}
	if !m.spawn(receive) {
		return
	}
	buf := make([]byte, tunnelChunk)
	for {
		n, err := c.Read(buf)
		if err != nil {
			return
		}
		if s.Send(&peerpb.Bytes{Data: buf[:n]}) != nil {
			return
		}
	}
}
