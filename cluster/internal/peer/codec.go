package peer

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"

	"google.golang.org/grpc/encoding"
	encproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// codec is gRPC's codec for protobuf, except for frames of batches. These are copied only once on
// each side, and need no reflection.
type codec struct {
	encoding.CodecV2
	frames mem.BufferPool
}

// newCodec returns a codec with buffers of its own. gRPC's buffers have no sizes between 32 KiB
// and 1 MiB, and are cleared to their full size before each use.
func newCodec() codec {
	const least, steps = 256, 13
	var sizes [steps]int
	for i := range sizes {
		sizes[i] = least << i
	}
	return codec{encoding.GetCodecV2(encproto.Name), mem.NewTieredBufferPool(sizes[:]...)}
}

// These are the field numbers and wire types of peerpb.Frame.
const (
	tagHello   = 1<<3 | 2
	tagFirst   = 2 << 3
	tagBatches = 3<<3 | 2
)

func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	f, ok := v.(*peerpb.Frame)
	if !ok || f.Hello != nil {
		return c.CodecV2.Marshal(v)
	}
	size := 1 + protowire.SizeVarint(f.First)
	for _, b := range f.Batches {
		size += 1 + protowire.SizeBytes(len(b))
	}
	buf := c.frames.Get(size)
	out := (*buf)[:0]
	out = append(out, tagFirst)
	out = binary.AppendUvarint(out, f.First)
	for _, b := range f.Batches {
		out = append(out, tagBatches)
		out = binary.AppendUvarint(out, uint64(len(b)))
		out = append(out, b...)
	}
	*buf = out
	return mem.BufferSlice{mem.NewBuffer(buf, c.frames)}, nil
}

func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	f, ok := v.(*peerpb.Frame)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	r := data.Reader()
	defer r.Close()
	return readFrame(r, f)
}

// frameReader has the methods of mem.Reader that readFrame uses.
type frameReader interface {
	io.Reader
	io.ByteReader
	Remaining() int
	Peek(n int, parts [][]byte) ([][]byte, error)
	Discard(n int) (int, error)
}

// readFrame decodes a frame. Each batch gets its own memory.
func readFrame(r frameReader, f *peerpb.Frame) error {
	f.Reset()
	for r.Remaining() > 0 {
		tag, err := binary.ReadUvarint(r)
		if err != nil {
			return malformed(err)
		}
		switch tag {
		case tagFirst:
			f.First, err = binary.ReadUvarint(r)
			if err != nil {
				return malformed(err)
			}
		case tagBatches:
			b, err := readBytes(r)
			if err != nil {
				return err
			}
			f.Batches = append(f.Batches, b)
		case tagHello:
			b, err := readBytes(r)
			if err != nil {
				return err
			}
			f.Hello = new(peerpb.Hello)
			if err := proto.Unmarshal(b, f.Hello); err != nil {
				return malformed(err)
			}
		default:
			if err := skipField(r, tag); err != nil {
				return err
			}
		}
	}
	return nil
}

// skipField skips a field that a later version has added.
func skipField(r frameReader, tag uint64) error {
	var n uint64
	var err error
	switch protowire.Type(tag & 7) {
	case protowire.VarintType:
		_, err = binary.ReadUvarint(r)
	case protowire.Fixed32Type:
		n = 4
	case protowire.Fixed64Type:
		n = 8
	case protowire.BytesType:
		n, err = binary.ReadUvarint(r)
	default:
		err = fmt.Errorf("wire type %d", tag&7)
	}
	if err == nil && n > uint64(r.Remaining()) {
		err = io.ErrUnexpectedEOF
	}
	if err == nil {
		_, err = io.CopyN(io.Discard, r, int64(n))
	}
	if err != nil {
		return malformed(err)
	}
	return nil
}

func readBytes(r frameReader) ([]byte, error) {
	n, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, malformed(err)
	}
	if n > uint64(r.Remaining()) {
		return nil, malformed(io.ErrUnexpectedEOF)
	}
	parts, err := r.Peek(int(n), nil)
	if err != nil {
		return nil, malformed(err)
	}
	b := bytes.Join(parts, nil) // unlike make, it does not clear the memory before it fills it
	if _, err := r.Discard(len(b)); err != nil {
		return nil, malformed(err)
	}
	return b, nil
}

func malformed(err error) error { return fmt.Errorf("peer: malformed frame: %w", err) }
