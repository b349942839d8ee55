package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// Config configures a Client. Version and Receive are required.
type Config struct {
	Version packets.Version
	// Receive takes a message from the broker, in order, on the connection's goroutine. The
	// message is its own. accepted must be called once, on any goroutine, with nil if the
	// message is where it belongs; with an error the connection ends, without an
	// acknowledgement, so that the broker sends the message again. Acknowledgements leave in
	// the order of the messages [MQTT-4.6.0-2]. ctx ends with the connection.
	Receive func(ctx context.Context, p *packets.Publish, accepted func(error))
	// Idle is called on that goroutine when Receive has had all messages that have arrived. It may
	// be nil.
	Idle func()
	// ReceiveMaximum is how many QoS 1 and 2 messages may wait for their acknowledgement. If the
	// broker sends more, the client stops reading until these are accepted. Default 1,024.
	ReceiveMaximum uint16
	// InFlight is the maximum number of QoS 1 and 2 messages that the client has sent and that are
	// not complete. A lower Receive Maximum of the broker applies in any case. Default: that
	// Receive Maximum, or safeInFlight if the broker states none.
	InFlight uint16
	// MaximumPacketSize is the largest packet taken from the broker. Default 64 MiB.
	MaximumPacketSize int
	// WriteTimeout is how long the broker may take nothing of what is written. Default 30 s.
	WriteTimeout time.Duration
	// Limited is called with a description of each limit in a CONNACK that changes what the client
	// was asked to do. It may be nil.
	Limited func(what string)
	// Omitted is called for each subscription that such a limit prevents. It may be nil.
	Omitted func(why string)
	// QoS2 says that the broker's session may be that of an earlier Client which has published with
	// QoS 2, and ReleasesAll that this one may have used any packet identifier; see releaseEarlier.
	QoS2, ReleasesAll bool
	// Accepted is called on each connection after the CONNACK, and before the client subscribes.
	// Messages cross meanwhile, and ctx ends with the connection. It may be nil.
	Accepted func(ctx context.Context, isSessionPresent bool)
	// Next returns the next message to send, or nil; see Client.Wake. It is called with the lock of
	// the Client. If it is set, the bytes in flight follow the speed of the link, and Next must
	// return only an urgent message while isFull is set.
	Next func(isFull bool) *Publication
}

// Client is the state of a client, over its connections.
type Client struct {
	cfg  Config
	pool outbox.Pool
	wake chan struct{} // of the writer

	mu sync.Mutex
	outbound
	ended []ending // to be called without the lock
	link  *link    // nil while there is no connection

	hasConnected bool
	// unreleased has the packet identifiers of the broker's QoS 2 messages that wait for a PUBREL.
	unreleased map[uint16]bool
	// receiving counts the messages that Receive has and has not accepted; a new connection
	// waits for them.
	receiving int
	idle      syncx.Broadcast // wakes those who wait until there are none
}

// New returns a Client without a connection.
func New(cfg Config) *Client {
	cfg.ReceiveMaximum = cmp.Or(cfg.ReceiveMaximum, 1024)
	cfg.MaximumPacketSize = cmp.Or(cfg.MaximumPacketSize, 64<<20)
	cfg.WriteTimeout = cmp.Or(cfg.WriteTimeout, 30*time.Second)
	c := &Client{cfg: cfg, wake: make(chan struct{}, 1), unreleased: make(map[uint16]bool)}
	c.open = make(map[uint16]*Publication)
	c.isInSync = !cfg.QoS2
	return c
}

// Wake has the writer write what is due. The caller must call it when Config.Next has a message
// after it has returned nil.
func (c *Client) Wake() { syncx.Notify(c.wake) }

// unlock releases c.mu, and tells the owners of the messages that have ended.
func (c *Client) unlock() {
	ended := c.ended
	c.ended = nil
	c.mu.Unlock()
	for _, e := range ended {
		e.owner.Ended(e.why, e.code)
	}
}

// link is one connection.
type link struct {
	c         *Client
	nc        net.Conn
	rd        *wire.Reader
	wr        *wire.Writer
	keepAlive time.Duration
	since     int64      // when it has ended an outage, in Unix nanoseconds; 0 for the first one
	ready     chan error // of the answers to SUBSCRIBE
	fail      context.CancelCauseFunc

	// The limits of the broker.
	maxQoS                           packets.QoS
	canRetain                        bool
	maxActive, maxPacket, maxAliases int

	// bridgeMark is "" unless the broker reads the short form of session.AppendCompact.
	bridgeMark string

	// hasAnswers says that the reader has handled answers since it last called settle.
	hasAnswers bool

	// All other fields are guarded by c.mu.
	heard   time.Time
	out     outbox.Buffer
	taken   int64 // the bytes that the writer has taken from out
	aliases map[string]uint16
	compact []packets.UserProperty // memory for one PUBLISH

	window window
	excess int64 // the bytes of urgent messages since the window became full
	// isLimited says that the writer waits for an answer, and must be woken by one.
	isLimited bool
	active    int // the messages of QoS 1 and 2 in flight
	// unconfirmed has the QoS 0 messages that are repeated unless a later packet is answered.
	unconfirmed []*Publication
	pings       []mark // of the PINGREQs without an answer
	releasing   uint16 // the last packet identifier of releaseEarlier, or 0

	acks []*ack // that are due, oldest first
	// hasInput is set while the reader handles packets that have arrived together. Their
	// acknowledgements share one write, which laterWake starts.
	hasInput  bool
	laterWake outbox.Burst
	// refusal is the first error of Config.Receive. No later message of QoS 1 or 2 is handed on,
	// and the connection ends when the earlier ones are acknowledged.
	refusal error
}

// position returns the number of bytes that were encoded for the connection.
func (l *link) position() int64 { return l.taken + int64(l.out.Len()) }

func (l *link) appendAck(t packets.Type, id uint16, code packets.ReasonCode) {
	l.out.Commit(packets.AppendAck(l.out.Reserve(8), t, l.c.cfg.Version, id, code))
}

// RefusedError is why a connection came to nothing or ended: the broker said so.
type RefusedError struct {
	ReasonCode packets.ReasonCode
	Reason     string
	What       string
}

// Error implements error.
func (e *RefusedError) Error() string {
	text := fmt.Sprintf("%s: %s (0x%02X)", e.What, e.ReasonCode, byte(e.ReasonCode))
	if e.Reason != "" {
		text += ": " + e.Reason
	}
	return text
}

// Run serves a connection until it ends, and closes it. connected is called once the session
// goes on there. With ctx it ends by a DISCONNECT, unless that would discard a will, and its
// error is ctx's.
func (c *Client) Run(ctx context.Context, nc net.Conn, p *packets.Connect,
	subs []packets.Subscription, connected func(),
) error {
	defer func() { _ = nc.Close() }() // it has ended
	if err := c.awaitReceived(ctx); err != nil {
		return err
	}
	outer := ctx
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	l := &link{
		c: c, nc: nc, rd: wire.NewReader(nc, &c.pool, c.cfg.MaximumPacketSize),
		wr:    wire.NewWriter(nc, c.cfg.WriteTimeout),
		ready: make(chan error, 1), fail: fail, heard: time.Now(),
		keepAlive: time.Duration(p.KeepAlive) * time.Second,
	}
	l.out.Pool = &c.pool
	defer l.rd.Close()
	// fails only if it is closed
	stop := context.AfterFunc(ctx, func() { _ = nc.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	ack, err := l.connect(ctx, p)
	if err != nil {
		return errors.Join(outer.Err(), err)
	}
	c.reportLimits(p, &ack.Properties)
	var wg sync.WaitGroup
	wg.Go(func() { l.write(ctx) })
	wg.Go(func() { fail(l.read(ctx)) })
	if c.cfg.Accepted != nil {
		c.cfg.Accepted(ctx, ack.SessionPresent)
	}
	for _, part := range c.subscribable(subs, &ack.Properties) {
		err = l.subscribe(ctx, part)
		if err != nil {
			break
		}
	}
	if err == nil {
		connected()
		<-ctx.Done()
	}
	fail(err)
	c.mu.Lock()
	c.link = nil
	l.suspend()
	c.unlock()
	if outer.Err() != nil && p.Will == nil {
		l.leave()
	}
	_ = nc.SetDeadline(time.Unix(1, 0)) // fails only if it is closed
	wg.Wait()
	if outer.Err() != nil {
		return outer.Err()
	}
	return context.Cause(ctx)
}

// leave says good-bye.
func (l *link) leave() {
	d := packets.Disconnect{}
	if b, err := d.Append(nil, l.c.cfg.Version); err == nil {
		_ = l.nc.SetWriteDeadline(time.Now().Add(time.Second))
		_, _ = l.nc.Write(b) // the session is there in any case
	}
}

// connect sends CONNECT, reads the answer, and has the session go on.
func (l *link) connect(ctx context.Context, p *packets.Connect) (*packets.ConnAck, error) {
	b, err := p.Append(nil, l.c.cfg.Version)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	if err := l.nc.SetDeadline(began.Add(l.c.cfg.WriteTimeout)); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err // by now, or it interrupts what follows
	}
	if _, err := l.nc.Write(b); err != nil {
		return nil, err
	}
	h, body, err := l.next()
	if err != nil {
		return nil, err
	}
	var ack packets.ConnAck
	if h.Type != packets.TypeConnAck {
		return nil, fmt.Errorf("the broker answers CONNECT with %s", h.Type)
	}
	if err := ack.Decode(h, body, l.c.cfg.Version); err != nil {
		return nil, err
	}
	if ack.ReasonCode != packets.Success {
		return nil, &RefusedError{
			ack.ReasonCode, reasonOf(&ack.Properties),
			"the broker refuses the connection",
		}
	}
	if v, ok := ack.Properties.ServerKeepAlive.Get(); ok {
		l.keepAlive = time.Duration(v) * time.Second
	}
	if err := l.nc.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	l.applyLimits(&ack.Properties)
	if session.BridgeMark(ack.Properties.UserProperties) != "" {
		l.bridgeMark = session.BridgeMark(p.Properties.UserProperties)
	}
	now := time.Now()
	l.c.mu.Lock()
	defer l.c.unlock()
	if l.c.hasConnected {
		l.since = now.UnixNano()
	}
	l.c.hasConnected = true
	l.c.link = l
	l.window = newWindow(now.Sub(began), now)
	l.resume(ack.SessionPresent)
	l.fill()
	l.c.Wake()
	return &ack, nil
}

// subscribe subscribes and waits for the answer.
func (l *link) subscribe(ctx context.Context, subs []packets.Subscription) error {
	c := l.c
	c.mu.Lock()
	p := packets.Subscribe{PacketID: c.freeID(1), Subscriptions: subs}
	b, err := p.Append(nil, c.cfg.Version)
	if err == nil {
		l.out.Append(b)
	}
	c.mu.Unlock()
	if err != nil {
		return err
	}
	c.Wake()
	select {
	case err := <-l.ready:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
