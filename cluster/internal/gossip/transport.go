package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/shoalmq/shoal/cluster/internal/network"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/transport/listen"
)

const (
	maxPacket    = 65536
	packetBuffer = 256
	// bindAttempts is how often a port is tried that must be free for both UDP and TCP.
	bindAttempts = 20
)

// transport implements memberlist.Transport with a network.Network.
type transport struct {
	net       network.Network
	packets   net.PacketConn
	streams   net.Listener
	limit     listen.Pending // of the accepted streams, each of which has one short exchange
	advertise netip.AddrPort
	packetCh  chan *memberlist.Packet
	streamCh  chan net.Conn
	ctx       context.Context
	cancel    context.CancelFunc
	wg        sync.WaitGroup
	once      sync.Once
	err       error

	startedAt time.Time
	contacted atomic.Bool // a packet or a stream has arrived
}

// newTransport binds the same port for packets and streams.
func newTransport(nw network.Network, ip string, port int, advertiseIP string,
	advertisePort int,
) (*transport, error) {
	var errs error
	ctx, cancel := context.WithCancel(context.Background())
	bound := false
	defer func() {
		if !bound {
			cancel()
		}
	}()
	for range bindAttempts {
		l, err := nw.Listen(net.JoinHostPort(ip, strconv.Itoa(port)))
		if err != nil {
			return nil, err
		}
		p, err := nw.ListenPacket(l.Addr().String())
		if err != nil {
			errs = errors.Join(err, l.Close())
			if port != 0 {
				break
			}
			continue
		}
		addr, err := netip.ParseAddrPort(l.Addr().String())
		if err == nil && advertiseIP != "" {
			var a netip.Addr
			a, err = netip.ParseAddr(advertiseIP)
			addr = netip.AddrPortFrom(a, addr.Port())
		}
		if advertisePort != 0 {
			addr = netip.AddrPortFrom(addr.Addr(), uint16(advertisePort)) //nolint:gosec // a port
		}
		if err != nil {
			return nil, errors.Join(err, l.Close(), p.Close())
		}
		t := &transport{
			net: nw, packets: p, streams: l, advertise: addr,
			packetCh: make(chan *memberlist.Packet, packetBuffer), streamCh: make(chan net.Conn),
			ctx: ctx, cancel: cancel,
		}
		bound = true
		return t, nil
	}
	return nil, errs
}

// start starts to read.
func (t *transport) start() {
	t.startedAt = time.Now()
	t.wg.Go(t.readPackets)
	t.wg.Go(t.acceptStreams)
}

func (t *transport) readPackets() {
	buf := make([]byte, maxPacket)
	for t.ctx.Err() == nil {
		n, from, err := t.packets.ReadFrom(buf)
		if err != nil {
			if !t.pauseAfter(err) {
				return
			}
			continue
		}
		if !isGossip(buf[:n]) {
			continue
		}
		t.contacted.Store(true)
		p := &memberlist.Packet{
			Buf: append([]byte(nil), buf[:n]...), From: from,
			Timestamp: time.Now(),
		}
		select {
		case t.packetCh <- p:
		case <-t.ctx.Done():
		}
	}
}

func (t *transport) acceptStreams() {
	for t.ctx.Err() == nil {
		c, err := t.streams.Accept()
		if err != nil {
			if !t.pauseAfter(err) {
				return
			}
			continue
		}
		t.contacted.Store(true)
		t.limit.Add(t.ctx, c)
		select {
		case t.streamCh <- &checkedStream{Conn: stream{c, &t.limit}}:
		case <-t.ctx.Done():
			_ = c.Close()
		}
	}
}

// stream is an accepted connection, which counts until it is closed.
type stream struct {
	net.Conn
	limit *listen.Pending
}

func (s stream) Close() error {
	s.limit.Remove(s.Conn)
	return s.Conn.Close()
}

// pauseAfter waits after an error of a listener. It returns false if the listener is closed.
func (t *transport) pauseAfter(err error) bool {
	if errors.Is(err, net.ErrClosed) {
		return false
	}
	return syncx.Sleep(t.ctx, 100*time.Millisecond)
}

// FinalAdvertiseAddr implements memberlist.Transport.
func (t *transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IP(t.advertise.Addr().Unmap().AsSlice()), int(t.advertise.Port()), nil
}

// WriteTo implements memberlist.Transport.
func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, fmt.Errorf("gossip address %q: %w", addr, err)
	}
	_, err = t.packets.WriteTo(b, net.UDPAddrFromAddrPort(to))
	return time.Now(), err
}

// PacketCh implements memberlist.Transport.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packetCh }

// StreamCh implements memberlist.Transport.
func (t *transport) StreamCh() <-chan net.Conn { return t.streamCh }

// DialTimeout implements memberlist.Transport.
func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	c, err := t.net.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &checkedStream{Conn: c}, nil
}

// Shutdown implements memberlist.Transport.
func (t *transport) Shutdown() error {
	t.once.Do(func() {
		t.cancel()
		t.err = errors.Join(t.packets.Close(), t.streams.Close())
		t.wg.Wait()
	})
	return t.err
}

// lastMessageType is the highest first byte of a message of memberlist that has no label.
const lastMessageType = 13

// isGossip reports whether data may be the start of a message of memberlist, and is not that of
// MQTT, HTTP or TLS. memberlist would take those for gossip with a wrong key.
func isGossip(data []byte) bool { return len(data) > 0 && data[0] <= lastMessageType }

var errNoGossip = errors.New("the other side speaks another protocol")

// checkedStream is a connection that fails if the other side does not start with gossip.
type checkedStream struct {
	net.Conn
	begun bool
}

func (s *checkedStream) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if n > 0 && !s.begun && !isGossip(p[:n]) {
		return 0, errNoGossip
	}
	s.begun = s.begun || n > 0
	return n, err
}
