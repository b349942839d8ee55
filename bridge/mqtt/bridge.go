package mqtt

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/bridge/internal/inbound"
	"github.com/shoalmq/shoal/internal/base/burst"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
)

// Bridge implements [shoal.Bridge]. Create one with [New].
type Bridge struct {
	cfg     Config
	marks   marks
	in, out router
}

var _ shoal.Bridge = (*Bridge)(nil)

// New creates a bridge. It does no I/O. If cfg is invalid, [shoal.New] returns the error.
func New(cfg Config) *Bridge {
	cfg.Out, cfg.In = slices.Clone(cfg.Out), slices.Clone(cfg.In)
	cfg.setDefaults()
	return &Bridge{
		cfg: cfg, marks: newMarks(&cfg),
		in: newRouter(cfg.In, inwards), out: newRouter(cfg.Out, outwards),
	}
}

// Name implements shoal.Bridge.
func (b *Bridge) Name() string { return b.cfg.Name }

// Validate returns an error if the configuration is invalid. shoal.New calls it.
func (b *Bridge) Validate() error { return b.cfg.validate() }

// Bind implements shoal.Bridge.
func (*Bridge) Bind(*shoal.BridgeHost) {}

// Run implements shoal.Bridge.
func (b *Bridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	filters := make([]string, 0, len(b.cfg.Out))
	for i := range b.cfg.Out {
		filters = append(filters, b.cfg.Out[i].local())
	}
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{
		Filters: filters, QoS: 2, Buffer: b.cfg.Buffer, BufferBytes: b.cfg.BufferBytes,
		RetainAsPublished: true, Inbox: true,
	})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // cannot fail
	c := &crossing{b: b, h: h, ctx: ctx, limits: make(map[string]bool)}
	var incoming burst.Burst
	c.inBurst = burst.With(ctx, &incoming)
	if b.cfg.Version < packets.V5 && !b.cfg.TryPrivate && b.crossesBothWays() {
		h.Logger().Warn("the other broker sends messages back, so subscribers here get them " +
			"twice; MQTT 5.0 or try-private prevents that")
	}
	c.problems.Host = h
	c.inbound.Host = h
	c.refused = syncx.NewBatcher[refusal]()
	c.remote = client.New(client.Config{
		Version: b.cfg.Version, Receive: c.receive, Idle: incoming.Flush, Limited: c.limited,
		InFlight: uint16(b.cfg.InFlight), //nolint:gosec // validate has checked it
		Omitted:  func(why string) { c.problems.Set(partSubscriptions, errors.New(why)) },
		BeforeSubscribe: func(ctx context.Context) {
			c.accepted = true
			c.problems.Clear(partSubscriptions)
			c.awaitBacklog(ctx)
		},
		QoS2: slices.ContainsFunc(b.cfg.Out, func(r Rule) bool { return r.QoS == 2 }),
	})
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { c.connect(ctx) })
	wg.Go(func() { c.setAside(ctx) })
	err = c.send(ctx, sub)
	cancel()
	wg.Wait()
	return err
}

// crossing is a Bridge that is running.
type crossing struct {
	b        *Bridge
	h        *shoal.BridgeHost
	ctx      context.Context //nolint:containedctx // the context of Run
	inBurst  context.Context //nolint:containedctx // ctx for incoming messages
	remote   *client.Client
	later    later
	backlog  backlog
	accepted bool            // the other broker has accepted the last CONNECT
	begun    bool            // there has been a connection
	progress atomic.Bool     // a message has crossed since the last connection ended
	hasTaken atomic.Bool     // this broker has taken a message of QoS 1 or 2 since its last refusal
	limits   map[string]bool // the limits of the other broker that were logged

	warnedOfLoop atomic.Bool

	refused   *syncx.Batcher[refusal] // limited by what the bridge may leave unacknowledged
	overtaken overtaken
	fruitless int // connections; see suspect

	problems delivery.Problems
	inbound  inbound.Publisher
}

// The parts of a bridge that can have a problem.
const (
	partRemote        = "remote" // the other broker is unreachable, or does not accept messages
	partLocal         = "local"  // this broker does not accept messages
	partSubscriptions = "subscriptions"
)

// localRecovery is how long a connection must last to end a problem of this broker. The other
// broker begins each one with the message that was refused.
const localRecovery = 3 * time.Second

// limited logs a limit of the other broker once.
func (c *crossing) limited(what string) {
	if !c.limits[what] && len(c.limits) < 100 {
		c.limits[what] = true
		c.h.Logger().Warn("the other broker has a limit", "limit", what)
	}
}

// The limits of the pause between two attempts to connect. It doubles each time.
const (
	firstPause   = 250 * time.Millisecond
	longestPause = 30 * time.Second
	// longestLocalPause applies if this broker is the cause, because outgoing messages wait too.
	longestLocalPause = 5 * time.Second
)

// connect connects to the other broker again and again until ctx ends.
func (c *crossing) connect(ctx context.Context) {
	pauses := delivery.Backoff{First: firstPause, Longest: longestPause}
	c.tellLocally("0")
	told := false // the failure has been logged
	for i := 0; ctx.Err() == nil; i++ {
		address := c.b.cfg.Addresses[i%len(c.b.cfg.Addresses)]
		served := false
		began := time.Now()
		c.accepted = false
		stopRecovery := func() bool { return false }
		err := c.serve(ctx, address, func() {
			served = true
			recovery := time.AfterFunc(localRecovery, func() { c.problems.Clear(partLocal) })
			stopRecovery = recovery.Stop
			c.begun = true
			if c.fruitless == 0 {
				c.problems.Clear(partRemote)
			}
			c.tellRemotely()
			c.tellLocally("1")
			c.h.Logger().Info("the other broker is reachable", "address", redact.URL(address))
		})
		stopRecovery()
		// If only ctx has ended, another node has taken over, and the state is its own.
		if served && (ctx.Err() == nil || c.ctx.Err() != nil) {
			c.tellLocally("0")
		}
		if ctx.Err() != nil {
			return
		}
		if refusal, ok := errors.AsType[*inbound.Error](err); ok {
			c.reportLocal(refusal)
			if c.hasTaken.Swap(false) { // a full queue is being emptied
				pauses.Reset()
			}
			syncx.Sleep(ctx, min(pauses.Next(), longestLocalPause))
			continue
		}
		c.problems.Set(partRemote,
			fmt.Errorf("the other broker is unreachable: %s: %w", redact.URL(address), err))
		// Messages are sent before the SUBACK, so one may end a connection that has not served.
		if c.accepted && !client.IsRefusedSubscription(err) && c.suspect(began) {
			pauses.Reset()
		}
		// A broker that ends each connection at once, for example at a message that it does not
		// support, gets the same growing pauses as one that is unreachable.
		if served && (c.progress.Swap(false) || time.Since(began) > time.Second) {
			pauses.Reset()
		}
		if served || !told {
			c.h.Logger().Warn("the other broker is unreachable; the bridge keeps trying, and messages wait in its sessions", "address", redact.URL(address), "error", err)
		}
		told = true
		if i%len(c.b.cfg.Addresses) < len(c.b.cfg.Addresses)-1 {
			continue // try the next address
		}
		syncx.Sleep(ctx, pauses.Next())
	}
}

// reportLocal is called when a connection has ended because this broker has refused a message.
func (c *crossing) reportLocal(refusal error) {
	c.problems.Clear(partRemote)
	if c.problems.Set(partLocal, refusal) {
		c.h.Logger().Warn("messages wait in the other broker, and the bridge keeps trying", "error", refusal)
	}
}

// serve connects to one address, and serves the connection until it ends.
func (c *crossing) serve(ctx context.Context, address string, connected func()) error {
	nc, err := c.b.dial(ctx, address)
	if err != nil {
		return withTLSRemedy(c.h.Logger(), err)
	}
	cfg := &c.b.cfg
	p := &packets.Connect{
		ProtocolVersion: cfg.Version, ClientID: cfg.ClientID,
		KeepAlive: uint16(cfg.KeepAlive / time.Second), CleanStart: cfg.CleanStart,
		Bridge: cfg.TryPrivate && cfg.Version < packets.V5,
	}
	// Without subscriptions, an earlier session has nothing but packet identifiers that are in the
	// way. A new session costs less than releasing them, but MQTT 3.1.1 would not keep it.
	if !c.begun && len(cfg.In) == 0 && cfg.Version >= packets.V5 {
		p.CleanStart = true
	}
	if cfg.StateTopic != "" {
		p.Will = &packets.Will{TopicName: cfg.StateTopic, Payload: []byte("0"), QoS: 1, Retain: true}
	}
	if cfg.UserName != "" {
		p.UserName = packets.Some(cfg.UserName)
	}
	p.Password = cfg.Password
	if cfg.Version >= packets.V5 && !cfg.CleanStart {
		p.Properties.SessionExpiryInterval = packets.Some(uint32(min(cfg.SessionExpiry/time.Second,
			0xFFFFFFFF)))
	}
	if cfg.Version >= packets.V5 {
		p.Properties.ReceiveMaximum = packets.Some(uint16(1024))
	}
	return c.remote.Run(ctx, nc, p, c.b.subscriptions(), connected)
}

func (b *Bridge) dial(ctx context.Context, address string) (_ net.Conn, err error) {
	defer guard.AsError(&err)
	ctx, cancel := context.WithTimeout(ctx, b.cfg.ConnectTimeout)
	defer cancel()
	if b.cfg.Dial != nil {
		return b.cfg.Dial(ctx, address)
	}
	hostPort, secure, err := parseAddress(address)
	if err != nil {
		return nil, err
	}
	d := net.Dialer{}
	if !secure {
		return d.DialContext(ctx, "tcp", hostPort)
	}
	host, _, _ := net.SplitHostPort(hostPort) // parseAddress has joined them
	return (&tls.Dialer{NetDialer: &d, Config: b.cfg.tlsFor(host)}).DialContext(ctx, "tcp", hostPort)
}
