package engine

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// Guarantee 3: a connection does not answer a PINGREQ [MQTT-3.12.4-1] after its client has
// connected again.
func TestOldConnectionAnswersNoPing(t *testing.T) {
	b := New(Config{})
	s := b.newSession("client")
	_, server := net.Pipe()
	c := NewConn(b, server, InProcess)
	c.s, s.conn = s, c
	sc := b.NewBatch()
	_, goesOn := c.handlePing(sc)
	require.True(t, goesOn)
	require.Equal(t, len(pingResp), c.out.Len())
	s.conn = &Conn{b: b, s: s}
	end, goesOn := c.handlePing(sc)
	require.False(t, goesOn)
	require.Equal(t, packets.SessionTakenOver, end.code)
	require.Equal(t, len(pingResp), c.out.Len())
}
