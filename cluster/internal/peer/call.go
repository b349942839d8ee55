package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// HandlerError is an error that the handler on the other node has returned.
type HandlerError struct {
	Node, Reason string
}

// Error implements error.
func (e *HandlerError) Error() string { return fmt.Sprintf("node %s: %s", e.Node, e.Reason) }

// Call sends a request to the broker of a node that is up, and returns the answer. It waits for a
// connection until ctx ends. If the node is lost, it returns ErrNodeLost. If the handler on the
// other node returns an error, Call returns a *HandlerError.
func (m *Mesh) Call(ctx context.Context, node string, request []byte) ([]byte, error) {
	r := m.remote(node)
	if r == nil {
		return nil, shoal.ErrClosed
	}
	client, err := r.dataClient()
	if err != nil {
		return nil, err
	}
	up := r.upContext()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(up, func() { cancel(context.Cause(up)) })()
	return m.call(ctx, client, node, false, request, grpc.WaitForReady(true))
}

// largeControl is the size of a request of Control above which it does not use the connection of
// the others, such as the renewals of leases. These would wait behind it.
const largeControl = 64 << 10

// Control sends a request to the cluster part of a node, which need not be up. It fails at once if
// there is no connection.
func (m *Mesh) Control(ctx context.Context, node string, request []byte) ([]byte, error) {
	r := m.remote(node)
	if r == nil {
		return nil, shoal.ErrClosed
	}
	connect := r.controlClient
	if len(request) > largeControl {
		connect = r.dataClient
	}
	client, err := connect()
	if err != nil {
		return nil, err
	}
	return m.call(ctx, client, node, true, request)
}

func (m *Mesh) call(ctx context.Context, client peerpb.PeerClient, node string, control bool,
	body []byte, opts ...grpc.CallOption,
) ([]byte, error) {
	if err := context.Cause(ctx); err != nil {
		return nil, fmt.Errorf("calling node %s: %w", node, err)
	}
	resp, err := client.Call(ctx, &peerpb.CallRequest{
		Version: uint32(m.callLevel()), From: m.cfg.Self, To: node, Control: control, Body: body,
	}, opts...)
	switch cause := context.Cause(ctx); {
	case err != nil && cause != nil:
		return nil, fmt.Errorf("calling node %s: %w", node, cause)
	case status.Code(err) == codes.DeadlineExceeded:
		// The deadline has passed on the other node first.
		return nil, fmt.Errorf("calling node %s: %w", node, context.DeadlineExceeded)
	case err != nil && m.ctx.Err() != nil:
		return nil, fmt.Errorf("calling node %s: %w", node, shoal.ErrClosed)
	case err != nil:
		return nil, fmt.Errorf("calling node %s: %w", node, err)
	case resp.Error != "":
		return nil, &HandlerError{Node: node, Reason: resp.Error}
	}
	return resp.Body, nil
}

// callLevel is the level of the cluster, or the nearest that this node supports. A node that does
// not support the level of the cluster uses its own to report that.
func (m *Mesh) callLevel() int {
	return min(max(m.cfg.Level(), m.cfg.Levels.Oldest), m.cfg.Levels.Newest)
}

// Call implements the gRPC service. It is not Mesh.Call.
func (v service) Call(ctx context.Context, req *peerpb.CallRequest) (*peerpb.CallResponse, error) {
	m := v.Mesh
	switch {
	case !req.Control && !m.cfg.Levels.Supports(int(req.Version)):
		// Cluster requests have their own version.
		return nil, status.Errorf(codes.FailedPrecondition,
			"this node speaks levels %s of the call protocol, not %d", m.cfg.Levels, req.Version)
	case req.To != m.cfg.Self && (req.To != anyNode || !req.Control):
		return nil, status.Errorf(codes.FailedPrecondition, "this is node %q, not %q", m.cfg.Self,
			req.To)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()
	handle := m.cfg.Handler.Serve
	if req.Control {
		handle = m.cfg.Handler.Control
	}
	body, err := handle(ctx, req.From, req.Body)
	if cause := ctx.Err(); err != nil && errors.Is(cause, context.DeadlineExceeded) {
		// The deadline of the caller has passed.
		return nil, status.FromContextError(cause).Err()
	}
	if err != nil {
		text := cmp.Or(err.Error(), "the handler gave no reason")
		return &peerpb.CallResponse{Error: text}, nil
	}
	return &peerpb.CallResponse{Body: body}, nil
}

// service implements the gRPC service for a Mesh. It is a separate type because Mesh has methods of
// the same names for the other direction.
type service struct {
	peerpb.UnimplementedPeerServer
	*Mesh
}

// Ask sends a cluster request to the node at an address, whatever its name is. The connection
// remains until Forget.
func (m *Mesh) Ask(ctx context.Context, addr string, request []byte) ([]byte, error) {
	m.mu.Lock()
	r := m.unnamed[addr]
	if m.closed {
		m.mu.Unlock()
		return nil, shoal.ErrClosed
	}
	if r == nil {
		r = newRemote(m, "at "+addr)
		r.addr = addr
		m.unnamed[addr] = r
	}
	m.mu.Unlock()
	client, err := r.controlClient()
	if err != nil {
		return nil, err
	}
	return m.call(ctx, client, anyNode, true, request)
}

// anyNode is the name in a call to an address whose node is not known.
const anyNode = ""

// Forget closes the connection of Ask to an address.
func (m *Mesh) Forget(addr string) {
	m.mu.Lock()
	r := m.unnamed[addr]
	delete(m.unnamed, addr)
	m.mu.Unlock()
	if r != nil {
		r.setDown(shoal.ErrClosed)
		r.disconnect()
	}
}
