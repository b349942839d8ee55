package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
)

// enhanced is the state of the enhanced authentication of one connection.
type enhanced struct {
	method      string
	credentials access.Credentials
	final       []byte // Authentication Data for the CONNACK

	// These belong to the exchange in progress, if there is one.
	exchange access.Exchange
	end      context.CancelFunc
	due      time.Time // when the exchange must be complete
}

// authenticateEnhanced authenticates a client whose CONNECT has an Authentication Method. ctx
// limits the time.
func (c *Conn) authenticateEnhanced(ctx context.Context, cr access.Credentials,
	p *packets.Connect,
) (*access.Principal, error) {
	e := &enhanced{method: p.Properties.AuthenticationMethod.Value, credentials: cr}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.ensureExtras().enhanced = e
	x, err := c.b.cfg.Access.Begin(ctx, cr, e.method)
	if err != nil {
		return nil, c.b.access.LoginResult(ctx, err)
	}
	data := p.Properties.AuthenticationData
	for {
		response, principal, err := x(ctx, data)
		if err := c.b.access.LoginResult(ctx, err); err != nil {
			return nil, err
		}
		if principal != nil {
			e.final = response
			return principal, nil
		}
		if err := c.appendAuth(e, packets.ContinueAuthentication, response); err != nil {
			// [MQTT-4.12.0-2]
			return nil, err
		}
		c.Flush()
		data, err = c.readAuth(e)
		if err != nil {
			return nil, err
		}
	}
}

// appendAuth appends an AUTH packet [MQTT-4.12.0-5]. It fails if the packet is larger than the
// client accepts [MQTT-3.1.2-24].
func (c *Conn) appendAuth(e *enhanced, code packets.ReasonCode, data []byte) error {
	b, err := packets.Append(nil, &packets.Auth{ReasonCode: code, Properties: packets.Properties{
		AuthenticationMethod: packets.Some(e.method), AuthenticationData: data,
	}}, c.version)
	if err != nil {
		return &errs.Error{ReasonCode: packets.ImplementationSpecificError, Err: err}
	}
	if c.out.Max > 0 && int64(len(b)) > int64(c.out.Max) {
		return &errs.Error{
			ReasonCode: packets.PacketTooLarge,
			Reason:     fmt.Sprintf("the next step of the authentication has %d bytes, more than the client's Maximum Packet Size", len(b)),
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.Append(b)
	return nil
}

// errDisconnectedEarly is the error for a client that disconnects before the CONNACK.
var errDisconnectedEarly = errors.New("the client disconnected before it was authenticated")

// readAuth waits for the client's next AUTH before CONNACK. The only other packet that the client
// may send is DISCONNECT [MQTT-3.1.2-30].
func (c *Conn) readAuth(e *enhanced) ([]byte, error) {
	h, body, err := c.nextPacket()
	if err != nil {
		return nil, err
	}
	var p packets.Auth
	switch h.Type {
	case packets.TypeAuth:
		err = p.Decode(h, body, c.version)
		if err == nil {
			err = e.check(&p, packets.ContinueAuthentication)
		}
	case packets.TypeDisconnect:
		err = errDisconnectedEarly
	default:
		err = &packets.Error{
			Code: packets.ProtocolError, Packet: h.Type, Field: "Packet Type",
			Problem: "came before CONNACK, where only AUTH and DISCONNECT may",
			Clause:  "MQTT-3.1.2-30",
		}
	}
	c.rd.Release()
	return p.Properties.AuthenticationData, err
}

// check returns an error if an AUTH from the client does not have the expected reason code and
// method.
func (e *enhanced) check(p *packets.Auth, want packets.ReasonCode) error {
	fault := func(code packets.ReasonCode, field, problem, clause string) error {
		if want == packets.ReAuthenticate {
			clause = "MQTT-4.12.1-1"
		}
		return &packets.Error{
			Code: code, Packet: packets.TypeAuth, Field: field, Problem: problem,
			Clause: clause,
		}
	}
	if p.ReasonCode != want {
		return fault(packets.ProtocolError, "Reason Code",
			fmt.Sprintf("is %v, where %v is due", p.ReasonCode, want), "MQTT-4.12.0-3")
	}
	if p.Properties.AuthenticationMethod.Value != e.method {
		return fault(packets.BadAuthenticationMethod, "Authentication Method",
			"is not that of the CONNECT", "MQTT-4.12.0-5")
	}
	return nil
}

// handleAuth handles an AUTH after CONNACK, which starts or continues a re-authentication. Other
// packets are handled as usual meanwhile, and the client keeps its old Principal until the end.
func (c *Conn) handleAuth(batch *Batch, p *packets.Auth) *connEnd {
	e := c.readExtras().enhanced
	if e == nil {
		return c.protocolEnd(&packets.Error{
			Code: packets.ProtocolError, Packet: packets.TypeAuth, Field: "Packet Type",
			Problem: "came on a connection whose CONNECT named no Authentication Method",
			Clause:  "MQTT-4.12.0-7",
		})
	}
	want := packets.ContinueAuthentication
	if e.exchange == nil {
		want = packets.ReAuthenticate
	}
	if err := e.check(p, want); err != nil {
		return c.protocolEnd(err)
	}
	batch.Flush()
	if err := c.reauthenticate(e, p.Properties.AuthenticationData); err != nil {
		end := c.protocolEnd(err) // [MQTT-4.12.1-2]
		end.reference = errs.ServerReferenceOf(err, end.code)
		return end
	}
	batch.markDirty(c)
	return nil
}

// reauthenticate starts or continues a re-authentication.
func (c *Conn) reauthenticate(e *enhanced, data []byte) error {
	if e.exchange == nil {
		e.due = time.Now().Add(c.limits.ConnectTimeout)
		ctx, cancel := context.WithDeadline(c.context(), e.due)
		e.end = cancel
		cr := e.credentials
		cr.Principal = c.principal
		x, err := c.b.cfg.Access.Begin(ctx, cr, e.method)
		if err != nil {
			return errs.WithCode(errs.FromAuth(err), packets.NotAuthorized)
		}
		e.exchange = x
		c.setDeadline(c.nextDue())
	}
	ctx, cancel := context.WithDeadline(c.context(), e.due)
	defer cancel()
	response, principal, err := e.exchange(ctx, data)
	if err != nil {
		return errs.WithCode(errs.FromAuth(err), packets.NotAuthorized)
	}
	if principal == nil {
		return c.appendAuth(e, packets.ContinueAuthentication, response)
	}
	c.endReauthentication()
	if err := c.reauthenticatedAs(principal); err != nil {
		return err
	}
	return c.appendAuth(e, packets.Success, response)
}

// endReauthentication ends the exchange in progress, if there is one, because it has succeeded or
// the connection ends.
func (c *Conn) endReauthentication() {
	if e := c.readExtras().enhanced; e != nil && e.end != nil {
		e.end()
		e.exchange = nil
		e.end = nil
		e.due = time.Time{}
	}
}

// reauthenticatedAs sets the new Principal of the client after a re-authentication, and discards
// decisions for the old one.
func (c *Conn) reauthenticatedAs(p *access.Principal) error {
	if was := c.creator(); was.Known && was.Name != p.StoredName() {
		return ErrOtherPrincipal
	}
	if p.Tenant != c.principal.Tenant {
		return ErrOtherPrincipal
	}
	c.setPrincipal(p)
	c.b.conns.identify(c)
	if ban := c.banned(); ban != nil {
		return ban.Refusal()
	}
	if err := c.limitPrincipal(p); err != nil {
		return err
	}
	c.ensureExtras().authCache = access.PublishCache{}
	c.setDeadline(c.nextDue()) // the new login may expire at another time
	c.s.lock()
	w := c.s.will
	current := c.s.conn == c
	if current && !c.isAuthorized(c.b.Nano()) {
		c.checkLater()
	}
	c.s.unlock()
	if w != nil && current && c.will {
		w.setPrincipal(p)
	}
	return nil
}
