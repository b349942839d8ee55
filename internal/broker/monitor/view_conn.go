package monitor

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/packets"
)

// Traffic counts the packets of one connection. Each direction has one writer at a time, and any
// goroutine may read the counts.
type Traffic struct {
	in, out  packetCounts
	lastRead atomic.Int64 // Unix nanoseconds
}

type packetCounts struct{ packets, bytes, publishes atomic.Uint64 }

func (p *packetCounts) add(t *outbox.Traffic) {
	p.packets.Add(uint64(t.Packets))
	p.bytes.Add(uint64(t.Bytes))
	if t.PublishPackets > 0 {
		p.publishes.Add(uint64(t.PublishPackets))
	}
}

// Received counts the packets that were read at a time.
func (t *Traffic) Received(read *outbox.Traffic, at time.Time) {
	if read.Packets > 0 {
		t.in.add(read)
		t.lastRead.Store(at.UnixNano())
	}
}

// Sent counts packets that are about to be written.
func (t *Traffic) Sent(written *outbox.Traffic) { t.out.add(written) }

// Counts are the bytes and the PUBLISH packets of a connection.
type Counts struct{ MessagesReceived, MessagesSent, BytesReceived, BytesSent uint64 }

// Counts returns the counts so far.
func (t *Traffic) Counts() Counts {
	return Counts{
		MessagesReceived: t.in.publishes.Load(), MessagesSent: t.out.publishes.Load(),
		BytesReceived: t.in.bytes.Load(), BytesSent: t.out.bytes.Load(),
	}
}

// Connection describes the packets of a connection that has started at a time.
func (t *Traffic) Connection(started time.Time) *Connection {
	c := &Connection{
		LastReceivedAt:  started.Round(0),
		PacketsReceived: t.in.packets.Load(), PacketsSent: t.out.packets.Load(),
	}
	if at := t.lastRead.Load(); at > started.UnixNano() {
		c.LastReceivedAt = time.Unix(0, at)
	}
	return c
}

// ConnFacts is what a session tells about its present connection, and remembers of its last one.
type ConnFacts struct {
	User, Listener, Mount string
	Remote                net.Addr // its methods may be user code
	Started               int64    // in Unix nanoseconds, or 0
	Counts
	EndedBecause string
	KeepAlive    uint16
	Version      packets.Version
	CleanStart   bool
}

// Client returns the part of a Client that comes from the connection, without the Address.
func (f *ConnFacts) Client() Client {
	c := Client{
		User: f.User, Listener: f.Listener, Version: f.Version, CleanStart: f.CleanStart,
		KeepAlive: f.KeepAlive, BytesReceived: f.BytesReceived, BytesSent: f.BytesSent,
		MessagesReceived: f.MessagesReceived, MessagesSent: f.MessagesSent,
	}
	if f.Started != 0 {
		c.ConnectedAt = time.Unix(0, f.Started)
	}
	return c
}

// Code writes or reads the facts for the record of a hibernating session. It leaves out a Remote
// that is no TCP address.
func (f *ConnFacts) Code(c *codec.Coder) {
	c.Strings(&f.User, &f.Listener, &f.Mount, &f.EndedBecause)
	codec.Numbers(c, &f.BytesReceived, &f.BytesSent, &f.MessagesReceived, &f.MessagesSent)
	codec.Numbers(c, &f.Started)
	codec.Numbers(c, &f.KeepAlive)
	codec.Numbers(c, &f.Version)
	c.Flags(&f.CleanStart)
	tcp, _ := f.Remote.(*net.TCPAddr)
	if !codec.Pointer(c, &tcp) {
		return
	}
	c.Strings(&tcp.Zone)
	codec.Numbers(c, &tcp.Port)
	codec.List(c, (*[]byte)(&tcp.IP))
	f.Remote = tcp
}
