package stream

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sort"
	"sync/atomic"

	core "github.com/shoalmq/shoal/internal/state/session"
)

// index finds the positions of the messages that match a filter. For older messages it reads the
// records of segment.go. The newest ones are in no segment yet; it reads those when somebody asks,
// and keeps their postings in memory until they make a segment.
//
// The index only saves time. Where a record is missing, the messages themselves are read.
type index struct {
	h *history

	turn     turn // guards the fields below
	loaded   bool
	segments []segment // in order, and without overlaps
	open     *postings // of the positions after the last segment, or nil
}

// segment is what stays in memory of a directory.
type segment struct {
	span
	directory uint64 // its position
	// decoded is nil except in the last few segments, which most lookups need.
	decoded *directory
}

// decodedSegments is the number of those.
const decodedSegments = 32

// A segment ends at so many positions, or when its topics have so many bytes.
const (
	defaultSegmentLen = 1 << 16
	segmentTopicBytes = 8 << 20
)

// SegmentLen replaces defaultSegmentLen in tests, unless it is 0.
var SegmentLen atomic.Uint64

func segmentLen() uint64 {
	if n := SegmentLen.Load(); n != 0 {
		return n
	}
	return defaultSegmentLen
}

func (ps *postings) isFull() bool {
	return ps.len() >= segmentLen() || ps.bytes >= segmentTopicBytes
}

// find returns the positions for a filter, in order, within a span that has the position at, and
// ends no later than last. The entries up to last are stored.
func (x *index) find(ctx context.Context, filter string, at, last uint64,
) (positions []uint64, within span, err error) {
	seg, positions, err := x.findInMemory(ctx, filter, at, last)
	within = span{seg.from, min(seg.through, last)}
	if err == nil && positions == nil {
		positions, err = x.findInSegment(ctx, filter, seg)
	}
	if errors.Is(err, errNoRecord) {
		positions, err = x.h.scanFor(ctx, filter, within)
	}
	first := x.h.first()
	positions = slices.DeleteFunc(positions, func(p uint64) bool { return p < first || p > last })
	slices.Sort(positions)
	return positions, within, err
}

// findInMemory returns the segment that has a position. Its directory is 0 if it is not written.
// positions is nil unless that is the open segment.
func (x *index) findInMemory(ctx context.Context, filter string, at, last uint64,
) (seg segment, positions []uint64, err error) {
	if err := x.begin(ctx); err != nil {
		return seg, nil, err
	}
	defer x.turn.end()
	i := sort.Search(len(x.segments), func(i int) bool { return x.segments[i].through >= at })
	if i < len(x.segments) && x.segments[i].from <= at {
		return x.segments[i], nil, nil
	}
	if i == len(x.segments) {
		if err := x.extend(ctx, last); err != nil {
			return seg, nil, err
		}
		if x.open.from <= at && at <= x.open.through {
			positions = append([]uint64{}, x.open.lost...)
			return segment{span: x.open.span}, append(positions, x.open.find(filter)...), nil
		}
	}
	// The keeper is behind, or a segment is lost.
	from := (at-1)/recentLen*recentLen + 1
	return segment{span: span{from, from + recentLen - 1}}, nil, nil
}

func (x *index) findInSegment(ctx context.Context, filter string, seg segment,
) (positions []uint64, err error) {
	d := seg.decoded
	if d == nil {
		d, err = x.readDirectory(ctx, seg.directory)
		if err != nil {
			return nil, err
		}
	}
	for _, at := range d.partsFor(filter) {
		part, err := x.readRecord(ctx, at)
		if err == nil {
			positions, err = findInPart(positions, part, d.span, filter)
		}
		if err != nil {
			return nil, err
		}
	}
	return positions, nil
}

func (x *index) readRecord(ctx context.Context, position uint64) (payload []byte, err error) {
	err = x.h.each(ctx, span{position, position}, func(_ uint64, m *core.Message) bool {
		if x.h.isOwn(m) {
			payload = m.Payload
		}
		return false
	})
	return payload, err
}

func (x *index) readDirectory(ctx context.Context, position uint64) (*directory, error) {
	payload, err := x.readRecord(ctx, position)
	if err != nil {
		return nil, err
	}
	if d := decodeDirectory(payload); d != nil {
		return d, nil
	}
	return nil, errNoRecord
}

// begin takes the turn, unless it fails, and brings the list of segments up to date.
func (x *index) begin(ctx context.Context) error {
	if err := x.turn.take(ctx); err != nil {
		return err
	}
	if !x.loaded {
		if err := x.load(ctx); err != nil {
			x.turn.end()
			return err
		}
	}
	first := x.h.first()
	gone := sort.Search(len(x.segments), func(i int) bool { return x.segments[i].through >= first })
	x.segments = x.segments[gone:]
	return nil
}

// load finds the last directory, and from it the earlier ones. It reads only the messages that
// follow the last directory.
func (x *index) load(ctx context.Context) error {
	first := x.h.first()
	var position uint64
	for end := x.h.stored.Load(); position == 0 && end >= first; end -= min(end, recentLen) {
		within := span{end - min(end, recentLen) + 1, end}
		err := x.h.each(ctx, within, func(at uint64, m *core.Message) bool {
			if x.h.isOwn(m) && decodeDirectory(m.Payload) != nil {
				position = at
			}
			return true
		})
		if err != nil {
			return err
		}
	}
	var found []segment
	for position >= first {
		d, err := x.readDirectory(ctx, position)
		if err != nil && !errors.Is(err, errNoRecord) {
			return err
		}
		if d == nil || len(found) > 0 && d.through >= found[len(found)-1].from {
			break
		}
		seg := segment{span: d.span, directory: position}
		if len(found) < decodedSegments {
			seg.decoded = d
		}
		found = append(found, seg)
		position = d.before
	}
	slices.Reverse(found)
	x.segments = found
	x.loaded = true
	return nil
}

// unsealed returns the first position that is in no segment. The caller has the turn.
func (x *index) unsealed() uint64 {
	if n := len(x.segments); n > 0 {
		return max(x.segments[n-1].through+1, x.h.first())
	}
	return x.h.first()
}

// extend adds the messages up to a position to the open segment, as far as it has space. The caller
// has the turn.
func (x *index) extend(ctx context.Context, last uint64) error {
	if from := x.unsealed(); x.open == nil || x.open.isFull() && x.open.from < from {
		x.open = newPostings(from)
	}
	ps := x.open
	within := span{ps.through + 1, min(last, ps.from+segmentLen()-1)}
	if ps.isFull() || within.len() == 0 {
		return nil
	}
	err := x.h.eachOrLost(ctx, within, func(position uint64, m *core.Message) bool {
		if m == nil {
			ps.lost = append(ps.lost, position)
		} else if !x.h.isOwn(m) {
			ps.add(position, m.TopicName)
		}
		ps.through = position
		return ps.bytes < segmentTopicBytes
	})
	if err != nil {
		x.open = nil
	} else if ps.bytes < segmentTopicBytes {
		ps.through = within.through
	}
	return err
}

// next returns the next segment if there are enough messages for it, and otherwise nil. It also
// returns the first position that is in no segment.
func (x *index) next(ctx context.Context, last uint64,
) (parts [][]byte, d *directory, unsealed uint64, err error) {
	if err := x.begin(ctx); err != nil {
		return nil, nil, 0, err
	}
	defer x.turn.end()
	unsealed = x.unsealed()
	if (span{unsealed, last}).len() < segmentLen() {
		return nil, nil, unsealed, nil
	}
	if err := x.extend(ctx, last); err != nil {
		return nil, nil, 0, err
	}
	if len(x.open.lost) > 0 { // a segment could not say so, and readers must be told
		x.segments = append(x.segments, segment{span: x.open.span})
		x.open = nil
		return nil, nil, x.unsealed(), nil
	}
	parts, d = x.open.encode()
	for _, seg := range x.segments {
		d.before = cmp.Or(seg.directory, d.before)
	}
	return parts, d, unsealed, nil
}

// add adds the segment of next when it is written.
func (x *index) add(ctx context.Context, seg segment) error {
	if err := x.turn.take(ctx); err != nil {
		return err
	}
	defer x.turn.end()
	x.segments = append(x.segments, seg)
	if n := len(x.segments); n > decodedSegments {
		x.segments[n-decodedSegments-1].decoded = nil
	}
	x.open = nil
	return nil
}

// forget frees the open segment. With all, it makes the next lookup find the segments again.
func (x *index) forget(ctx context.Context, all bool) {
	if x.turn.take(ctx) == nil {
		defer x.turn.end()
		x.open = nil
		x.loaded = x.loaded && !all
	}
}
