package transport

import (
	"context"
	"encoding/binary"
	"net"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
)

// connection returns a connection between the raft layers of two nodes, from the side of the called
// node. The caller sends one byte.
func connection(t *testing.T, from, to *streamLayer) net.Conn {
	t.Helper()
	a, b := net.Pipe()
	t.Cleanup(func() { _, _ = a.Close(), b.Close() })
	from.dial = func(context.Context, string) (net.Conn, error) { return a, nil }
	to.accept = func() (net.Conn, error) { return b, nil }
	c, err := to.Accept()
	require.NoError(t, err)
	go func() {
		if d, err := from.Dial(raft.ServerAddress(to.self.Name), rpcTimeout); err == nil {
			_, _ = d.Write([]byte("x"))
		}
	}()
	return c
}

func testLayer(name, peerAddr string) *streamLayer {
	s := &streamLayer{
		self:      shoal.Node{Name: name, Attributes: map[string]string{AttributePeer: peerAddr}},
		addresses: NewAddressBook(1),
		id:        &Identity{stable: raft.NewInmemStore(), id: 7, loaded: true, entering: make(chan struct{}, 1)},
		find:      func(name string) (string, error) { return name, nil },
		conns:     make(map[*outboundConn]struct{}),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// raft accepts no data from a second node with the same name. This also applies to open
// connections, as soon as the node with that name is known.
func TestConnectionFromADuplicateName(t *testing.T) {
	first := shoal.Node{Name: "c02", Attributes: map[string]string{AttributePeer: "first"}}
	buf := make([]byte, 1)
	for _, known := range []bool{true, false} {
		at := testLayer("c01", "one")
		c := connection(t, testLayer("c02", "second"), at)
		if known {
			at.addresses.SetLive([]shoal.Node{first})
			_, err := c.Read(buf)
			require.ErrorIs(t, err, ErrNameConflict)
			continue
		}
		require.NoError(t, c.(*inboundConn).readPreamble())
		c.(*inboundConn).checked = true
		at.addresses.SetLive([]shoal.Node{first})
		_, err := c.Read(buf)
		require.ErrorIs(t, err, ErrNameConflict)
	}
	// The node that holds the name is accepted, also before the discovery has reported it.
	for _, known := range []bool{true, false} {
		at := testLayer("c01", "one")
		c := connection(t, testLayer("c02", "first"), at)
		if known {
			at.addresses.SetLive([]shoal.Node{first})
		}
		_, err := c.Read(buf)
		require.NoError(t, err)
	}
	// A node whose name another one holds neither sends nor receives.
	duplicate := testLayer("c02", "second")
	duplicate.nameConflict.Store(true)
	_, err := duplicate.Dial("there", rpcTimeout)
	require.ErrorIs(t, err, ErrNameConflict)
	c := connection(t, testLayer("c01", "one"), duplicate)
	_, err = c.Read(buf)
	require.ErrorIs(t, err, ErrNameConflict)
}

// A node refuses connections that are for another node, which had its address before. Earlier
// versions do not say whom they call, and are accepted.
func TestConnectionForAnotherNode(t *testing.T) {
	for callee, want := range map[string]error{"c01": nil, "c03": errWrongNode, "": nil} {
		at := testLayer("c01", "one")
		a, b := net.Pipe()
		at.accept = func() (net.Conn, error) { return b, nil }
		c, err := at.Accept()
		require.NoError(t, err)
		who := codec.AppendString(codec.AppendString(nil, "c02"), "two")
		if callee != "" {
			who = codec.AppendString(who, callee)
		}
		hello := binary.BigEndian.AppendUint64([]byte(preamble), 7)
		hello = append(binary.BigEndian.AppendUint16(hello, uint16(len(who))), who...)
		go func() { _, _ = a.Write(append(hello, 'x')) }()
		_, err = c.Read(make([]byte, 1))
		require.ErrorIs(t, err, want, callee)
		_, _ = a.Close(), b.Close()
	}
}
