// Package chunks keeps millions of small records in little memory, and without work for the garbage
// collector. The records lie one after another in chunks, which are strings: they have no pointers,
// and never change. A change replaces one chunk. So keys and values are returned without a copy,
// and a snapshot shares all chunks with its Map.
//
// A key or a value keeps its whole chunk in memory. Copy what is kept for long.
package chunks

import (
	"encoding/binary"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"
)

// maxChunk is the size of a chunk in bytes, unless it has only one entry. It balances the bytes
// that a change copies against the number of chunks.
const maxChunk = 1024

// Map is a map of strings that is sorted by its keys. Any goroutine may call it. The zero Map is
// empty.
type Map struct {
	mu         sync.RWMutex
	blocks     []block // in the order of the keys; none is empty
	generation uint64  // grows with each Snapshot
	len, bytes int
	// tail has the bytes of the last chunk that has grown at the end of the Map, and space for
	// more.
	tail []byte
	// recent is the last result of find. Its chunk may be out of date, but only with the offset 0.
	recent atomic.Uint64
}

// position names a chunk, and an entry by its offset in that chunk.
type position struct{ block, chunk, offset int }

func (at position) pack() uint64 {
	return uint64(at.block)<<32 | uint64(at.chunk)<<16 | uint64(at.offset)
}

func unpack(n uint64) position {
	return position{block: int(n >> 32), chunk: int(uint16(n >> 16)), offset: int(uint16(n))}
}

// Len returns the number of entries.
func (m *Map) Len() int {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.len
}

// Bytes returns the size of all chunks.
func (m *Map) Bytes() int {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.bytes
}

// Get returns the value of a key.
func (m *Map) Get(key string) (value string, ok bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.len == 0 {
		return "", false
	}
	at := m.find(key)
	_, value, _, ok = cut(m.chunk(at), key, at.offset)
	return value, ok
}

// Put sets the value of a key, and returns the one that it replaces. It keeps neither argument.
func (m *Map) Put(key, value string) (old string, replaced bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.len == 0 {
		m.blocks = []block{{chunks: []string{""}, abbreviated: []uint64{0}, generation: m.generation}}
	}
	at := m.find(key)
	before, old, after, replaced := cut(m.chunk(at), key, at.offset)
	if replaced && old == value {
		return old, true
	}
	if !replaced {
		m.len++
	}
	var buf [2 * binary.MaxVarintLen64]byte
	lengths := binary.AppendUvarint(buf[:0], uint64(len(key)))
	lengths = binary.AppendUvarint(lengths, uint64(len(value)))
	size := len(lengths) + len(key) + len(value)
	switch {
	case !replaced && after == "" && size <= maxChunk && m.isLast(at):
		m.append(at, lengths, key, value)
	case len(before)+size+len(after) <= maxChunk:
		m.replace(at, 1, before+string(lengths)+key+value+after)
	case max(len(before), size, len(after)) > maxChunk:
		// A large entry has a chunk of its own, so that its neighbours never copy it.
		m.replace(at, 1, own(before), string(lengths)+key+value, own(after))
	default:
		m.replace(at, 1, divide(before+string(lengths)+key+value+after)...)
	}
	return old, replaced
}

// append adds an entry after the last one, which is in the chunk at a position. It writes behind
// that chunk if there is space, which no reader of the chunk can see. So a Map that is loaded in
// the order of its keys copies each entry once, and has full chunks.
func (m *Map) append(at position, lengths []byte, key, value string) {
	last := m.chunk(at)
	full := ""
	switch {
	case len(last)+len(lengths)+len(key)+len(value) > maxChunk:
		full = last
		m.tail = make([]byte, 0, maxChunk)
	case len(last) != len(m.tail) || unsafe.StringData(last) != unsafe.SliceData(m.tail):
		m.tail = []byte(last)
	}
	m.tail = append(append(append(m.tail, lengths...), key...), value...)
	m.replace(at, 1, full, unsafe.String(unsafe.SliceData(m.tail), len(m.tail)))
	if full == "" { // the next key of a load is then found in one step
		at.offset = len(last)
		m.recent.Store(at.pack())
	}
}

// Load fills an empty Map with keys that have no values. The keys must ascend, and are copied.
// No other goroutine may use the Map meanwhile.
func (m *Map) Load(keys iter.Seq[string]) {
	var chunk []byte
	var all []string
	for key := range keys {
		end := len(chunk)
		chunk = append(append(binary.AppendUvarint(chunk, uint64(len(key))), 0), key...)
		m.len++
		m.bytes += len(chunk) - end
		if end > 0 && len(chunk) > maxChunk {
			all = append(all, string(chunk[:end]))
			chunk = slices.Delete(chunk, 0, end)
		}
	}
	if len(chunk) > 0 {
		all = append(all, string(chunk))
	}
	for chunks := range slices.Chunk(all, maxBlock) {
		m.blocks = append(m.blocks, newBlock(chunks, m.generation))
	}
}

func (m *Map) isLast(at position) bool {
	return at.block == len(m.blocks)-1 && at.chunk == len(m.blocks[at.block].chunks)-1
}

// HasOwnChunk reports whether a value is so large that it keeps no other entry in memory.
func HasOwnChunk(value string) bool { return len(value) > maxChunk }

// Delete removes a key, and returns its value.
func (m *Map) Delete(key string) (old string, found bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.len == 0 {
		return "", false
	}
	at := m.find(key)
	before, old, after, found := cut(m.chunk(at), key, at.offset)
	if !found {
		return "", false
	}
	m.len--
	chunks := m.blocks[at.block].chunks
	following := at.chunk + 1
	switch {
	case following < len(chunks) && len(before)+len(after)+len(chunks[following]) <= maxChunk/2:
		m.replace(at, 2, before+after+chunks[following])
	case before == "" || after == "":
		m.replace(at, 1, own(before+after))
	default:
		m.replace(at, 1, before+after)
	}
	return old, true
}

// Clear removes all entries.
func (m *Map) Clear() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.blocks = nil
	m.tail = nil
	m.recent.Store(0)
	m.len = 0
	m.bytes = 0
}

// Snapshot returns a Map with the present entries. It copies neither chunks nor blocks.
func (m *Map) Snapshot() *Map {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.generation++
	blocks := slices.Clone(m.blocks)
	return &Map{blocks: blocks, generation: m.generation, len: m.len, bytes: m.bytes}
}

// Seek returns the first entry whose key is not less than first.
func (m *Map) Seek(first string) (key, value string, ok bool) {
	rest := m.seek(first, false)
	if rest == "" {
		return "", "", false
	}
	key, value, _ = next(rest)
	return key, value, true
}

// From returns the entries whose keys are not less than first, in order. It holds no lock during
// the loop, which may change the Map. The loop meets each key once that stays in the Map meanwhile,
// but may get a value that has just been replaced or deleted.
func (m *Map) From(first string) iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		for rest := m.seek(first, false); rest != ""; {
			var key, value string
			key, value, rest = next(rest)
			if !yield(key, value) {
				return
			}
			if rest == "" {
				rest = m.seek(key, true)
			}
		}
	}
}

// seek returns the part of a chunk that starts with the first entry from a key on, or after it.
func (m *Map) seek(key string, skipsKey bool) string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.len == 0 {
		return ""
	}
	at := m.find(key)
	chunk := m.chunk(at)
	before, _, rest, _ := cut(chunk, key, at.offset)
	if !skipsKey {
		rest = chunk[len(before):]
	}
	switch {
	case rest != "":
		return rest
	case at.chunk+1 < len(m.blocks[at.block].chunks):
		return m.chunk(position{block: at.block, chunk: at.chunk + 1})
	case at.block+1 < len(m.blocks):
		return m.chunk(position{block: at.block + 1})
	}
	return ""
}

func (m *Map) chunk(at position) string { return m.blocks[at.block].chunks[at.chunk] }

// find returns the last entry of a key's block whose key is not greater, or else the first entry of
// that block. It starts at its last result if it can, since a key is often read and then written,
// or keys come in order.
func (m *Map) find(key string) position {
	recent := unpack(m.recent.Load())
	at := recent
	if !m.belongsInto(at.block, key) {
		at = position{block: m.findBlock(key), chunk: maxBlock}
	}
	if chunk := m.blocks[at.block].find(key, at.chunk); chunk != at.chunk {
		at.chunk, at.offset = chunk, 0
	}
	at.offset = findEntry(m.chunk(at), key, at.offset)
	if at != recent {
		m.recent.Store(at.pack())
	}
	return at
}

// belongsInto reports whether a block exists, and is the result of findBlock.
func (m *Map) belongsInto(block int, key string) bool {
	return block < len(m.blocks) && (block == 0 || m.blocks[block].bound <= key) &&
		(block+1 == len(m.blocks) || key < m.blocks[block+1].bound)
}

// findBlock returns the last block whose bound is not greater than key, or else 0.
func (m *Map) findBlock(key string) (low int) {
	for high := len(m.blocks) - 1; low < high; {
		if mid := (low + high + 1) / 2; m.blocks[mid].bound <= key {
			low = mid
		} else {
			high = mid - 1
		}
	}
	return low
}

// replace replaces n chunks of one block by those of list that are not empty.
func (m *Map) replace(at position, n int, list ...string) {
	m.recent.Store(position{block: at.block, chunk: at.chunk}.pack())
	b := &m.blocks[at.block]
	if b.generation != m.generation {
		b.chunks, b.abbreviated = slices.Clone(b.chunks), slices.Clone(b.abbreviated)
		b.generation = m.generation
	}
	list = slices.DeleteFunc(list, func(chunk string) bool { return chunk == "" })
	for _, chunk := range b.chunks[at.chunk : at.chunk+n] {
		m.bytes -= len(chunk)
	}
	for _, chunk := range list {
		m.bytes += len(chunk)
	}
	b.replace(at.chunk, at.chunk+n, list)
	switch size := len(b.chunks); {
	case size == 0:
		m.blocks = slices.Delete(m.blocks, at.block, at.block+1)
	case size > maxBlock:
		second := newBlock(b.chunks[size/2:], m.generation)
		b.chunks = slices.Clone(b.chunks[:size/2])
		b.abbreviateAll()
		m.blocks = slices.Insert(m.blocks, at.block+1, second)
	}
}
