package outbox

// ShareFrom is the payload size in bytes from which AppendShared does not copy the payload.
const ShareFrom = 4 << 10

// Buffer is a queue of bytes. It must not be used concurrently. The zero value with a Pool is ready
// for use.
type Buffer struct {
	Pool *Pool

	full []segment // in order, before tail
	tail []byte    // the chunk that is being filled; nil if there is none
	n    int

	traffic Traffic
	// Max is the size of the largest packet in bytes, 0 for no limit. Commit discards a larger
	// packet, and Refused then returns true. The caller must include the size of what AppendShared
	// adds.
	Max     uint32
	publish bool // the last commit was the beginning of a PUBLISH
	refused bool
}

// Traffic counts the MQTT packets of one read or write. Each connection has two, so it is small.
type Traffic struct {
	Packets, Bytes               uint32 // of any type
	PublishPackets, PublishBytes uint32
}

// Add counts one packet with the given first byte and size.
func (t *Traffic) Add(first byte, n int) {
	t.Packets++
	if isPublish(first) {
		t.PublishPackets++
	}
	t.addBytes(n, isPublish(first))
}

func (t *Traffic) addBytes(n int, publish bool) {
	size := uint32(n) //nolint:gosec // a packet has at most 256 MB
	t.Bytes += size
	if publish {
		t.PublishBytes += size
	}
}

func isPublish(first byte) bool { return first>>4 == 3 }

type segment struct {
	b    []byte
	lent bool // the slice belongs to the Pool
}

// Len returns the number of bytes in the Buffer.
func (b *Buffer) Len() int { return b.n }

// Reserve returns the current chunk with space for n more bytes. The caller must append at most n
// bytes to it, and pass the result to Commit before any other call.
func (b *Buffer) Reserve(n int) []byte {
	if cap(b.tail)-len(b.tail) >= n {
		return b.tail
	}
	old := b.tail
	switch {
	case old == nil:
		b.tail = b.Pool.Get(n)
	case cap(old) == SmallChunk && len(old)+n <= LargeChunk:
		// A connection that fills the first, small chunk is busy, so the next chunk is a large one.
		b.tail = append(b.Pool.Get(LargeChunk), old...)
		b.Pool.Put(old)
	default:
		b.full = append(b.full, segment{old, true})
		b.tail = b.Pool.Get(max(n, LargeChunk))
	}
	return b.tail
}

// Commit adds what the caller has appended to the slice of Reserve: either a packet, or the start
// of one that AppendShared completes.
func (b *Buffer) Commit(tail []byte) {
	n := len(tail) - len(b.tail)
	if b.Max > 0 && int64(n) > int64(b.Max) {
		b.refused = true
		return
	}
	if n > 0 {
		first := tail[len(b.tail)]
		b.publish = isPublish(first)
		b.traffic.Add(first, n)
	}
	b.n += n
	b.tail = tail
}

// Refused reports whether a packet was discarded because it is larger than Max.
func (b *Buffer) Refused() bool { return b.refused }

// Append copies the packet p to the end.
func (b *Buffer) Append(p []byte) {
	b.Commit(append(b.Reserve(len(p)), p...))
}

// AppendShared adds the rest of the packet that was last committed. If p is large, it is not
// copied, and the caller must not change it afterwards.
func (b *Buffer) AppendShared(p []byte) {
	b.traffic.addBytes(len(p), b.publish)
	if len(p) < ShareFrom {
		b.tail = append(b.Reserve(len(p)), p...)
		b.n += len(p)
		return
	}
	if len(b.tail) > 0 {
		b.full = append(b.full, segment{b.tail, true})
		b.tail = nil
	}
	b.full = append(b.full, segment{p, false})
	b.n += len(p)
}

// Batch is the data for one write.
type Batch struct {
	pool  *Pool
	segs  []segment
	store [][]byte // memory of Bytes, for reuse
	// Bytes is the data to write, in order. The writer may shorten it, like net.Buffers.
	Bytes [][]byte
	// Traffic counts the packets in the Batch.
	Traffic Traffic
}

// TakeInto moves all data from the Buffer to batch, which must be empty.
func (b *Buffer) TakeInto(batch *Batch) {
	batch.pool = b.Pool
	batch.Traffic = b.traffic
	b.traffic = Traffic{}
	batch.segs = append(batch.segs[:0], b.full...)
	if len(b.tail) > 0 {
		batch.segs = append(batch.segs, segment{b.tail, true})
	} else if b.tail != nil {
		b.Pool.Put(b.tail)
	}
	batch.store = batch.store[:0]
	for _, s := range batch.segs {
		batch.store = append(batch.store, s.b)
	}
	batch.Bytes = batch.store
	clear(b.full)
	b.full = b.full[:0]
	b.tail = nil
	b.n = 0
	if cap(b.full) > 64 {
		b.full = nil
	}
}

// Consume removes the first n bytes after they were written. It reports whether the Batch is empty.
func (t *Batch) Consume(n int) (empty bool) {
	for len(t.Bytes) > 0 && n >= len(t.Bytes[0]) {
		n -= len(t.Bytes[0])
		t.Bytes = t.Bytes[1:]
	}
	if len(t.Bytes) > 0 && n > 0 {
		t.Bytes[0] = t.Bytes[0][n:]
	}
	return len(t.Bytes) == 0
}

// Release returns all chunks to the Pool, and empties the Batch.
func (t *Batch) Release() {
	for i, s := range t.segs {
		if s.lent {
			t.pool.Put(s.b)
		}
		t.segs[i] = segment{}
	}
	clear(t.store)
	t.segs = t.segs[:0]
	t.Bytes = nil
}

// Bytes returns a copy of all data in the Buffer.
func (b *Buffer) Bytes() []byte {
	all := make([]byte, 0, b.n)
	for _, s := range b.full {
		all = append(all, s.b...)
	}
	return append(all, b.tail...)
}

// Reset discards all data, and returns the chunks to the Pool.
func (b *Buffer) Reset() {
	var t Batch
	b.TakeInto(&t)
	t.Release()
}
