package retain

import (
	"encoding/binary"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/codec"
)

// For a filter such as site/+/dev17/state, match looks below each site. Devices that each subscribe
// to such a filter would cost sites × devices. An index finds their messages directly, but takes
// memory that most brokers need not spend. So a shape of filters gets an index only after its
// searches have wasted as much time as the index takes to build, and loses it when they stop.

const (
	// stepsPerMatch is how many keys a search may pass for each match without being wasteful, and
	// freeSteps how many it may pass in addition.
	stepsPerMatch, freeSteps = 8, 256
	// stepsPerEntry is about the time in which a key is added to an index, in steps of a search.
	stepsPerEntry = 1
	// A short search passes at most one key in shortSearchPart.
	shortSearchPart = 256
	maxIndexes      = 8
	// Several indexes together may take as much memory as the messages, or minIndexBytes.
	minIndexBytes = 16 << 20
	// maxShapes limits the shapes whose waste is counted.
	maxShapes = 256
	// indexIdleTime is the least time for which an index stays after its last search.
	indexIdleTime = 5 * time.Minute
)

// shape is what the filters have in common that differ only in the text of their levels.
type shape struct {
	literals uint64 // has a bit for each level without a wildcard
	levels   int    // without a last "#"
	isOpen   bool   // the filters end with "#"
}

// shapeOf returns false for a filter that no index can help.
func shapeOf(filter string) (s shape, ok bool) {
	for more := true; more; { // SplitSeq would move the filter to the heap
		var level string
		level, filter, more = strings.Cut(filter, separator)
		switch level {
		case multiLevel:
			s.isOpen = true
			continue
		case singleLevel:
			ok = true
		default:
			s.literals |= 1 << s.levels
		}
		s.levels++
	}
	return s, ok && s.levels <= 64
}

var seed = maphash.MakeSeed()

// hash returns the hash of those levels of a key that are literals in the shape. A filter has the
// same hash as the keys that it matches. ok is false if no filter of the shape matches the key.
func (s shape) hash(key string) (sum uint32, ok bool) {
	more := true
	for i := range s.levels {
		if !more {
			return 0, false
		}
		var level string
		level, key, more = strings.Cut(key, separator)
		if s.literals&(1<<i) != 0 {
			sum = sum*31 + uint32(maphash.String(seed, level))
		}
	}
	return sum, s.isOpen || !more
}

const (
	hashSize   = 4
	usualEntry = 40 // bytes
)

func appendEntry(b []byte, hash uint32, key string) []byte {
	return append(binary.BigEndian.AppendUint32(b, hash), key...)
}

// index has an entry for each key that a filter of its shape can match: the hash, and then the key.
type index struct {
	shape
	entries chunks.Map
	isUsed  atomic.Bool // since the last call of dropIdleIndexes
}

// indexes is the state of a Store's indexes.
type indexes struct {
	ready atomic.Pointer[[]*index] // the oldest first; it changes while Store.mu is held

	// Store.mu guards these.
	building *index
	changed  []string // the keys that were added or removed since the snapshot for building
	timer    *time.Timer

	mu        sync.Mutex
	waste     map[shape]int // in steps
	isStopped bool
	// builder is nil unless an index is being built. It may be read without mu.
	builder atomic.Pointer[builder]
}

// builder is the goroutine that builds the index of a shape.
type builder struct {
	shape shape
	done  sync.WaitGroup
}

func (xs *indexes) all() []*index {
	if ready := xs.ready.Load(); ready != nil {
		return *ready
	}
	return nil
}

// of returns the index of a shape, or nil.
func (xs *indexes) of(sh shape) *index {
	for _, x := range xs.all() {
		if x.shape == sh {
			return x
		}
	}
	return nil
}

// search is match, with an index if there is one. records is s.records, or a snapshot of it.
func (s *Store) search(records *chunks.Map, filter, first string, fn func(key, rec string) bool) {
	sh, ok := shapeOf(filter)
	if !ok {
		match(records, filter, first, fn)
		return
	}
	if x := s.indexes.of(sh); x != nil {
		x.isUsed.Store(true)
		entries := &x.entries
		if records != &s.records {
			entries = entries.Snapshot()
		}
		x.match(entries, records, filter, first, fn)
		return
	}
	matches := 0
	steps := match(records, filter, first, func(key, rec string) bool {
		matches++
		return fn(key, rec)
	})
	if waste := steps - matches*stepsPerMatch; waste > freeSteps {
		s.noteWaste(sh, waste)
	}
}

func (s shape) match(entries, records *chunks.Map, filter, first string,
	fn func(key, rec string) bool,
) {
	hash, _ := s.hash(filter)
	var room, spare [usualKey]byte
	from := aliasString(appendEntry(room[:0], hash, first))
	for entry := range entries.From(from) {
		if entry[:hashSize] != from[:hashSize] {
			return
		}
		key := entry[hashSize:]
		if matches, _ := compare(filter, key, spare[:0]); !matches || isHidden(filter, key) {
			continue
		}
		if rec, ok := records.Get(key); ok && !fn(key, rec) {
			return
		}
	}
}

// noteWaste starts to build an index when it would have paid. The search does not wait for that,
// because the caller of Any may hold the lock of a session.
func (s *Store) noteWaste(sh shape, steps int) {
	xs := &s.indexes
	xs.mu.Lock()
	defer xs.mu.Unlock()
	if xs.of(sh) != nil {
		return // it has become ready during the search
	}
	if xs.waste == nil || len(xs.waste) == maxShapes {
		xs.waste = make(map[shape]int)
	}
	xs.waste[sh] += steps
	if xs.builder.Load() != nil || xs.isStopped || xs.waste[sh] < stepsPerEntry*s.Len() {
		return
	}
	b := &builder{shape: sh}
	b.done.Go(func() {
		s.buildIndex(sh)
		xs.mu.Lock()
		defer xs.mu.Unlock()
		xs.builder.Store(nil)
		delete(xs.waste, sh)
	})
	xs.builder.Store(b)
}

// awaitIndex waits for the index of a filter if that is being built, unless a Cursor's search is
// short without the index. Otherwise many devices that subscribe at once would each scan, and leave
// the builder no processor. The caller holds no lock.
func (s *Store) awaitIndex(filter, first string) {
	b := s.indexes.builder.Load()
	if b == nil {
		return
	}
	if sh, _ := shapeOf(filter); sh != b.shape {
		return
	}
	most, matches := freeSteps+s.Len()/shortSearchPart, 0
	wantsMore := func(_, _ string) bool {
		matches++
		return matches <= readAhead
	}
	if matchWithin(most, &s.records, filter, first, wantsMore) == most {
		b.done.Wait()
	}
}

func (s *Store) buildIndex(sh shape) {
	xs := &s.indexes
	x := &index{shape: sh}
	s.mu.Lock()
	xs.building = x
	records := s.records.Snapshot()
	s.mu.Unlock()

	x.fill(records)

	s.mu.Lock()
	defer s.mu.Unlock()
	changed := xs.changed
	xs.changed = nil
	if xs.building != x || s.closed {
		return
	}
	xs.building = nil
	for _, key := range changed {
		_, exists := s.records.Get(key)
		x.update(key, exists)
	}
	x.isUsed.Store(true)
	xs.ready.Store(new(append(slices.Clone(xs.all()), x)))
	s.limitIndexes()
	if xs.timer == nil {
		xs.timer = time.AfterFunc(indexIdleTime, s.dropIdleIndexes)
	}
}

// fill loads the entries in their order. It first divides the entries by their first byte, so that
// each part is sorted in the processor's cache. The keys come in order, so only their hashes are
// compared.
func (x *index) fill(records *chunks.Map) {
	var parts [256][]byte
	var entry []byte
	for i := range parts {
		parts[i] = make([]byte, 0, records.Len()/len(parts)*usualEntry)
	}
	for key := range records.From("") {
		if hash, ok := x.hash(key); ok {
			entry = appendEntry(entry[:0], hash, key)
			parts[entry[0]] = codec.AppendBytes(parts[entry[0]], entry)
		}
	}
	x.entries.Load(func(yield func(string) bool) {
		var entries []string
		var order []uint64 // the hash of an entry, and its index in entries
		for _, part := range &parts {
			entries, order = entries[:0], order[:0]
			for r := codec.NewReader(part); r.More(); {
				entry := r.Bytes()
				hash := binary.BigEndian.Uint32(entry)
				order = append(order, uint64(hash)<<32|uint64(len(entries)))
				entries = append(entries, aliasString(entry))
			}
			slices.Sort(order)
			for _, at := range order {
				if !yield(entries[uint32(at)]) {
					return
				}
			}
		}
	})
}

func (x *index) update(key string, exists bool) {
	hash, ok := x.hash(key)
	if !ok {
		return
	}
	var room [usualKey]byte
	if entry := aliasString(appendEntry(room[:0], hash, key)); exists {
		x.entries.Put(entry, "")
	} else {
		x.entries.Delete(entry)
	}
}

// updateIndexes is called when a key has been added or removed. The caller holds s.mu.
func (s *Store) updateIndexes(key string, exists bool) {
	xs := &s.indexes
	if xs.building != nil {
		xs.changed = append(xs.changed, strings.Clone(key))
	}
	for _, x := range xs.all() {
		x.update(key, exists)
	}
	s.limitIndexes()
}

// limitIndexes drops the oldest indexes if they are too many or too large. The caller holds s.mu.
func (s *Store) limitIndexes() {
	for all := s.indexes.all(); len(all) > 1; all = s.indexes.all() {
		bytes := 0
		for _, x := range all {
			bytes += x.entries.Bytes()
		}
		if len(all) <= maxIndexes && bytes <= max(s.records.Bytes(), minIndexBytes) {
			return
		}
		s.indexes.ready.Store(new(slices.Clone(all[1:])))
	}
}

func (s *Store) dropIdleIndexes() {
	s.mu.Lock()
	defer s.mu.Unlock()
	xs := &s.indexes
	isIdle := func(x *index) bool { return !x.isUsed.Swap(false) }
	used := slices.DeleteFunc(slices.Clone(xs.all()), isIdle)
	xs.ready.Store(&used)
	xs.timer = nil
	if len(used) > 0 && !s.closed {
		xs.timer = time.AfterFunc(indexIdleTime, s.dropIdleIndexes)
	}
}

// clear drops all indexes. The caller holds Store.mu.
func (xs *indexes) clear() {
	xs.ready.Store(nil)
	xs.building = nil
}

// stopBuilder returns when no index is being built, and none will be.
func (xs *indexes) stopBuilder() {
	xs.mu.Lock()
	xs.isStopped = true
	xs.mu.Unlock()
	if b := xs.builder.Load(); b != nil {
		b.done.Wait()
	}
}
