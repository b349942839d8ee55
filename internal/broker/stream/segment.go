package stream

import (
	"errors"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/sorted"
	"github.com/shoalmq/shoal/internal/state/record"
)

// The index is divided into segments, each for a range of positions. A segment is written once,
// when its messages are stored, as some parts and a directory:
//
//   - A part has some topics in order, each with the positions of its messages.
//   - The directory has the range, the first topic and the position of each part, and the position
//     of the directory before it.
//
// These records follow their messages in the queue, so they are removed after them.

// The kinds of the stream's own records.
const (
	kindMarker byte = iota + 1 // it has nothing else; see keeper.mark
	kindPart
	kindDirectory
)

const (
	// partBytes is the size at which a part ends. A lookup of one topic reads one part.
	partBytes = 4 << 10
	// boundBytes is how much of the first topic of a part the directory has.
	boundBytes = 256
)

var errNoRecord = errors.New("a record of the index is missing")

func newRecord(kind byte) []byte { return append(record.New(), kind) }

// openRecord returns a reader for the rest of a record, or nil unless it has this kind.
func openRecord(payload []byte, kind byte) *codec.Reader {
	r, err := record.Open(payload)
	if err != nil || r.Byte() != kind {
		return nil
	}
	return r
}

// postings has the positions of each topic within a span, as distances from the one before.
type postings struct {
	span
	byTopic map[string]*posting
	inOrder sorted.Set[*posting] // for the filters with wildcards
	bytes   int                  // of the topics
	lost    []uint64             // see history.scanFor
}

type posting struct {
	topic     string
	last      uint64
	distances []byte
}

// Key implements sorted.Keyed.
func (p *posting) Key() string { return p.topic }

func newPostings(from uint64) *postings {
	return &postings{span: span{from, from - 1}, byTopic: make(map[string]*posting)}
}

func (ps *postings) add(position uint64, topic string) {
	p := ps.byTopic[topic]
	if p == nil {
		topic = strings.Clone(topic) // it shares its memory with the payload
		p = &posting{topic: topic, last: ps.from}
		ps.byTopic[topic] = p
		ps.inOrder.Put(p)
		ps.bytes += len(topic)
	}
	p.distances = codec.AppendUint(p.distances, position-p.last)
	p.last = position
}

// appendPositions decodes posting.distances.
func appendPositions(positions []uint64, from uint64, distances []byte) []uint64 {
	for r := codec.NewReader(distances); r.More(); {
		from += r.Uint()
		positions = append(positions, from)
	}
	return positions
}

// find returns the positions for a filter, in no order.
func (ps *postings) find(filter string) (positions []uint64) {
	if p := ps.byTopic[parentOf(filter)]; p != nil {
		positions = appendPositions(nil, ps.from, p.distances)
	}
	if isTopic(filter) {
		return positions
	}
	prefix := prefixOf(filter)
	for p := range ps.inOrder.From(prefix) {
		if !strings.HasPrefix(p.topic, prefix) {
			break
		}
		if matches(filter, p.topic) {
			positions = appendPositions(positions, ps.from, p.distances)
		}
	}
	return positions
}

// The topics that match a filter start with its prefix, or are the parent of a "#" [MQTT-4.7.1-2].
// A filter without wildcards is its own prefix and parent.

func prefixOf(filter string) string {
	if at := strings.IndexAny(filter, "+#"); at >= 0 {
		return filter[:at]
	}
	return filter
}

func parentOf(filter string) string { return strings.TrimSuffix(filter, "/#") }

func isTopic(filter string) bool { return filter != "" && !strings.ContainsAny(filter, "+#") }

// encode returns the parts, and their directory without the positions.
func (ps *postings) encode() (parts [][]byte, d *directory) {
	d = &directory{span: ps.span}
	for p := range ps.inOrder.All() {
		if len(parts) == 0 || len(parts[len(parts)-1]) >= partBytes {
			head := codec.AppendUint(newRecord(kindPart), ps.from)
			head = codec.AppendUint(head, ps.through)
			parts = append(parts, codec.AppendUint(head, uint64(len(parts))))
			d.parts = append(d.parts, partRef{bound: strings.Clone(shorten(p.topic))})
		}
		part := codec.AppendString(parts[len(parts)-1], p.topic)
		parts[len(parts)-1] = codec.AppendBytes(part, p.distances)
	}
	return parts, d
}

func shorten(topic string) string { return topic[:min(len(topic), boundBytes)] }

// openPart returns a reader for the topics of a part, and its number within its segment. The reader
// is nil unless the payload is a part of the segment for this span.
func openPart(payload []byte, of span) (topics *codec.Reader, number uint64) {
	r := openRecord(payload, kindPart)
	if r == nil || r.Uint() != of.from || r.Uint() != of.through {
		return nil, 0
	}
	return r, r.Uint()
}

// findInPart appends the positions for a filter.
func findInPart(positions []uint64, payload []byte, of span, filter string) ([]uint64, error) {
	r, _ := openPart(payload, of)
	if r == nil {
		return nil, errNoRecord
	}
	exact := isTopic(filter)
	for r.More() {
		topic, distances := r.StringRef(), r.Bytes()
		if topic == filter || !exact && matches(filter, topic) {
			positions = appendPositions(positions, of.from, distances)
		}
	}
	if r.Err() != nil {
		return nil, errNoRecord
	}
	return positions, nil
}

// directory describes a segment.
type directory struct {
	span
	before uint64 // the position of the directory before this one, or 0
	parts  []partRef
}

type partRef struct {
	bound    string // the beginning of its first topic
	position uint64
}

func (d *directory) encode() []byte {
	b := codec.AppendUint(newRecord(kindDirectory), d.from)
	b = codec.AppendUint(b, d.through)
	b = codec.AppendUint(b, d.before)
	for _, p := range d.parts {
		b = codec.AppendUint(codec.AppendString(b, p.bound), p.position)
	}
	return b
}

// decodeDirectory returns nil unless the payload is a directory. The result refers to the payload.
func decodeDirectory(payload []byte) *directory {
	r := openRecord(payload, kindDirectory)
	if r == nil {
		return nil
	}
	d := &directory{span: span{r.Uint(), r.Uint()}, before: r.Uint()}
	for r.More() {
		d.parts = append(d.parts, partRef{r.StringRef(), r.Uint()})
	}
	if r.Err() != nil || d.from == 0 || d.from > d.through {
		return nil
	}
	return d
}

// partsFor returns the positions of the parts that may have topics for a filter.
func (d *directory) partsFor(filter string) (positions []uint64) {
	prefix, parent := shorten(prefixOf(filter)), shorten(parentOf(filter))
	for i, p := range d.parts {
		endsAfter := func(topic string) bool {
			return i+1 == len(d.parts) || d.parts[i+1].bound >= topic
		}
		hasParent := p.bound <= parent && endsAfter(parent)
		hasPrefix := (p.bound <= prefix || strings.HasPrefix(p.bound, prefix)) && endsAfter(prefix)
		if hasParent || hasPrefix && !isTopic(filter) {
			positions = append(positions, p.position)
		}
	}
	return positions
}
