package engine

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// Conn is one network connection. Its reader reads and handles packets, and ends the connection.
// That is a goroutine of its own (run), or a series of turns on the workers of a poller; see
// conn_turn.go. Other goroutines append packets to its outbox and write them (see conn_write.go).
// They call kick to end the connection.
//
// The fields are grouped by who may use them. The reader needs no lock for its own, since only one
// turn runs at a time. mu guards the fields below it, and the session's lock guards check.
//
// There is one for each idle client. So what few connections need is behind pointers, and the small
// fields of each group are together, where they need no padding. One more word would take the next
// size class of the allocator, which is 128 bytes larger.
type Conn struct {
	b        *Broker
	nc       net.Conn
	listener *string
	started  time.Time
	remote   net.Addr                 // nil until begin; written with connSet.mu held
	ticket   *limits.ConnectionTicket // nil for connections of the program, which are not limited
	// local is the application's subscription, if the application is the client, and otherwise nil;
	// see client_local.go.
	local LocalClient

	// Set by the CONNECT, and not changed afterwards.
	s        *Session
	clientID string
	// mount is the client's mount point with a slash at its end, or "".
	mount     string
	limits    *limits.Active // limits for this client
	keepAlive time.Duration  // one and a half times the Keep Alive; 0 for none
	version   packets.Version
	// durability is that of the listener. It applies to messages whose topics have none of their
	// own.
	durability ack.Durability
	bridge     bool // a bridge of mosquitto with MQTT 3
	// quiet: Request Problem Information was 0, so the client gets no Reason Strings.
	quiet             bool
	cleanStart, isTLS bool

	// These belong to the reader.
	will        bool // publish the will when the connection ends; false after a DISCONNECT
	established bool
	rd          wire.Reader
	principal   *access.Principal // replaced by a re-authentication
	// lastRead is the arrival of the last packet, and lastBytes that of the last bytes, as times
	// since started.
	lastRead, lastBytes time.Duration
	since               uint64                     // logical time of the CONNECT; see nextSince
	subscribing         lazyList[pendingSubscribe] // see finishSubscribes
	sequence            publishSequence
	rates               *limits.RateLimiters // from which extras.rate was set
	extras              *connExtras          // nil until ensureExtras is called

	who     atomic.Pointer[identity] // principal and clientID for other goroutines
	check   deliveryCheck
	timing  timing
	traffic monitor.Traffic

	closing atomic.Pointer[closeReason] // set by kick
	waiters atomic.Pointer[waiters]     // nil until somebody waits
	ctx     syncx.Contexts
	// fenced is set when the connection accepts no more messages: the session was taken from it,
	// or a message was refused that the client will send again. It is the reason code with which
	// the connection ends when another message arrives; or see waitUntilAcked.
	fenced atomic.Uint32
	// sendDue: the session may have more messages for the outbox, and the connection is dirty, so
	// that Flush calls sendNow. It is set with s.mu held.
	sendDue atomic.Bool

	// mu is never held during I/O. It is taken after the session's lock, never before it.
	mu      sync.Mutex
	out     outbox.Buffer
	wr      wire.Writer
	acks    ackQueue                 // acknowledgements that are not sent yet, oldest first
	pubRels lazyList[*PendingPubRel] // PUBRELs that are not sent yet
	writes  recentWrite
	qos0    core.QoS0Queue // changes with the session's lock held too
	burst   int            // bytes by which the outbox may exceed QoS0Bytes; see hasRoomForQoS0
	link    core.QoS0Link
	broken  bool // nothing can be written any more
	writing bool // a goroutine is writing, and also writes what is appended meanwhile
	dirty   bool // a goroutine is going to call Flush
	// the session has more messages than fit into the outbox; call sendNow when it is empty
	stalled bool
	// hasStopped is set when the connection no longer uses the session.
	hasStopped bool
	// reading is set while the reader waits for the client, and so would see its acknowledgements.
	reading bool
	// bucket is the place in Broker.conns. The reader changes it, with the lock of that set.
	bucket uint16
	// buffered is the size of a large read buffer, and of a write that waits. It needs no lock.
	buffered atomic.Int32
}

// connExtras are the fields of a connection's reader that most connections never set.
type connExtras struct {
	topics       *core.Topics            // see ConnectSettings
	bridgeMark   string                  // see core.BridgeMark
	tenant       string                  // see creator
	admission    *limits.TenantAdmission // nil unless the client's tenant may have limits
	counted      *limits.UserClient      // nil unless its user has a limit of connections
	aliases      map[uint16]string       // Topic Aliases that the client has set
	authCache    access.PublishCache
	enhanced     *enhanced               // nil if the CONNECT had no Authentication Method
	rate         []*limits.RateLimiter   // for the client's messages
	ownRate      *limits.RateLimit       // nil if the Authenticator has set none
	acknowledged *core.Entry             // see observeAcknowledged
	readBuffer   int                     // its part of Conn.buffered
	drainedBytes int                     // bytes read since it is being closed; see drainInput
	earlier      *dedup.EarlierExchanges // nil until the first QoS 2 message
	held         *heldMessages           // nil unless the client waits for space
	formerIDs    map[uint16]bool         // see confirmLoss
	toldLoss     bool                    // confirmLoss is due
	seemsNew     bool                    // the session goes on, but has got Session Present 0
	caughtUp     bool                    // this node has applied all up to since; see catchUp
}

// ensureExtras returns the extras for writing.
func (c *Conn) ensureExtras() *connExtras {
	if c.extras == nil {
		c.extras = new(connExtras)
	}
	return c.extras
}

// noConnExtras is never changed.
var noConnExtras connExtras

// readExtras returns the extras for reading.
func (c *Conn) readExtras() *connExtras {
	if c.extras == nil {
		return &noConnExtras
	}
	return c.extras
}

// lazyList is a slice that is usually empty, and then has a third of the size.
type lazyList[T any] struct{ items *[]T }

func (l lazyList[T]) all() []T {
	if l.items == nil {
		return nil
	}
	return *l.items
}

func (l *lazyList[T]) add(item T) {
	if l.items == nil {
		l.items = new([]T)
	}
	*l.items = append(*l.items, item)
}

// dropFirst removes n items. It keeps their memory for the next ones, unless many items would have
// to move for that.
func (l *lazyList[T]) dropFirst(n int) {
	const fewItems = 64
	switch items := l.all(); {
	case n == 0:
	case len(items)-n <= max(n, fewItems):
		*l.items = slices.Delete(items, 0, n)
	default:
		clear(items[:n])
		*l.items = items[n:]
	}
}

func (l *lazyList[T]) release() { l.items = nil }

// NewConn returns a connection that is not served yet.
func NewConn(b *Broker, nc net.Conn, listener string) *Conn {
	limits := b.limits.Load()
	c := &Conn{
		b: b, nc: nc, listener: &listener, started: time.Now(),
		version: packets.V311, limits: limits,
	}
	c.rd.Init(nc, &b.pool, min(maxConnect, int(limits.MaximumPacketSize)))
	c.wr.Init(nc, limits.WriteTimeout)
	c.out.Pool = &b.pool
	c.durability = b.cfg.Durabilities.ForListener(listener)
	return c
}

// maxConnect is the maximum size of a CONNECT, and so the memory that a client gets before it is
// authenticated.
const maxConnect = 512 << 10

// connEnd says how a connection ends. The methods of the reader return nil while it goes on.
type connEnd struct {
	code      packets.ReasonCode
	err       error  // nil after a DISCONNECT from the client
	reference string // Server Reference to send
	notify    bool   // send a DISCONNECT
	reason    string // Reason String
}

// run serves the connection until it ends.
func (c *Conn) run() { c.finish(c.serve()) }

// finish ends the connection.
func (c *Conn) finish(end *connEnd) {
	defer c.b.forget(c)
	c.forgetHeld()
	if c.local == nil {
		defer c.b.counters.Closed()
	}
	switch {
	case !c.established:
	case end.err == nil || errors.Is(end.err, io.EOF):
		c.finishAcks(time.Second) // a client that has closed only its own side still reads
	case end.notify && c.b.Serving():
		c.withholdRefusals()
		c.finishAcks(lastAcksTimeout)
	}
	c.ctx.End()
	c.rd.Close()
	c.countReceived()
	c.dropAcks()
	c.endReauthentication()
	c.uncountConnection() // before anybody can know that the client may connect again
	c.recordEnd(end)
	tellObservers := c.noteEnd(end)
	var cancelled <-chan struct{}
	if c.established {
		cancelled = c.detach()
	}
	c.abandonSubscribes()
	c.markStopped()
	if end.err == nil {
		AwaitCancelled(cancelled)
	}
	c.sendDisconnect(end)
	tellObservers()
	c.logEnd(end)
}

// begin reads the remote address, which may block if the connection is user code, and counts the
// connection. It returns false if the connection must be closed at once.
func (c *Conn) begin() bool {
	c.setDeadline(c.started.Add(c.limits.ConnectTimeout))
	remote := c.nc.RemoteAddr()
	c.b.conns.mu.Lock()
	c.remote = remote
	c.b.conns.mu.Unlock()
	return c.local != nil || c.countConnection()
}

// recoverAs is deferred. If user code panics, the connection ends. Such code that does not run for
// a connection is called by Broker.Guard.
func (c *Conn) recoverAs(end **connEnd) {
	if p := recover(); p != nil { //nolint:revive // this function is the deferred one
		c.b.log.Error("panic while serving a client", "client_id", c.clientID, "panic", p,
			"stack", string(debug.Stack()))
		*end = &connEnd{code: packets.UnspecifiedError, err: guard.ErrPanic, notify: c.established}
	}
}

// open does the handshakes of TLS and of MQTT.
func (c *Conn) open() *connEnd {
	if why := c.closing.Load(); why != nil {
		return &connEnd{code: why.code, err: errConnClosed}
	}
	deadline := c.started.Add(c.limits.ConnectTimeout)
	if t, ok := c.nc.(interface{ HandshakeContext(context.Context) error }); ok { // *tls.Conn
		ctx := c.timeoutAt(deadline, (*awaitingTLS)(c))
		err := t.HandshakeContext(ctx)
		ctx.Cancel()
		if err != nil {
			return &connEnd{code: packets.UnspecifiedError, err: tlsError{err}}
		}
		deadline, _ = ctx.Deadline()
	}
	return c.handshake(deadline)
}

func (c *Conn) serve() (end *connEnd) {
	defer c.recoverAs(&end)
	if end := c.open(); end != nil {
		return end
	}
	for { // first what came together with the CONNECT [MQTT-3.1.4-6]
		if end := c.handleBatch(); end != nil {
			return end
		}
		if end := c.fill(); end != nil {
			return end
		}
	}
}

// fill waits for more bytes.
func (c *Conn) fill() *connEnd {
	began := time.Now()
	for {
		if why := c.closing.Load(); why != nil {
			return c.readRemaining(why)
		}
		if c.isCalled() {
			if end := c.releaseHeld(); end != nil {
				return end
			}
			continue
		}
		if end := c.checkMemoryForPacket(); end != nil {
			return end
		}
		err := c.rd.Fill()
		if err == nil {
			if c.mustCloseNow() {
				return c.endFor(c.closing.Load())
			}
			return nil
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return &connEnd{code: packets.UnspecifiedError, err: err}
		}
		if c.closing.Load() != nil || c.isCalled() {
			continue
		}
		if n, err := c.arrivedBefore(began); err != nil {
			return &connEnd{code: packets.UnspecifiedError, err: err}
		} else if n > 0 { // bytes had arrived while the reader was busy
			return nil
		}
		if end := c.checkTimeouts(); end != nil {
			return end
		}
		c.setDeadline(c.nextDue())
	}
}

// handleBatch handles all packets that have arrived, and then flushes the connections that have got
// packets.
func (c *Conn) handleBatch() *connEnd {
	if end := c.checkLoginExpiry(); end != nil {
		return end
	}
	c.setReading(false)
	defer c.setReading(true)
	batch := c.b.NewBatch()
	defer batch.Release()
	batch.conn = c
	c.lastBytes = batch.now.Sub(c.started)
	for {
		h, body, ok, err := c.rd.Next()
		if err != nil {
			return c.protocolEnd(err)
		}
		if !ok || c.b.guard.IsKilled() {
			break
		}
		batch.idle = c.lastBytes - c.lastRead
		c.lastRead = c.lastBytes
		c.traceIn(h, body)
		if c.rd.Disown(body) {
			batch.ownBody = body
		}
		if end := c.handle(batch, h, body); end != nil {
			return end
		}
	}
	if end := c.finishSubscribes(batch); end != nil {
		return end
	}
	c.rd.Release()
	c.countReadBuffer()
	c.countReceived()
	return c.endBatch(batch)
}

// endBatch sends what a batch has produced, and waits until the client may go on.
func (c *Conn) endBatch(batch *Batch) *connEnd {
	batch.Flush()
	if batch.leaseInDoubt {
		return c.endWithoutAck()
	}
	if batch.needsRoom {
		c.awaitRoom()
	}
	c.awaitAcks()
	return nil
}

func (c *Conn) setReading(reading bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reading = reading
}

// awaitRoom stops reading while the journal, or the queue to another node, is full. It is only
// called if the client has sent PUBLISH, SUBSCRIBE or UNSUBSCRIBE.
func (c *Conn) awaitRoom() {
	if j := c.b.journal; j != nil {
		j.Throttle((*waitContext)(c))
	}
	if cl := c.b.cluster; cl != nil {
		_ = cl.node.AwaitPeers((*waitContext)(c)) // it fails only at the end
	}
}

// countReceived counts the bytes and packets that were read since the last call.
func (c *Conn) countReceived() {
	c.b.counters.In.Add(&c.rd.Traffic)
	c.traffic.Received(&c.rd.Traffic, c.started.Add(c.lastRead))
	c.rd.Traffic = outbox.Traffic{}
}

// protocolEnd ends the connection after a packet that violates the specification.
func (c *Conn) protocolEnd(err error) *connEnd {
	return &connEnd{
		code: errs.ReasonCodeOf(err, packets.MalformedPacket), err: err, notify: true,
		reason: errs.ReasonStringOf(err),
	}
}

// takenOver ends a connection that no longer has its session.
func takenOver() *connEnd { return &connEnd{code: packets.SessionTakenOver, err: errConnClosed} }

// sendDisconnect sends a DISCONNECT with the reason, if the client should get one, and closes the
// connection.
func (c *Conn) sendDisconnect(end *connEnd) {
	defer c.discard()
	if !end.notify {
		if c.established || c.hasOutput() {
			c.writeOut(time.Second)
		}
		_ = c.nc.Close()
		return
	}
	if c.established && c.version >= packets.V5 {
		d := packets.Disconnect{ReasonCode: end.code}
		if end.reason != "" && !c.quiet {
			d.Properties.ReasonString = packets.Some(end.reason)
		}
		if end.reference != "" {
			d.Properties.ServerReference = packets.Some(end.reference)
		}
		c.appendPacket(&d)
	}
	c.writeOut(time.Second)
	c.linger()
	_ = c.nc.Close()
}

// linger closes the write side and continues to read for up to a second. Otherwise a client that
// is still sending could get a TCP reset before it has read the DISCONNECT.
func (c *Conn) linger() {
	half, ok := c.nc.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil {
		return
	}
	_ = c.nc.SetReadDeadline(time.Now().Add(time.Second)) // if this fails, the read fails as well
	buf := c.b.pool.Get(outbox.SmallChunk)
	defer c.b.pool.Put(buf)
	for {
		if _, err := c.nc.Read(buf[:cap(buf)]); err != nil {
			return
		}
	}
}

func (c *Conn) observeConnected(present, cleanStart bool) {
	if observe := c.b.hooks.Connected; observe != nil && c.local == nil && !c.b.guard.IsKilled() {
		c.b.endings.TellOf(c.clientID)
		observe(c.info(), present, cleanStart)
	}
}

func (c *Conn) info() ClientInfo {
	return ClientInfo{
		ClientID: c.clientID, Principal: c.principal, Version: c.version, RemoteAddr: c.remote,
		Listener: *c.listener, Tenant: c.readExtras().tenant, Number: c.number(),
	}
}

func (c *Conn) logger() *slog.Logger { return c.b.log.With("client_id", c.clientID) }

// isUplink reports whether the client is the MQTT bridge of a Shoal. Only the reader calls it.
func (c *Conn) isUplink() bool { return c.extras != nil && c.extras.bridgeMark != "" }
