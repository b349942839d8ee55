package engine

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// handshake reads the CONNECT and answers it.
func (c *Conn) handshake(deadline time.Time) *connEnd {
	p, err := c.readConnect()
	if err != nil {
		return c.refuse(err)
	}
	c.clientID = p.ClientID
	began := time.Now()
	defer func() { c.b.counters.LoginTime.Observe(time.Since(began)) }()
	c.cleanStart, c.isTLS = p.CleanStart, hasTLS(c.nc)
	c.traceConnect(p)
	ctx := c.timeoutAt(deadline, (*awaitingLogin)(c))
	defer ctx.Cancel()
	if err := c.connect(ctx, p); err != nil {
		return c.refuse(err)
	}
	c.rd.MaxPacket = c.limits.MaximumPacketSize
	c.rd.V31 = c.version == packets.V31
	c.lastRead = time.Since(c.started)
	c.lastBytes = c.lastRead
	c.setDeadline(c.nextDue())
	return nil
}

func (c *Conn) readConnect() (*packets.Connect, error) {
	h, body, err := c.nextPacket()
	if err != nil {
		return nil, err
	}
	if h.Type != packets.TypeConnect {
		return nil, &packets.Error{
			Code: packets.ProtocolError, Packet: h.Type, Field: "Packet Type",
			Problem: "came before CONNECT", Clause: "MQTT-3.1.0-1",
		}
	}
	var p packets.Connect
	err = p.Decode(h, body, 0)
	c.bridge = p.Bridge
	if mark := core.BridgeMark(p.Properties.UserProperties); mark != "" && len(mark) <= maxBridgeMark {
		c.ensureExtras().bridgeMark = strings.Clone(mark)
	}
	// set even after an error, as far as the packet could be read
	c.version = p.ProtocolVersion
	c.out.Max = p.Properties.MaximumPacketSize.Or(0)
	if err != nil {
		return nil, err
	}
	if v, ok := p.Properties.RequestProblemInformation.Get(); ok {
		c.quiet = v == 0
	}
	c.rd.Release()
	return &p, nil
}

// largeConnect is the size from which a CONNECT is only read if there is free memory. A smaller one
// is refused with a reason.
const largeConnect = 64 << 10

var errIncomplete = errors.New("shoal: no memory for the rest of a large CONNECT")

// nextPacket waits for a packet before CONNACK. The caller must release the reader after it has
// read the body.
func (c *Conn) nextPacket() (packets.FixedHeader, []byte, error) {
	for {
		h, body, ok, err := c.rd.Next()
		if ok || err != nil {
			return h, body, err
		}
		if n := c.rd.Growth(); n > largeConnect && (c.b.memory.InReserve() || !c.b.memory.Fits(n)) {
			c.b.counters.NoMemory.Add(1)
			c.warnRefused(limits.ErrNoMemory.ReasonCode, limits.ErrNoMemory)
			return h, nil, errIncomplete // the version is not known, so there is no CONNACK
		}
		if err := c.rd.Fill(); err != nil {
			return h, nil, err
		}
		if why := c.closing.Load(); why != nil {
			return h, nil, &errs.Error{ReasonCode: why.code, Reason: why.reason}
		}
	}
}

// refuse answers a CONNECT that is not accepted with a CONNACK, if the client must get one
// [MQTT-3.2.2-7], and ends the connection.
func (c *Conn) refuse(err error) *connEnd {
	end := &connEnd{code: errs.ReasonCodeOf(err, packets.UnspecifiedError), err: err}
	var perr *packets.Error
	_, hasCode := errs.As[*errs.Error](err)
	switch {
	case errors.Is(err, errWillInDoubt):
		return end
	case errors.As(err, &perr):
		// After a malformed packet, only an MQTT client gets an answer. The packet shows that it is
		// one if it is a CONNECT of MQTT 5, or has one of two errors for which MQTT 3.1.1 has
		// return codes, or if an enhanced authentication has started.
		known := c.readExtras().enhanced != nil || perr.Packet == packets.TypeConnect &&
			(c.version == packets.V5 ||
				perr.Code == packets.UnsupportedProtocolVersion ||
				perr.Code == packets.ClientIdentifierNotValid)
		if !known {
			return end
		}
	case hasCode:
	default:
		return end // the connection broke
	}
	c.warnRefused(end.code, err)
	ack := packets.ConnAck{ReasonCode: end.code}
	if reason := errs.ReasonStringOf(err); reason != "" && c.version >= packets.V5 && !c.quiet {
		ack.Properties.ReasonString = packets.Some(reason)
	}
	ref := errs.ServerReferenceOf(err, end.code)
	if ref == "" && end.code == packets.UseAnotherServer && c.b.cluster != nil {
		ref = c.b.referenceFor(*c.listener, c.b.cluster.ServerReference())
	}
	if ref != "" {
		ack.Properties.ServerReference = packets.Some(ref)
	}
	c.appendPacket(&ack)
	end.notify = true
	return end
}

// connect handles a well-formed CONNECT.
func (c *Conn) connect(ctx context.Context, p *packets.Connect) error {
	if c.local != nil {
		return c.connectLocal(ctx, p)
	}
	if err := c.b.limits.CheckConnect(p); err != nil {
		return err
	}
	if method, ok := p.Properties.AuthenticationMethod.Get(); ok {
		if err := c.b.access.CheckMethod(method); err != nil {
			return err
		}
	}
	if l := c.ticket; l != nil && l.Refused() != nil {
		return l.Refused()
	}
	if err := c.b.connectPauses.Enter(ctx); err != nil {
		return err
	}
	defer c.b.connectPauses.Leave()
	epoch, err := c.b.access.Epoch().Await(ctx)
	if err != nil {
		return errs.WithCode(err, packets.ServerUnavailable)
	}
	c.check.epoch = epoch
	if err := c.checkBans(p); err != nil {
		return err
	}
	if c.b.limits.LacksMemoryForConnect(p) {
		c.b.counters.NoMemory.Add(1)
		return limits.ErrNoMemory
	}
	revoked := c.b.access.Revocations().Mark()
	principal, err := c.authenticate(ctx, p)
	if err != nil {
		return err
	}
	c.setPrincipal(principal)
	if err := c.checkSentClientID(p.ClientID); err != nil {
		return err
	}
	assigned := p.ClientID == ""
	if id := principal.ClientID; id != "" {
		p.ClientID = id
		err = checkClientID(id)
		if err != nil {
			return err
		}
	} else if assigned {
		p.ClientID = c.b.cfg.Compatibility.newClientID() // [MQTT-3.1.3-6]
	}
	c.clientID = p.ClientID
	p.ClientID, err = c.qualifyClientID(p.ClientID)
	if err != nil {
		return err
	}
	c.clientID = p.ClientID
	c.b.conns.identify(c)
	if ban := c.banned(); ban != nil {
		return ban.Refusal()
	}
	user := access.User{Tenant: principal.Tenant, Name: principal.Name}
	if err := c.b.access.Revocations().Check(user, revoked); err != nil {
		return err
	}
	if err := c.limitPrincipal(principal); err != nil {
		return err
	}
	if err := c.applyPrincipal(p); err != nil {
		return err
	}
	settings := ConnectSettings{
		SessionExpiryInterval: c.sessionExpiry(p), KeepAlive: p.KeepAlive,
		Will: willMessage(p.ClientID, p.Will),
	}
	asked := p.Properties.RequestResponseInformation.Or(0) == 1
	if fn := c.b.cfg.ResponseInformation; asked && fn != nil {
		settings.ResponseInformation = fn(c.info())
	}
	if intercept := c.b.hooks.InterceptConnect; intercept != nil {
		settings, err = intercept(ctx, c.info(), p, settings)
		if err != nil {
			return errs.WithCode(err, packets.NotAuthorized)
		}
		if err := c.applyTopics(&settings); err != nil {
			return err
		}
	}
	if !asked {
		settings.ResponseInformation = "" // [MQTT-3.1.2-28]
	}
	settings.SessionExpiryInterval = min(settings.SessionExpiryInterval,
		c.limits.SessionExpiryMaximum)
	if limit := c.limits.KeepAliveMaximum; limit > 0 &&
		(settings.KeepAlive == 0 || settings.KeepAlive > limit) {
		settings.KeepAlive = limit
	}
	c.setKeepAlive(settings.KeepAlive)
	if err := c.b.bans.CheckFlapping(c.clientID); err != nil {
		return err
	}
	if err := c.admitForUser(ctx); err != nil {
		return err
	}
	if err := c.admitForTenant(ctx); err != nil {
		return err
	}
	if err := c.attachInTurn(ctx, p, &settings, assigned); err != nil {
		return err
	}
	c.finishGivenSubscriptions()
	c.s.lock()
	defer c.s.unlock()
	if !c.isAuthorized(c.b.Nano()) { // permissions may have changed since the authentication
		c.checkLater()
	}
	return nil
}

// checkClientID checks a ClientID that the Authenticator has returned [MQTT-1.5.4-1]
// [MQTT-1.5.4-2].
func checkClientID(id string) error {
	if len(id) > math.MaxUint16 || !utf8.ValidString(id) || strings.ContainsRune(id, 0) {
		return &errs.Error{
			ReasonCode: packets.ClientIdentifierNotValid,
			Err:        fmt.Errorf("the Authenticator returned a ClientID of %d bytes that is no UTF-8 string of MQTT", len(id)),
		}
	}
	return nil
}

func (c *Conn) authenticate(ctx context.Context, p *packets.Connect) (*access.Principal, error) {
	cr := access.Credentials{
		Connect: p, ClientID: p.ClientID, RemoteAddr: c.remote, Listener: *c.listener,
		Location: listen.Locate(c.nc), Request: listen.RequestOf(c.nc),
	}
	switch t := c.nc.(type) {
	case interface{ ConnectionState() tls.ConnectionState }: // a *tls.Conn, or what embeds it
		state := t.ConnectionState()
		cr.TLS = &state
	case interface{ ConnectionState() *tls.ConnectionState }:
		cr.TLS = t.ConnectionState()
	}
	if p.Properties.AuthenticationMethod.Set {
		return c.authenticateEnhanced(ctx, cr, p)
	}
	return c.b.access.Authenticate(ctx, cr)
}

// sessionExpiry returns the Session Expiry Interval that the client asks for, in seconds.
func (c *Conn) sessionExpiry(p *packets.Connect) uint32 {
	if p.ProtocolVersion >= packets.V5 {
		// an absent Session Expiry Interval means 0 (section 3.1.2.11.2)
		return p.Properties.SessionExpiryInterval.Or(0)
	}
	if p.CleanStart {
		return 0
	}
	return NeverExpires
}

// encodeConnAck returns the CONNACK for an accepted CONNECT, without Session Present.
func (c *Conn) encodeConnAck(p *packets.Connect, settings *ConnectSettings, assigned bool,
) ([]byte, error) {
	ack, _ := connAcks.Get().(*packets.ConnAck)
	defer connAcks.Put(ack)
	if p.ProtocolVersion >= packets.V5 {
		c.setProperties(ack, p, settings, assigned)
	}
	b, err := c.encodeResponse(ack)
	*ack = packets.ConnAck{}
	return b, err
}

// connAcks has empty packets, which would be a large part of the garbage of a handshake.
var connAcks = sync.Pool{New: func() any { return new(packets.ConnAck) }}

// maxBridgeMark limits what core.Expand adds to a message beyond the size of its packet.
const maxBridgeMark = 512

// setSessionPresent sets Session Present in an encoded CONNACK (section 3.2.2.1.1).
func setSessionPresent(connAck []byte) {
	h, _ := packets.ParseFixedHeader(connAck) // it is valid
	connAck[h.Size] |= 1
}

// setProperties sets the properties of the CONNACK for an accepted CONNECT.
func (c *Conn) setProperties(ack *packets.ConnAck, p *packets.Connect, settings *ConnectSettings,
	assigned bool,
) {
	pr := &ack.Properties
	if asked := p.Properties.SessionExpiryInterval.Or(0); asked != settings.SessionExpiryInterval {
		pr.SessionExpiryInterval = packets.Some(settings.SessionExpiryInterval)
	}
	pr.ReceiveMaximum = packets.Some(c.limits.ReceiveMaximum)
	pr.MaximumPacketSize = packets.Some(c.limits.MaximumPacketSize)
	if n := c.limits.TopicAliasMaximum; n > 0 {
		pr.TopicAliasMaximum = packets.Some(n)
	}
	if a := c.readExtras().enhanced; a != nil { // [MQTT-4.12.0-5, -6]
		pr.AuthenticationMethod = packets.Some(a.method)
		pr.AuthenticationData = a.final
	}
	c.b.caps.Announce(pr)
	if c.isUplink() {
		pr.UserProperties = []packets.UserProperty{{Key: core.BridgeProperty, Value: "1"}}
	}
	if settings.ResponseInformation != "" {
		pr.ResponseInformation = packets.Some(settings.ResponseInformation)
	}
	if assigned {
		_, own := naming.SplitTenant(p.ClientID)
		pr.AssignedClientIdentifier = packets.Some(own)
	}
	if settings.KeepAlive != p.KeepAlive {
		pr.ServerKeepAlive = packets.Some(settings.KeepAlive)
	}
}

// hangUpAfter is the time in line after which a client may have closed its connection.
const hangUpAfter = 500 * time.Millisecond

// timeoutAt is Conn.contextUntil, except that the time in line does not count.
func (c *Conn) timeoutAt(deadline time.Time, w syncx.Waiter) *syncx.Timeout {
	c.mayBlock()
	ctx := c.ctx.NewTimeout(c.b.hookValues, deadline, w)
	if c.b.life.Err() != nil {
		c.ctx.End()
	}
	return ctx
}

// awaitingTLS is a Conn whose TLS handshake may wait in line.
type awaitingTLS Conn

// HasWaited implements syncx.Waiter.
func (w *awaitingTLS) HasWaited(_ time.Duration, newDeadline time.Time) bool {
	(*Conn)(w).setDeadline(newDeadline)
	return true // package listen looks whether the client has left
}

// awaitingLogin is a Conn whose Authenticator may wait in line, for the hash of the password.
type awaitingLogin Conn

// HasWaited implements syncx.Waiter.
func (w *awaitingLogin) HasWaited(waited time.Duration, newDeadline time.Time) bool {
	c := (*Conn)(w)
	c.setDeadline(newDeadline)
	return waited < hangUpAfter || !wire.HasHungUp(c.nc) || c.checkHangUp() == nil
}

// checkHangUp returns an error if the client has closed its connection after the CONNECT. One that
// has sent more packets still wants them handled.
func (c *Conn) checkHangUp() error {
	if _, err := c.rd.FillArrived(arrivedReadTimeout); err != nil && c.rd.Buffered() == 0 {
		return err
	}
	return nil
}

// attachInTurn is attachOrReplace, after the wait in line on a node of a cluster.
func (c *Conn) attachInTurn(ctx context.Context, p *packets.Connect, settings *ConnectSettings,
	assigned bool,
) error {
	cl := c.b.cluster
	if cl == nil {
		return c.b.attachOrReplace(ctx, c, p, settings, assigned)
	}
	key := limits.LineKey{Persistent: settings.SessionExpiryInterval > 0}
	began := time.Now()
	if placed := cl.State().Placement(p.ClientID); placed != nil {
		key.Owner = placed.Owner
	}
	release, err := c.b.connectLines.Take((*waitContext)(c), key)
	if err != nil {
		return err
	}
	defer release()
	waited := time.Since(began)
	deadline, _ := ctx.Deadline()
	ctx, cancel := c.contextUntil(deadline.Add(waited))
	defer cancel()
	if waited >= hangUpAfter {
		// A client that has hung up may be connected again, and must not lose its session to this
		// CONNECT.
		c.setDeadline(deadline.Add(waited))
		if err := c.checkHangUp(); err != nil {
			return err
		}
		if ban := c.banned(); ban != nil {
			return ban.Refusal()
		}
	}
	return c.b.attachOrReplace(ctx, c, p, settings, assigned)
}
