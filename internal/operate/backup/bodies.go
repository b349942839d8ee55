package backup

import (
	"hash/crc32"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// An entry whose payload an earlier entry has too is written as kindReference. It names the frame
// of that entry, which must be among the last bodyWindow entries with a payload of
// sessionkv.ShareFrom bytes or more. The window limits the memory of writers and readers.

const bodyWindow = 1 << 18

func isEntry(kind byte) bool { return kind == kindEntry || kind == kindGroupEntry }

// bodyKey identifies a payload. The ID alone does not, because wills may repeat one.
type bodyKey struct {
	id        core.ID
	size, sum uint32
}

// writtenBodies has the offsets of the frames in the window.
type writtenBodies struct {
	offsets map[bodyKey]int64
	ring    []bodyKey
	count   int
}

// shorten returns the record to write at an offset in place of rec.
func (w *writtenBodies) shorten(rec []byte, offset int64) []byte {
	if !isEntry(rec[0]) || len(rec) < sessionkv.ShareFrom {
		return rec
	}
	e := record.ReadEntry(codec.NewReader(rec[1:]))
	payload := e.Msg.Payload
	if len(payload) < sessionkv.ShareFrom {
		return rec
	}
	key := bodyKey{e.Msg.ID, uint32(len(payload)), crc32.Checksum(payload, castagnoli)}
	if first, known := w.offsets[key]; known {
		e.Msg.Payload = nil
		head := codec.AppendUint([]byte{kindReference, rec[0]}, uint64(first))
		return record.AppendEntry(head, &e)
	}
	if w.offsets == nil {
		w.offsets = make(map[bodyKey]int64)
	}
	if len(w.ring) < bodyWindow {
		w.ring = append(w.ring, key)
	} else {
		oldest := &w.ring[w.count%bodyWindow]
		delete(w.offsets, *oldest)
		*oldest = key
	}
	w.offsets[key] = offset
	w.count++
	return rec
}

// readBodies has the offsets of the frames in the window, in order.
type readBodies []int64

func (r *readBodies) add(offset int64) {
	*r = append(*r, offset)
	if len(*r) > bodyWindow {
		*r = (*r)[1:]
	}
}

func (r *readBodies) has(offset int64) bool {
	_, found := slices.BinarySearch(*r, offset)
	return found
}

// storedEntry is a record of an entry.
type storedEntry struct {
	core.Entry
	kind byte  // kindEntry or kindGroupEntry
	body int64 // the offset of the frame with its payload; 0 if it has its own
}

// readEntry reads the fields of a record of kindEntry, kindGroupEntry or kindReference.
func readEntry(kind byte, r *codec.Reader) storedEntry {
	e := storedEntry{kind: kind}
	if kind == kindReference {
		e.kind = r.Byte()
		e.body = int64(r.Uint())
		if !isEntry(e.kind) || e.body <= 0 {
			r.Fail()
		}
	}
	e.Entry = record.ReadEntry(r)
	return e
}

// idSet is a set of messages. Those with consecutive IDs need one bit each.
type idSet map[core.ID]uint64

func (s idSet) has(id core.ID) bool {
	return s[core.ID{Origin: id.Origin, Number: id.Number / 64}]>>(id.Number%64)&1 != 0
}

// add adds a message, and reports whether it is new.
func (s idSet) add(id core.ID) bool {
	had := s.has(id)
	s[core.ID{Origin: id.Origin, Number: id.Number / 64}] |= 1 << (id.Number % 64)
	return !had
}
