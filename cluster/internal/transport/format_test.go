package transport

import (
	"bytes"
	"context"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

// writtenConn keeps what is written to it.
type writtenConn struct {
	net.Conn
	written bytes.Buffer
}

func (c *writtenConn) Write(b []byte) (int, error) { return c.written.Write(b) }

// What follows the preamble is in raft's own format.
func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		f.Text("attributes", AttributeRaft+" "+AttributePeer)
		f.Text("refusal of a vote", contested)
		c := new(writtenConn)
		id := NewIdentity(raft.NewInmemStore(), nil)
		id.id = 201
		id.loaded = true
		s := &streamLayer{
			self:      shoal.Node{Name: "caller", Attributes: map[string]string{AttributePeer: "peer"}},
			addresses: NewAddressBook(1),
			id:        id, ctx: t.Context(), conns: make(map[*outboundConn]struct{}),
			find: func(string) (string, error) { return "address", nil },
			dial: func(context.Context, string) (net.Conn, error) { return c, nil },
		}
		_, err := s.Dial("callee", time.Second)
		require.NoError(t, err)
		f.Bytes("preamble", c.written.Bytes())
	})
}
