package listen

import (
	"bytes"
	"io"
	"slices"
	"testing"

	"github.com/gobwas/ws"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/shoalmq/shoal/internal/testkit/parsertest"
)

type pongs []string

func (p *pongs) pong(payload []byte) { *p = append(*p, string(payload)) }

func clientFrame(op ws.OpCode, fin bool, payload []byte) []byte {
	return ws.MustCompileFrame(ws.MaskFrame(ws.NewFrame(op, fin, payload)))
}

// However a stream is divided into frames and into reads, the payload is the same.
func TestFramesMayBeCutAnywhere(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var stream, want, got []byte
		var pings, answered pongs
		op := ws.OpBinary
		for i := range rapid.IntRange(0, 8).Draw(t, "frames") {
			size := rapid.SampledFrom([]int{0, 1, 5, 125, 126, 300, 65535, 65536}).Draw(t, "size")
			payload := bytes.Repeat([]byte{byte(i), 1, 2}, size)[:size]
			if size < 126 && rapid.Bool().Draw(t, "ping") {
				stream = append(stream, clientFrame(ws.OpPing, true, payload)...)
				pings = append(pings, string(payload))
				continue
			}
			fin := rapid.Bool().Draw(t, "fin")
			stream = append(stream, clientFrame(op, fin, payload)...)
			want = append(want, payload...)
			op = map[bool]ws.OpCode{true: ws.OpBinary, false: ws.OpContinuation}[fin]
		}
		stream = slices.Concat(stream, clientFrame(ws.OpClose, true, nil), []byte("ignored"))
		var d frameDecoder
		for read := range slices.Chunk(stream, rapid.IntRange(1, 200).Draw(t, "read")) {
			got = append(got, read[:d.decode(read, &answered)]...)
		}
		require.True(t, bytes.Equal(want, got))
		require.Equal(t, pings, answered)
		require.ErrorIs(t, d.err, io.EOF)
	})
}

func TestFramesThatEndTheStream(t *testing.T) {
	for name, c := range map[string]struct {
		frame  string
		status ws.StatusCode
	}{
		"not masked":             {"\x82\x01a", ws.StatusProtocolError},
		"compressed":             {"\xc2\x80mask", ws.StatusProtocolError},
		"unknown opcode":         {"\x83\x80mask", ws.StatusProtocolError},
		"continuation of none":   {"\x80\x80mask", ws.StatusProtocolError},
		"message in a message":   {"\x02\x80mask\x82\x80mask", ws.StatusProtocolError},
		"long ping":              {"\x89\xfe\x01\x00mask", ws.StatusProtocolError},
		"negative length":        {"\x82\xff\x80\x00\x00\x00\x00\x00\x00\x00mask", ws.StatusProtocolError},
		"text":                   {"\x81\x80mask", ws.StatusUnsupportedData},
		"close with half a code": {"\x88\x81maska", ws.StatusProtocolError},
		"the page is left":       {"\x88\x82\x00\x00\x00\x00\x03\xe9", ws.StatusGoingAway},
	} {
		var d frameDecoder
		b := append(clientFrame(ws.OpBinary, true, []byte("before")), c.frame...)
		require.Equal(t, "before", string(b[:d.decode(b, noPongs{})]), name)
		require.Error(t, d.err, name)
		status, _ := ws.ParseCloseFrameData(d.closeBody())
		require.Equal(t, c.status, status, name)
	}
}

func FuzzFramesAndHello(f *testing.F) {
	f.Add(clientFrame(ws.OpBinary, true, []byte("data")))
	f.Add([]byte("\x16\x03\x01\x00\x05hello"))
	limits := parsertest.Limits{Fixed: 64 << 10, PerByte: 4, Variants: 100}
	f.Fuzz(func(t *testing.T, b []byte) {
		limits.Check(t, b, func(b []byte) {
			require.Less(t, askedRecordSize(b), MaxRecordSize)
			var d frameDecoder
			require.LessOrEqual(t, d.decode(slices.Clone(b), noPongs{}), len(b))
			require.LessOrEqual(t, len(d.closeBody()), ws.MaxControlFramePayloadSize)
		})
	})
}
