package behaviourtest

import (
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// hostile is a case with clients that violate the protocol, and one that does not and must not
// notice anything.
type hostile struct {
	*context
	bystander *mqtttest.Client
	asked     int // for packets that are refused
	done      int
}

func newHostile(c *context) *hostile {
	h := &hostile{context: c, bystander: c.v5(1, "bystander")}
	h.bystander.Subscribe(1, "bystander")
	return h
}

// skips reports whether a packet is left out. With a single broker, all packets are sent. With a
// cluster, a quarter of them is enough, because each node reads packets like a single broker.
func (h *hostile) skips() bool {
	h.asked++
	return h.env.Nodes() > 1 && h.asked%4 != 1
}

// undisturbed checks that the well-behaved client still works.
func (h *hostile) undisturbed() {
	h.Helper()
	h.done++
	h.bystander.Publish(1, "bystander", "on")
	h.bystander.ExpectPublish("bystander", "on")
}

func (h *hostile) finish() {
	h.Helper()
	require.NotZero(h, h.done)
	h.bystander.ExpectQuiet()
}

// refused sends a packet for which the broker must close the connection with the reason code code,
// and with a Reason String that starts with says.
func (h *hostile) refused(v packets.Version, what string, raw []byte, code packets.ReasonCode,
	says string,
) {
	h.Helper()
	if h.skips() {
		return
	}
	cl := h.connect(2, v, "hostile")
	cl.SendRaw(raw)
	h.ended(cl, what, raw, code, says)
}

func (h *hostile) ended(cl *mqtttest.Client, what string, raw []byte, code packets.ReasonCode,
	says string,
) {
	h.Helper()
	if cl.Version == packets.V5 {
		p := cl.Next()
		d, ok := p.(*packets.Disconnect)
		require.True(h, ok, "%s: % x: got %+v", what, raw, p)
		h.explained(what, raw, code, says, d.ReasonCode, &d.Properties)
		require.False(h, d.Properties.SessionExpiryInterval.Set) // [MQTT-3.14.2-2]
	}
	cl.ExpectClosed()
	cl.Close()
	if h.done%25 == 0 {
		h.undisturbed()
	} else {
		h.done++
	}
}

// explained checks the reason code and the Reason String, which must contain the packet, the field,
// the problem and the clause.
func (h *hostile) explained(what string, raw []byte, code packets.ReasonCode, says string,
	got packets.ReasonCode, p *packets.Properties,
) {
	h.Helper()
	reason := p.ReasonString.Value
	require.Equal(h, code.String(), got.String(), "%s: % x: %s", what, raw, reason)
	require.True(h, strings.HasPrefix(reason, says), "%s: % x: %q does not begin with %q", what,
		raw, reason, says)
	require.Regexp(h, `^[A-Z]+: [A-Z][A-Za-z, ]+: [^:]+ \[(MQTT-[0-9.]+-[0-9]+|section [0-9.]+)\]$`,
		reason, "%s: % x", what, raw)
}

// refusedConnect sends a CONNECT that must be refused. In version 5 there is a CONNACK with the
// reason; in version 3 the connection is only closed.
func (h *hostile) refusedConnect(v packets.Version, what string, raw []byte,
	code packets.ReasonCode, says string,
) {
	h.Helper()
	if h.skips() {
		return
	}
	cl := h.dial(2, v)
	cl.SendRaw(raw)
	if v == packets.V5 && code != 0 {
		p := cl.Next()
		ack, ok := p.(*packets.ConnAck)
		require.True(h, ok, "%s: % x: got %+v", what, raw, p)
		require.False(h, ack.SessionPresent)
		h.explained(what, raw, code, says, ack.ReasonCode, &ack.Properties)
	}
	cl.ExpectClosed()
	cl.Close()
	if h.done%25 == 0 {
		h.undisturbed()
	} else {
		h.done++
	}
}

// refusedAt calls refused or refusedConnect, depending on the packet.
func (h *hostile) refusedAt(packet, what string, raw []byte, code packets.ReasonCode, says string) {
	h.Helper()
	if packet == "CONNECT" {
		h.refusedConnect(packets.V5, what, raw, code, says)
		return
	}
	h.refused(packets.V5, what, raw, code, says)
}
