package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/transport/poll"
)

// preamble is the start of every raft connection: a name and a version. It is followed by the
// identity of the caller's cluster, two bytes of length, and then the name of the caller, the
// address of its links, and the name of the node that it calls, each after its length. Earlier
// versions do not send the last one.
const preamble = "SHOALRAFT2"

// ErrNameConflict means that another node holds the name of the caller or of this node.
var ErrNameConflict = errors.New("raftlog: another node has the name")

var (
	errPreamble     = errors.New("raftlog: this is not another node's raft")
	errWrongNode    = errors.New("raftlog: the call is for another node, which had this address before")
	errTooOld       = errors.New("raftlog: the node runs a release that is too old for this one")
	errIsolated     = errors.New("raftlog: this node's disk does not take raft's log")
	errOtherCluster = errors.New("raftlog: the node belongs to another cluster; a node that is to change clusters needs an empty Dir")
)

// inboundConn is a connection from another node. It reads and checks the preamble before anything
// else, and checks the caller again when the live nodes have changed. raft reads the next request
// when it has handled the last one, so this node is in the caller's cluster from the end of one
// Read to the start of the next one.
type inboundConn struct {
	net.Conn
	layer *streamLayer
	// Only the goroutine that reads uses the following fields.
	checked        bool
	name, peerAddr string // name and address of the caller
	cluster        uint64 // identity of its cluster
	changes        uint64
	inRequest      bool // the caller has sent a part of a request, or all of it

	entered atomic.Bool
}

func (a *inboundConn) Read(b []byte) (int, error) {
	a.exit()
	if !a.checked {
		if err := a.readPreamble(); err != nil {
			return 0, errors.Join(err, a.Close())
		}
		a.checked = true
	}
	n, err := a.readWithDeadline(b)
	if err != nil {
		return 0, err
	}
	if err := a.enter(); err != nil {
		return 0, errors.Join(err, a.Close())
	}
	return n, nil
}

// readWithDeadline waits for a new request without a timeout, but only for rpcTimeout for the rest
// of one. raft does nothing else while it receives a snapshot, not even vote, and the leader that
// sends it may be suspended.
func (a *inboundConn) readWithDeadline(b []byte) (int, error) {
	var limit time.Time
	if a.inRequest {
		limit = time.Now().Add(rpcTimeout)
	}
	err := a.SetReadDeadline(limit)
	if err != nil {
		return 0, err
	}
	n, err := a.Conn.Read(b)
	if err != nil && a.inRequest {
		_ = a.Close() // raft would wait for the rest once more
	}
	a.inRequest = true
	return n, err
}

// enter checks whether raft may get what was read.
func (a *inboundConn) enter() error {
	if a.layer.isDeaf() {
		return errIsolated
	}
	if now := a.layer.addresses.changes.Load(); now != a.changes {
		a.changes = now
		if err := a.checkCaller(); err != nil {
			return err
		}
	}
	if err := a.layer.id.Enter(a.cluster); err != nil {
		return err
	}
	a.entered.Store(true)
	return nil
}

// checkCaller returns an error if the live nodes say that the caller must be refused.
func (a *inboundConn) checkCaller() error {
	switch {
	case a.layer.addresses.IsDuplicate(a.name, a.peerAddr):
		return ErrNameConflict
	case a.layer.addresses.IsTooOld(a.name):
		return errTooOld
	}
	return nil
}

func (a *inboundConn) exit() {
	if a.entered.Swap(false) {
		a.layer.id.Exit()
	}
}

func (a *inboundConn) Close() error {
	a.exit()
	return a.Conn.Close()
}

// Write implements net.Conn. raft answers a request before it reads the next one.
func (a *inboundConn) Write(b []byte) (int, error) {
	a.inRequest = false
	if a.layer.isDeaf() {
		return 0, errors.Join(errIsolated, a.Close())
	}
	return a.Conn.Write(b)
}

func (a *inboundConn) readPreamble() error {
	if err := a.SetReadDeadline(time.Now().Add(rpcTimeout)); err != nil {
		return err
	}
	head := make([]byte, len(preamble)+8+2)
	if _, err := io.ReadFull(a.Conn, head); err != nil {
		return err
	}
	if string(head[:len(preamble)]) != preamble {
		return errPreamble
	}
	who := make([]byte, binary.BigEndian.Uint16(head[len(preamble)+8:]))
	if _, err := io.ReadFull(a.Conn, who); err != nil {
		return err
	}
	r := codec.NewReader(who)
	a.name, a.peerAddr = r.String(), r.String()
	isForOther := r.More() && r.String() != a.layer.self.Name
	switch {
	case r.Err() != nil:
		return errPreamble
	case isForOther:
		return errWrongNode
	}
	a.changes = a.layer.addresses.changes.Load()
	if a.layer.nameConflict.Load() {
		return ErrNameConflict
	}
	if err := a.checkCaller(); err != nil {
		return err
	}
	a.cluster = binary.BigEndian.Uint64(head[len(preamble):])
	return a.SetReadDeadline(time.Time{})
}

// Isolate starts or ends a period in which this node neither sends nor receives.
func (t *Transport) Isolate(on bool) {
	t.layer.isolate(on)
	t.layer.awaitsSnapshot.Store(false)
}

// IsolateUntilSnapshot is Isolate for a node whose disk is full of a backlog that the others may
// have drained since. It still takes a snapshot, for which Config.MakeRoom deletes that backlog.
func (t *Transport) IsolateUntilSnapshot() {
	t.layer.awaitsSnapshot.Store(true)
	t.layer.isolate(true)
}

// isDeaf reports whether this node reads no requests at all.
func (s *streamLayer) isDeaf() bool { return s.isolated.Load() && !s.awaitsSnapshot.Load() }

// SetNameConflict records whether another node holds the name of this one. While it does, this node
// neither opens nor accepts connections.
func (t *Transport) SetNameConflict(on bool) {
	t.layer.nameConflict.Store(on)
	if on {
		t.layer.closeIf(func(*outboundConn) bool { return true })
	}
}

// HasNameConflict returns the last value of SetNameConflict.
func (t *Transport) HasNameConflict() bool { return t.layer.nameConflict.Load() }

// Disconnect closes the connections that this node has opened to another one.
func (t *Transport) Disconnect(name string) { t.layer.closeTo(name) }

// Probe opens a connection to a node and closes it again. It returns the error of the attempt.
func (t *Transport) Probe(name string) error {
	c, err := t.layer.Dial(raft.ServerAddress(name), dialTimeout)
	if err == nil {
		_ = c.Close()
	}
	return err
}

// streamLayer connects raft's transport to the network. It remembers the connections that it has
// opened, so that Close can end calls that are blocked on them.
type streamLayer struct {
	addr      raft.ServerAddress
	self      shoal.Node
	id        *Identity
	addresses *AddressBook
	accept    func() (net.Conn, error)
	close     func() error
	find      func(name string) (addr string, err error)
	dial      func(ctx context.Context, addr string) (net.Conn, error)
	ctx       context.Context // its end cancels connection attempts
	cancel    context.CancelFunc
	// nameConflict is set while another node has the same name, so that neither is mistaken for the
	// other.
	nameConflict atomic.Bool
	// isolated is set while this node neither sends nor receives.
	isolated atomic.Bool
	// awaitsSnapshot makes an exception of snapshots; see IsolateUntilSnapshot.
	awaitsSnapshot atomic.Bool

	mu    sync.Mutex
	conns map[*outboundConn]struct{}
}

func (s *streamLayer) Close() error   { return s.close() }
func (s *streamLayer) Addr() net.Addr { return layerAddr(s.addr) }

// Accept implements net.Listener.
func (s *streamLayer) Accept() (net.Conn, error) {
	c, err := s.accept()
	if err != nil {
		return nil, err
	}
	return &inboundConn{Conn: poll.Direct(c), layer: s}, nil
}

// Dial implements raft.StreamLayer. It connects to the node with a name; see byName.
func (s *streamLayer) Dial(name raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if s.nameConflict.Load() {
		return nil, ErrNameConflict
	}
	if s.isolated.Load() {
		return nil, errIsolated
	}
	if s.addresses.IsTooOld(string(name)) {
		return nil, errTooOld
	}
	addr, err := s.find(string(name))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(s.ctx, min(timeout, dialTimeout))
	defer cancel()
	c, err := s.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	hello := binary.BigEndian.AppendUint64([]byte(preamble), s.id.Get())
	who := codec.AppendString(codec.AppendString(nil, s.self.Name),
		s.self.Attributes[AttributePeer])
	who = codec.AppendString(who, string(name))
	hello = append(binary.BigEndian.AppendUint16(hello, uint16(len(who))), who...)
	if _, err := c.Write(hello); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	d := &outboundConn{Conn: poll.Direct(c), layer: s, name: string(name)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return nil, errors.Join(net.ErrClosed, c.Close())
	}
	s.conns[d] = struct{}{}
	return d, nil
}

// closeAll closes the connections that were opened, and prevents new ones.
func (s *streamLayer) closeAll() {
	s.cancel()
	s.closeIf(func(*outboundConn) bool { return true })
}

// isolate starts or ends the time in which nothing is sent or received.
func (s *streamLayer) isolate(is bool) {
	s.isolated.Store(is)
	if is {
		s.closeIf(func(*outboundConn) bool { return true })
	}
}

// closeTo closes the connections that were opened to a node.
func (s *streamLayer) closeTo(name string) {
	s.closeIf(func(d *outboundConn) bool { return d.name == name })
}

func (s *streamLayer) closeIf(which func(*outboundConn) bool) {
	s.mu.Lock()
	conns := make([]*outboundConn, 0, len(s.conns))
	for d := range s.conns {
		if which(d) {
			conns = append(conns, d)
		}
	}
	s.mu.Unlock()
	for _, d := range conns {
		_ = d.Close()
	}
}

// outboundConn is a connection that this node has opened. raft limits the duration of each request,
// whatever its size. Over a slow network, a large request would fail again and again, and nothing
// after it would ever be replicated. So the other node has rpcTimeout for each part of it.
type outboundConn struct {
	net.Conn
	layer *streamLayer
	name  string

	mu    sync.Mutex
	until time.Time // as raft has set it
}

// requestPart is the size of such a part. raft expects the same speed for snapshots.
const requestPart = raft.DefaultTimeoutScale

func (d *outboundConn) SetDeadline(t time.Time) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.until = t
	return d.Conn.SetDeadline(t)
}

func (d *outboundConn) Write(b []byte) (n int, err error) {
	for err == nil && n < len(b) {
		var k int
		k, err = d.Conn.Write(b[n:min(n+requestPart, len(b))])
		n += k
		if err == nil {
			err = d.extendDeadline()
		}
	}
	return n, err
}

// extendDeadline sets the deadline after a part was written, unless it is later already.
func (d *outboundConn) extendDeadline() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	t := time.Now().Add(rpcTimeout)
	if t.Before(d.until) {
		return nil
	}
	return d.Conn.SetDeadline(t)
}

func (d *outboundConn) Close() error {
	d.layer.mu.Lock()
	delete(d.layer.conns, d)
	d.layer.mu.Unlock()
	return d.Conn.Close()
}

type layerAddr string

func (layerAddr) Network() string  { return "raft" }
func (a layerAddr) String() string { return string(a) }
