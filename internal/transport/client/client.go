package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/burst"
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
	// the order of the messages [MQTT-4.6.0-2].
	Receive func(p *packets.Publish, accepted func(error))
	// Idle is called on that goroutine when Receive has had all messages that have arrived. It may
	// be nil.
	Idle func()
	// ReceiveMaximum is how many messages of QoS 1 and 2 may wait for their acknowledgement. If the
	// broker sends more, the client stops reading until these are accepted. Default 1,024.
	ReceiveMaximum uint16
	// InFlight is the maximum number of messages of QoS 1 and 2 that the client has sent and that
	// are not complete. A lower Receive Maximum of the broker applies in any case. Default: that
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
	// QoS2 says that the client publishes with QoS 2; see releaseAll.
	QoS2 bool
	// BeforeSubscribe is called on each connection before the client subscribes. Messages cross
	// meanwhile, and ctx ends with the connection. It may be nil.
	BeforeSubscribe func(ctx context.Context)
}

// Client is the state of a client, over its connections.
type Client struct {
	cfg  Config
	pool outbox.Pool

	mu    sync.Mutex
	s     *session.Session
	then  map[uint64]func(session.Why, packets.ReasonCode) // by number of the entry
	code  packets.ReasonCode                               // of the answer that is being handled
	ended []func()                                         // to be called without the lock
	link  *link                                            // nil while there is no connection

	unconfirmed unconfirmed
	// inSync says that the broker has no packet identifier from an earlier Client.
	inSync bool
	// withdrawn has packet identifiers of QoS 2 that the broker may hold; see releaseAll.
	withdrawn []uint16
	// receiving counts the messages that Receive has and has not accepted; a new connection
	// waits for them.
	receiving int
	idle      chan struct{} // closed when there are none, if somebody waits for that
}

// unlimited bounds nothing: whoever calls Publish bounds what it has outstanding.
const unlimited = 1 << 30

// New returns a Client without a connection.
func New(cfg Config) *Client {
	if cfg.ReceiveMaximum == 0 {
		cfg.ReceiveMaximum = 1024
	}
	if cfg.MaximumPacketSize == 0 {
		cfg.MaximumPacketSize = 64 << 20
	}
	if cfg.WriteTimeout == 0 {
		cfg.WriteTimeout = 30 * time.Second
	}
	c := &Client{cfg: cfg, then: make(map[uint64]func(session.Why, packets.ReasonCode))}
	c.s = c.newSession()
	c.unconfirmed.unsent = make(map[string]*session.Message)
	c.unconfirmed.sent = make(map[string]sentMessage)
	return c
}

func (c *Client) newSession() *session.Session {
	return session.New(&session.Limits{
		QueuedMessages: unlimited, QueuedBytes: unlimited, OutboxBytes: 256 << 10,
	}, (*log)(c), nil)
}

// log is the Client as the Log of its session.
type log Client

func (*log) Enqueued(*session.Entry)       {}
func (*log) Sent(*session.Entry)           {}
func (*log) PubRecReceived(*session.Entry) {}
func (*log) Received(uint16)               {}
func (*log) Completed(uint16)              {}

// Ended notes that a message's exchange is over. The caller holds the lock.
func (l *log) Ended(e *session.Entry, why session.Why) {
	c := (*Client)(l)
	if then := c.then[e.Seq]; then != nil {
		delete(c.then, e.Seq)
		if c.link != nil && e.Seq <= c.link.lastEarlier {
			c.link.earlier--
		}
		code := c.code
		c.ended = append(c.ended, func() { then(why, code) })
	}
}

// unlock ends what lock has begun, calls what has ended meanwhile and has the writer write.
func (c *Client) unlock() {
	ended := c.ended
	c.ended = nil
	if l := c.link; l != nil && l.out.Len() > 0 {
		l.wakeWriter()
	}
	c.mu.Unlock()
	for _, fn := range ended {
		fn()
	}
}

// Publish queues a message of QoS 1 or 2, and sends it when there is a connection, again and
// again, until the broker has answered. then is called with how that ended and the reason code
// of the answer, and must not block. The QoS and RETAIN are lowered to what the broker supports.
func (c *Client) Publish(m *session.Message, qos packets.QoS, retain bool,
	then func(session.Why, packets.ReasonCode),
) {
	c.mu.Lock()
	defer c.unlock()
	if retain {
		c.unconfirmed.forget(m.TopicName)
	}
	c.enqueue(publication{m, qos, retain, then})
	if l := c.link; l != nil {
		c.s.SendQueued(&l.out, time.Now().UnixNano())
	}
}

// HasUnanswered reports whether a message of QoS 1 or 2 waits for its answer.
func (c *Client) HasUnanswered() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.then) > 0
}

// WithdrawFirst ends the first message that was sent and has no answer, with session.Removed. It
// reports whether there was one. It must not be called while there is a connection.
func (c *Client) WithdrawFirst() bool {
	c.mu.Lock()
	defer c.unlock()
	found := false
	withdrawn := c.s.Reserve(func(e *session.Entry) bool {
		first := !found && e.State == session.Sent
		found = found || first
		return first
	})
	for i := range withdrawn {
		e := &withdrawn[i]
		if e.QoS == 2 {
			c.withdrawn = append(c.withdrawn, e.PacketID)
		}
		c.s.RemoveReserved(e.Seq)
	}
	return found
}

// PublishQoS0 sends a message of QoS 0. It reports false if a message is lost, because there is no
// connection or no room. A retained message waits in that case, until the next one for its topic
// replaces it.
func (c *Client) PublishQoS0(m *session.Message, retain bool) bool {
	c.mu.Lock()
	defer c.unlock()
	if retain {
		return c.publishRetained(m)
	}
	return c.link.hasRoom() && c.link.sendQoS0(m, false)
}

// link is one connection.
type link struct {
	c         *Client
	nc        net.Conn
	rd        *wire.Reader
	wr        *wire.Writer
	keepAlive time.Duration
	heard     time.Time // guarded by c.mu

	maxQoS packets.QoS // the Maximum QoS of the broker
	retain bool        // the broker supports retained messages
	// downgraded has the messages that are sent with QoS 0 because of maxQoS, until they are
	// written. Guarded by c.mu.
	downgraded []publication
	// earlier counts the messages of the session that were there before the connection and are not
	// answered yet. lastEarlier is the number of the last one. Guarded by c.mu.
	earlier     int
	lastEarlier uint64
	// repeated has the packet identifiers of the QoS 2 messages that an earlier connection has sent
	// too, until their PUBREC. Guarded by c.mu.
	repeated map[uint16]bool
	// pings and pongs count the PINGREQs and the PINGRESPs. Guarded by c.mu.
	pings, pongs uint64

	// hasInput is set while the reader handles packets that have arrived together. Their
	// acknowledgements share one write, which laterWake starts. Guarded by c.mu.
	hasInput  bool
	laterWake burst.Burst
	// refusal is the first error of Config.Receive. No later message of QoS 1 or 2 is handed on,
	// and the connection ends when the earlier ones are acknowledged. Guarded by c.mu.
	refusal error

	out   outbox.Buffer // guarded by c.mu
	acks  []*ack        // that are due, oldest first; guarded by c.mu
	wake  chan struct{}
	ready chan error // of the answers to SUBSCRIBE
	fail  context.CancelCauseFunc
}

// ack is an answer that is due.
type ack struct {
	id    uint16
	qos   packets.QoS
	ready bool
}

func (l *link) wakeWriter() { syncx.Notify(l.wake) }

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
		wr:   wire.NewWriter(nc, c.cfg.WriteTimeout),
		wake: make(chan struct{}, 1), ready: make(chan error, 1), fail: fail, heard: time.Now(),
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
	if c.cfg.BeforeSubscribe != nil {
		c.cfg.BeforeSubscribe(ctx)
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
	c.s.Detach()
	for _, m := range l.downgraded {
		c.enqueue(m)
	}
	l.downgraded = nil
	c.unconfirmed.connectionEnded()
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

// awaitReceived waits until what Receive has is accepted, or else it could overtake itself
// when it is sent again.
func (c *Client) awaitReceived(ctx context.Context) error {
	c.mu.Lock()
	if c.receiving == 0 {
		c.mu.Unlock()
		return nil
	}
	if c.idle == nil {
		c.idle = make(chan struct{})
	}
	idle := c.idle
	c.mu.Unlock()
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// received ends what Receive has begun. The caller holds the lock.
func (c *Client) received() {
	c.receiving--
	if c.receiving == 0 && c.idle != nil {
		close(c.idle)
		c.idle = nil
	}
}

// leave says good-bye.
func (l *link) leave() {
	d := packets.Disconnect{}
	if b, err := d.Append(nil, l.c.cfg.Version); err == nil {
		_ = l.nc.SetWriteDeadline(time.Now().Add(time.Second))
		_, _ = l.nc.Write(b) // the session is there in any case
	}
}

func (l *link) send(p packets.Packet) error {
	b, err := p.Append(nil, l.c.cfg.Version)
	if err != nil {
		return err
	}
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	l.out.Append(b)
	l.wakeWriter()
	return nil
}

// connect sends CONNECT, reads the answer, and has the session go on.
func (l *link) connect(ctx context.Context, p *packets.Connect) (*packets.ConnAck, error) {
	b, err := p.Append(nil, l.c.cfg.Version)
	if err != nil {
		return nil, err
	}
	if err := l.nc.SetDeadline(time.Now().Add(l.c.cfg.WriteTimeout)); err != nil {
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
	c := l.c
	c.mu.Lock()
	defer c.unlock()
	l.maxQoS = packets.QoS(ack.Properties.MaximumQoS.Or(2))
	l.retain = ack.Properties.RetainAvailable.Or(1) == 1
	c.link = l
	c.inSync = c.inSync || !ack.SessionPresent
	if !c.inSync && c.cfg.QoS2 && l.maxQoS == 2 {
		l.releaseAll()
	}
	for _, id := range c.withdrawn {
		l.out.Append(packets.AppendAck(nil, packets.TypePubRel, c.cfg.Version, id, packets.Success))
	}
	c.withdrawn = nil
	c.resume(ack.SessionPresent, session.Conn{
		Version: c.cfg.Version, ReceiveMaximum: c.window(&ack.Properties),
		MaximumPacketSize: int(ack.Properties.MaximumPacketSize.Or(0)),
		TopicAliasMaximum: min(ack.Properties.TopicAliasMaximum.Or(0), 64),
	})
	l.earlier = len(c.then)
	l.lastEarlier = c.s.Last()
	c.s.SendQueued(&l.out, time.Now().UnixNano())
	l.sendAllUnsent()
	return &ack, nil
}

// releaseAll sends a PUBREL for each packet identifier. The session on the broker is that of an
// earlier Client, whose process may have been killed between a PUBLISH and its PUBREL. The broker
// would take a new message with that identifier for a duplicate, and acknowledge it without
// delivering it [MQTT-4.3.3-10]. The caller holds c.mu.
func (l *link) releaseAll() {
	for id := range uint16(math.MaxUint16) {
		l.out.Commit(packets.AppendAck(l.out.Reserve(8), packets.TypePubRel, l.c.cfg.Version, id+1,
			packets.Success))
	}
}

// freeID returns a packet identifier that no message has, or gets soon [MQTT-2.2.1-3].
func (c *Client) freeID() uint16 {
	c.mu.Lock()
	defer c.mu.Unlock()
	used := make(map[uint16]bool)
	c.s.Entries(func(e *session.Entry) { used[e.PacketID] = true })
	for {
		number := c.s.Last() + 1
		c.s.Skip(number)
		if id := session.IDOf(number); !used[id] {
			return id
		}
	}
}

// subscribe subscribes and waits for the answer.
func (l *link) subscribe(ctx context.Context, subs []packets.Subscription) error {
	if err := l.send(&packets.Subscribe{PacketID: l.c.freeID(), Subscriptions: subs}); err != nil {
		return err
	}
	select {
	case err := <-l.ready:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
