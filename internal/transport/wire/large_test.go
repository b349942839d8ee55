package wire

import (
	"bytes"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/transport/poll"
	"github.com/shoalmq/shoal/packets"
)

// counted is a poll.Conn in memory that counts its reads and writes.
type counted struct {
	poll.Conn
	bytes.Buffer
	calls int
}

func (c *counted) Read([]byte) (int, error)  { return 0, net.ErrClosed }
func (c *counted) Write([]byte) (int, error) { return 0, net.ErrClosed }

func (c *counted) TryRead(b []byte) (int, error) {
	c.calls++
	return copy(b, c.Next(len(b))), nil
}

func (c *counted) TryWrite(b []byte) (int, error) {
	c.calls++
	return c.Buffer.Write(b)
}

type countedSocket struct{ *counted }

func (c countedSocket) TryWriteBuffers(bufs [][]byte) (int, error) {
	return c.TryWrite(bytes.Join(bufs, nil))
}

func publishOfSize(t *testing.T, size int, fill byte) []byte {
	p := packets.Publish{TopicName: "t", Payload: bytes.Repeat([]byte{fill}, size)}
	b, err := p.Append(nil, packets.V311)
	require.NoError(t, err)
	return b
}

// turn reads once like a turn of the broker, and returns the number of packets.
func turn(t *testing.T, r *Reader, handle func(body []byte)) (n int) {
	_, err := r.FillArrived(0)
	require.NoError(t, err)
	for ; ; n++ {
		_, body, ok, err := r.Next()
		require.NoError(t, err)
		if !ok {
			break
		}
		handle(body)
	}
	r.Release()
	r.Traffic = outbox.Traffic{}
	return n
}

func TestLargeMessagesShareAWrite(t *testing.T) {
	var parts [][]byte
	for i := range byte(8) {
		parts = append(parts, []byte{i, i, i}, bytes.Repeat([]byte{i}, 16<<10))
	}
	socket, layer := new(counted), new(counted)
	for _, nc := range []net.Conn{countedSocket{socket}, layer} {
		all, err := NewWriter(nc, time.Minute).Try(batchOf(parts...))
		require.NoError(t, err)
		require.True(t, all)
	}
	require.Equal(t, 1, socket.calls)
	require.Equal(t, 5, layer.calls, "pieces of 30 kB")
	require.True(t, bytes.Equal(bytes.Join(parts, nil), socket.Bytes()))
	require.True(t, bytes.Equal(bytes.Join(parts, nil), layer.Bytes()))
}

func TestOnlyLargePacketsGetLargeReads(t *testing.T) {
	c := new(counted)
	r := NewReader(c, new(outbox.Pool), 1<<20)
	turns := func(size, count int) (most int) {
		c.calls = 0
		c.Buffer.Write(bytes.Repeat(publishOfSize(t, size, 'x'), count))
		for c.Len() > 0 {
			most = max(most, turn(t, r, func(body []byte) { require.Len(t, body, 3+size) }))
		}
		require.Nil(t, r.buf, "an idle connection has no buffer")
		return most
	}
	turns(16<<10, 8)
	require.Equal(t, 8, turns(16<<10, 8))
	require.Equal(t, 1, c.calls)
	turns(256<<10, 2)
	require.Equal(t, 2, turns(256<<10, 2))
	require.Equal(t, 1, c.calls)
	turns(95, 1)
	require.LessOrEqual(t, turns(95, 10_000), outbox.LargeChunk/100+1)
}

func TestIncompletePacketKeepsNoLargeBuffer(t *testing.T) {
	c := new(counted)
	r := NewReader(c, new(outbox.Pool), 1<<20)
	packet := publishOfSize(t, 256<<10, 'x')
	for _, part := range [][]byte{packet, packet[:100]} {
		c.Buffer.Write(part)
		for c.Len() > 0 {
			turn(t, r, func([]byte) {})
		}
	}
	require.Equal(t, 100, r.Buffered())
	require.Len(t, r.buf, outbox.LargeChunk)
}

// Packets of all sizes arrive intact, and a body that the Reader has disowned is never overwritten.
func TestDisownedBodiesStay(t *testing.T) {
	sizes := []int{3 << 20, 10, 600 << 10, 600 << 10, 1 << 20, 1<<20 - 7, 5 << 20, 5 << 20, 70_000, 1}
	var stream []byte
	for i, size := range sizes {
		stream = append(stream, publishOfSize(t, size, byte(i))...)
	}
	for _, piece := range []int{9_999, 300_001, len(stream)} {
		c := new(counted)
		r := NewReader(c, new(outbox.Pool), 8<<20)
		var bodies [][]byte
		disowned := 0
		for rest := bytes.NewBuffer(stream); rest.Len() > 0 || c.Len() > 0; {
			c.Buffer.Write(rest.Next(piece))
			turn(t, r, func(body []byte) {
				if r.Disown(body) {
					disowned++
				} else {
					body = bytes.Clone(body)
				}
				bodies = append(bodies, body)
			})
		}
		require.Equal(t, 4, disowned)
		require.Len(t, bodies, len(sizes))
		for i, body := range bodies {
			require.True(t, bytes.Equal(bytes.Repeat([]byte{byte(i)}, sizes[i]), body[3:]), i)
		}
	}
}
