package engine

import (
	"errors"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// Answers to clients contain reason codes and texts from authenticators, interceptors and stores.
// The functions here adapt them to the packet, so that every answer can be sent.

// encodeResponse encodes a packet, and replaces reason codes that its type must not have. If the
// packet is larger than the client accepts [MQTT-3.1.2-24] [MQTT-3.2.2-19], or a text cannot be
// encoded, encodeResponse leaves out optional properties. It fails if the packet is still too
// large.
func (c *Conn) encodeResponse(p packets.Packet) ([]byte, error) {
	var reason *packets.Optional[string]
	var others []*packets.Optional[string]
	switch p := p.(type) {
	case *packets.ConnAck:
		p.ReasonCode = errs.AllowedCode(p.ReasonCode, p.Type())
		reason = &p.Properties.ReasonString
		others = []*packets.Optional[string]{
			&p.Properties.ServerReference,
			&p.Properties.ResponseInformation,
		}
	case *packets.PubAck:
		reason = &p.Properties.ReasonString
	case *packets.PubRec:
		reason = &p.Properties.ReasonString
	case *packets.SubAck:
		errs.AllowCodes(p.ReasonCodes, p.Type())
		reason = &p.Properties.ReasonString
	case *packets.UnsubAck:
		errs.AllowCodes(p.ReasonCodes, p.Type())
		reason = &p.Properties.ReasonString
	case *packets.Disconnect:
		p.ReasonCode = errs.AllowedCode(p.ReasonCode, p.Type())
		reason = &p.Properties.ReasonString
		others = []*packets.Optional[string]{&p.Properties.ServerReference}
	}
	b, err := c.encode(p)
	if reason != nil && reason.Set && err != nil {
		*reason = packets.Optional[string]{}
		b, err = c.encode(p)
	}
	if err != nil && len(others) > 0 {
		if !errors.Is(err, errTooLarge) {
			c.logger().Error("a text for a client cannot be encoded and is left out",
				"packet", p.Type().String(), "error", err)
		}
		for _, text := range others {
			*text = packets.Optional[string]{}
		}
		b, err = c.encode(p)
	}
	return b, err
}

// encode encodes a packet. It fails if the packet is larger than the client accepts.
func (c *Conn) encode(p packets.Packet) ([]byte, error) {
	b, err := packets.Append(nil, p, c.version)
	if err == nil && c.out.Max > 0 && int64(len(b)) > int64(c.out.Max) {
		return nil, errTooLarge
	}
	return b, err
}

// errTooLarge ends a connection whose client must get a packet that is larger than it accepts.
var errTooLarge = &errs.Error{
	ReasonCode: packets.PacketTooLarge,
	Reason:     "an answer is larger than the Maximum Packet Size of the client",
}
