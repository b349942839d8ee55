package sessionkv

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"sync"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// The Spaces of Runs. A Commit must be atomic for all of them together.
const (
	// spaceRuns has the entries, by the ID of the run and their number. A value has the distance to
	// the run's previous entry, the checksum of a shared body, and the record of SpoolEntryOp.
	spaceRuns = "runs"
	// spaceShared has the shared bodies, and spaceCounts the number of entries for each. The key is
	// the ID of the message and the checksum, since wills and imported messages may repeat an ID.
	spaceShared = "shared"
	spaceCounts = "counts"
	spaceMeta   = "meta" // lastRunKey has the greatest ID that a run has had
)

var lastRunKey = []byte("last run")

// Runs keeps the backlogs of a cluster's replicated state on the disk of one node; see fsm.Spool.
// Read may be called at any time, and only one of the other methods at a time.
type Runs struct {
	store   kv.Storage
	lastRun uint64

	mu sync.Mutex
	// cached has the bodies that were read last, so that sessions share them in memory too.
	cached      map[string][]byte
	cachedBytes int
}

const maxCachedBytes = 4 << 20

// openRuns returns the Runs in a store, and the greatest ID that a run has had.
func openRuns(ctx context.Context, store kv.Storage) (r *Runs, lastRun uint64, err error) {
	r = &Runs{store: store, cached: make(map[string][]byte)}
	r.lastRun, err = r.number(ctx, spaceMeta, lastRunKey)
	return r, r.lastRun, err
}

func runKey(id, seq uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id), seq)
}

func splitRunKey(key []byte) (id, seq uint64) {
	r := codec.NewReader(key)
	return r.Fixed64(), r.Fixed64()
}

func sharedKey(id session.ID, sum uint32) []byte {
	return binary.BigEndian.AppendUint32(bodyKey(id), sum)
}

// number returns a stored number, 0 if there is none.
func (r *Runs) number(ctx context.Context, space string, key []byte) (uint64, error) {
	value, err := get(ctx, r.store, space, key)
	n, _ := binary.Uvarint(value)
	return n, err
}

// Write stores stretches. It stores a body only once if several of their entries have it, or if it
// is that of a broadcast, which other sessions take at other times.
func (r *Runs) Write(ctx context.Context, list []fsm.Stretch) error {
	copies := make(map[session.ID]int)
	for i := range list {
		for _, e := range list[i].Entries {
			if len(e.Msg.Payload) >= ShareFrom {
				copies[e.Msg.ID]++
			}
		}
	}
	var ops []kv.Op
	lastRun := r.lastRun
	sums := make(map[*session.Message]uint32)
	added := make(map[string]int64)
	bodies := make(map[string][]byte)
	for _, st := range list {
		lastRun = max(lastRun, st.Run)
		for _, e := range st.Entries {
			sum, known := sums[e.Msg]
			isForMany := e.Broadcast || e.Listed || copies[e.Msg.ID] > 1
			e.SharesBody = isForMany && len(e.Msg.Payload) >= ShareFrom
			if e.SharesBody {
				if !known {
					sum = crc32.ChecksumIEEE(e.Msg.Payload)
					sums[e.Msg] = sum
				}
				key := string(sharedKey(e.Msg.ID, sum))
				added[key]++
				bodies[key] = e.Msg.Payload
			}
			var head [2 * binary.MaxVarintLen64]byte
			value := appendEntry(
				codec.AppendUint(codec.AppendUint(head[:0], e.Seq-st.Before), uint64(sum)), &e)
			ops = append(ops, kv.Op{Space: spaceRuns, Key: runKey(st.Run, e.Seq), Value: value})
			st.Before = e.Seq
		}
	}
	r.lastRun = lastRun
	meta := kv.Op{Space: spaceMeta, Key: lastRunKey, Value: codec.AppendUint(nil, lastRun)}
	return r.commit(ctx, append(ops, meta), added, bodies)
}

// commit writes ops, and changes the counts of shared bodies. It stores a body with its first
// entry, and deletes it with the last.
func (r *Runs) commit(ctx context.Context, ops []kv.Op, changes map[string]int64,
	bodies map[string][]byte,
) error {
	for name, change := range changes {
		key := []byte(name)
		old, err := r.number(ctx, spaceCounts, key)
		if err != nil {
			return err
		}
		count := kv.Op{Space: spaceCounts, Key: key}
		now := int64(old) + change
		if now > 0 {
			count.Value = codec.AppendUint(nil, uint64(now))
		}
		ops = append(ops, count)
		if old == 0 || now <= 0 {
			ops = append(ops, kv.Op{Space: spaceShared, Key: key, Value: bodies[name]})
		}
	}
	return r.store.Commit(ctx, ops)
}

// runRecord is a value of spaceRuns.
type runRecord struct {
	session.Entry
	before uint64 // the number of the run's previous entry, or 0
	shared []byte // the key of a shared body; nil if the entry has its own
}

// readRunRecord decodes a value, to which the result refers.
func readRunRecord(value []byte) (rec runRecord, err error) {
	r := codec.NewReader(value)
	distance := r.Uint()
	sum := r.Uint32()
	rec.Entry, _, err = ReadEntry(r.Rest())
	if err != nil {
		return rec, err
	}
	rec.before = rec.Seq - distance
	if rec.SharesBody {
		rec.shared = sharedKey(rec.Msg.ID, sum)
		rec.SharesBody = false
	}
	return rec, nil
}

// A read of a run goes in steps, between which the store is free. They start small, since the
// caller may want only a few entries.
const (
	firstStep, maxStep = 16, 1024
	maxStepBytes       = 512 << 10
)

// Read implements fsm.Spool. Each record names the one before, so none can be missing unnoticed.
func (r *Runs) Read(ctx context.Context, run fsm.Run, within fsm.Range, fn func(session.Entry) bool,
) (before uint64, err error) {
	var last uint64 // of the records so far
	for from, step := within.From, firstStep; ; from, step = last+1, min(4*step, maxStep) {
		rest := fsm.Range{From: from, Through: within.Through}
		records, err := r.readStep(ctx, run.ID, rest, step)
		if err == nil && len(records) == 0 {
			err = errors.New("the entries are missing")
		}
		for i := 0; i < len(records) && err == nil; i++ {
			rec := &records[i]
			if last == 0 && rec.before < within.From {
				before = rec.before
			} else if last == 0 || rec.before != last || rec.Seq > run.Through {
				err = fmt.Errorf("entry %d is missing", rec.before)
				break
			}
			last = rec.Seq
			if last > within.Through {
				return before, nil
			}
			err = r.readBody(ctx, rec)
			if err == nil && (!fn(rec.Entry) || last == within.Through) {
				return before, nil
			}
		}
		if err != nil {
			return 0, fmt.Errorf("run %d from entry %d: %w", run.ID, from, err)
		}
	}
}

// readStep returns up to n records of a run, of which only the last may be after the range.
func (r *Runs) readStep(ctx context.Context, run uint64, within fsm.Range, n int,
) (records []runRecord, err error) {
	size := 0
	err = r.store.Scan(ctx, spaceRuns, runKey(run, within.From), func(key, value []byte) error {
		if id, _ := splitRunKey(key); id != run {
			return errEnough
		}
		rec, err := readRunRecord(bytes.Clone(value))
		if err != nil {
			return err
		}
		records = append(records, rec)
		size += len(value)
		if len(records) == n || size >= maxStepBytes || rec.Seq >= within.Through {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return records, err
}

func (r *Runs) readBody(ctx context.Context, rec *runRecord) error {
	if rec.shared == nil {
		return nil
	}
	r.mu.Lock()
	rec.Msg.Payload = r.cached[string(rec.shared)]
	r.mu.Unlock()
	if rec.Msg.Payload != nil {
		return nil
	}
	body, err := get(ctx, r.store, spaceShared, rec.shared)
	if body == nil {
		return errors.Join(fmt.Errorf("the body of entry %d is missing", rec.Seq), err)
	}
	rec.Msg.Payload = body
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cachedBytes += len(body)
	if r.cachedBytes > maxCachedBytes {
		clear(r.cached)
		r.cachedBytes = len(body)
	}
	if len(body) <= maxCachedBytes {
		r.cached[string(rec.shared)] = body
	}
	return nil
}

// Clear deletes all runs.
func (r *Runs) Clear(ctx context.Context) error {
	return r.store.Commit(ctx,
		[]kv.Op{{Space: spaceRuns}, {Space: spaceShared}, {Space: spaceCounts}})
}

// Sweep is a pass over Runs that deletes what is not needed.
type Sweep struct {
	Needed  fsm.Needed
	id, seq uint64 // where it goes on
}

// sweepStep is how many records sweepSome deletes, and how many needed runs it skips, at most.
const sweepStep = 16384

// sweepSome continues a Sweep, and reports whether it has ended.
func (r *Runs) sweepSome(ctx context.Context, s *Sweep) (done bool, err error) {
	var ops []kv.Op
	removed := make(map[string]int64)
	for seeks := 0; !done && len(ops) < sweepStep && seeks < sweepStep; seeks++ {
		done = true
		err = r.store.Scan(ctx, spaceRuns, runKey(s.id, s.seq), func(key, value []byte) error {
			s.id, s.seq = splitRunKey(key)
			if s.id > s.Needed.LastRun {
				return errEnough
			}
			if s.skipNeeded() || len(ops) == sweepStep {
				done = false
				return errEnough
			}
			rec, err := readRunRecord(value)
			if rec.shared != nil {
				removed[string(rec.shared)]--
			}
			ops = append(ops, kv.Op{Space: spaceRuns, Key: bytes.Clone(key)})
			return err
		})
		if err != nil && !errors.Is(err, errEnough) {
			return false, err
		}
	}
	if len(ops) == 0 {
		return done, nil
	}
	return done, r.commit(ctx, ops, removed, nil)
}

// skipNeeded moves past the needed run that has the present record, if there is one.
func (s *Sweep) skipNeeded() bool {
	for runs := &s.Needed.Runs; len(*runs) > 0; *runs = (*runs)[1:] {
		switch run := (*runs)[0]; {
		case run.ID > s.id || run.ID == s.id && run.From > s.seq:
			return false
		case run.ID == s.id && run.Through == math.MaxUint64:
			s.id++
			s.seq = 0
			return true
		case run.ID == s.id && run.Through >= s.seq:
			s.seq = run.Through + 1
			return true
		}
	}
	return false
}
