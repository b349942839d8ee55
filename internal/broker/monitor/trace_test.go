package monitor

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

func TestBufferReportsAGapAtItsPlace(t *testing.T) {
	b := TraceBuffer{MaxBytes: 2 * new(TraceEvent).cost()}
	for range 5 {
		b.Push(&TraceEvent{Kind: TraceRouted, Node: "n"})
	}
	require.Equal(t, TraceRouted, b.Pop().Kind)
	b.Push(&TraceEvent{Kind: TraceDropped})
	require.Equal(t, TraceRouted, b.Pop().Kind)
	gap := b.Pop()
	require.Equal(t, []string{TraceGap, "n"}, []string{gap.Kind, gap.Node})
	require.Contains(t, gap.Text, "3 events were lost")
	require.Equal(t, TraceDropped, b.Pop().Kind)
	require.Zero(t, b.Len())
}

// The packets of one write may be split into segments anywhere.
func TestPacketsOut(t *testing.T) {
	var written []byte
	for _, p := range []packets.Packet{
		&packets.PingResp{},
		&packets.Publish{TopicName: "t", Payload: bytes.Repeat([]byte("x"), 3*MaxPayloadBytes)},
		&packets.PubAck{PacketID: 7},
	} {
		var err error
		written, err = packets.Append(written, p, packets.V5)
		require.NoError(t, err)
	}
	for _, size := range []int{1, 3, 1000, len(written)} {
		var tracer Tracer
		r, err := tracer.Start("id", "", TraceOptions{ClientID: "c", Duration: time.Minute, MaxEvents: 9})
		require.NoError(t, err)
		tracer.PacketsOut(TraceConn{ClientID: "c", Version: packets.V5},
			slices.Collect(slices.Chunk(written, size)))
		events, _ := r.Take(t.Context(), 0)
		r.Close()
		require.False(t, tracer.On())
		var texts []string
		for _, e := range events {
			texts = append(texts, e.Text)
		}
		require.Equal(t, []string{
			`PINGRESP to "c"`, `PUBLISH to "c", "t", QoS 0, 12288 bytes`,
			`PUBACK to "c", packet 7, Success (0x00)`,
		}, texts)
	}
}

// A trace sees a packet before the engine has checked it.
func FuzzPacketIn(f *testing.F) {
	for first := range 16 {
		f.Add([]byte{byte(first<<4 | 2), 7, 0, 1, 0, 0, 1, 't', 0})
		f.Add([]byte{byte(first << 4), 0})
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		h, err := packets.ParseFixedHeader(data)
		if err != nil || h.Size+h.Remaining > len(data) {
			return
		}
		var tracer Tracer
		var recorders []*Recorder
		for _, filter := range []string{"", "+/#"} {
			r, err := tracer.Start(filter, "", TraceOptions{Filter: filter, Duration: time.Hour, MaxEvents: 1})
			require.NoError(t, err)
			defer r.Close() //nolint:gocritic // the loop has two rounds
			recorders = append(recorders, r)
		}
		for _, v := range []packets.Version{packets.V5, packets.V311} {
			tracer.PacketIn(TraceConn{Version: v}, nil, h, data[h.Size:h.Size+h.Remaining])
		}
		events, _ := recorders[0].Take(t.Context(), 0)
		require.Len(t, events, 1)
	})
}
