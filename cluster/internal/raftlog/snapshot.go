package raftlog

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// snapshotVersion is the first byte of every snapshot. After it come a head, whose parts have their
// lengths in front of them, and then the data of the broker's state machine.
const snapshotVersion = 2

// maxSnapshotHead limits the size of a head, and is enough for several hundred thousand nodes.
const maxSnapshotHead = 64 << 20

var (
	errSnapshot   = errors.New("raftlog: malformed snapshot")
	errSuperseded = errors.New("raftlog: the leader has sent a later snapshot in the meantime")
)

// snapshot is the state at one index.
type snapshot struct {
	head  []byte
	write func(io.Writer) error
	// isSuperseded reports whether the node has got a later state from a snapshot of the leader.
	isSuperseded func() bool
	spooler      Spooler        // may be nil
	size         *atomic.Uint64 // gets the number of bytes that were written
	abandoned    *atomic.Bool
}

// Snapshot implements raft.FSM.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if f.stopped.Load() {
		// otherwise raft would assume that the snapshot has entries that were not applied
		return nil, errLevel
	}
	f.beginStep(nil)
	write, err := f.sm.Snapshot()
	f.steps.end()
	if err != nil {
		return nil, err
	}
	restores := f.restores.Load()
	return &snapshot{
		head: f.appendHead(nil), write: write, spooler: f.spooler, size: &f.snapshotSize,
		abandoned:    &f.abandoned,
		isSuperseded: func() bool { return f.restores.Load() != restores },
	}, nil
}

var _ raft.ConfigurationStore = (*fsm)(nil)

// StoreConfiguration implements raft.ConfigurationStore. Without this method, raft would take no
// snapshot while the last entry of the log is a change of its configuration.
func (*fsm) StoreConfiguration(uint64, raft.Configuration) {}

func (f *fsm) appendHead(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(f.level))
	b = binary.AppendUvarint(b, f.lastApplied)
	b = binary.AppendUvarint(b, uint64(len(f.up)))
	for _, name := range slices.Sorted(maps.Keys(f.up)) {
		m := f.up[name]
		b = format.AppendNode(b, m.node)
		b = binary.AppendUvarint(b, m.index)
		b = binary.AppendUvarint(b, m.seq)
	}
	b = binary.AppendUvarint(b, uint64(len(f.last)))
	for _, name := range slices.Sorted(maps.Keys(f.last)) {
		b = codec.AppendString(b, name)
		b = binary.AppendUvarint(b, f.last[name])
		b = binary.AppendUvarint(b, uint64(f.newest[name]))
	}
	return b
}

// snapshotHead is the decoded head.
type snapshotHead struct {
	applied uint64
	up      map[string]*member
	last    map[string]uint64
	newest  map[string]int
	level   int
}

func decodeHead(b []byte) (h snapshotHead, err error) {
	h = snapshotHead{
		up: make(map[string]*member), last: make(map[string]uint64),
		newest: make(map[string]int),
	}
	r := codec.NewReader(b)
	at := r.Uint()
	if at == 0 || at > format.MaxLevel {
		return h, errSnapshot
	}
	h.level = int(at)
	h.applied = r.Uint()
	for range r.Count() {
		m := &member{node: format.ReadNode(r), index: r.Uint(), seq: r.Uint()}
		h.up[m.node.Name] = m
	}
	for range r.Count() {
		name := r.String()
		h.last[name] = r.Uint()
		newest := r.Uint()
		if newest > format.MaxLevel {
			return h, errSnapshot
		}
		h.newest[name] = int(newest)
	}
	if r.Err() != nil || r.More() {
		return h, errSnapshot
	}
	return h, nil
}

// Persist implements raft.FSMSnapshot. It writes the data of the state machine as a stream. It
// fails if the node has installed a later snapshot in the meantime, because raft would take this
// one for the latest. As the leader, the node would then send the same snapshot to a new node again
// and again, since it has not got the entries that follow.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	counted := countingWriter{Writer: abandonableWriter{sink, s.abandoned}}
	err := s.writeTo(&counted)
	s.size.Store(counted.n)
	if err == nil && s.isSuperseded() {
		err = errSuperseded
	}
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	err = sink.Close()
	if err == nil && s.spooler != nil {
		s.spooler.SnapshotStored()
	}
	return err
}

// abandonableWriter fails when the node stops, because a large snapshot takes longer than a stop
// may. The log still has the entries.
type abandonableWriter struct {
	io.Writer
	abandoned *atomic.Bool
}

func (w abandonableWriter) Write(b []byte) (int, error) {
	if w.abandoned.Load() {
		return 0, errClosed
	}
	return w.Writer.Write(b)
}

type countingWriter struct {
	io.Writer
	n uint64
}

func (w *countingWriter) Write(b []byte) (int, error) {
	w.n += uint64(len(b))
	return w.Writer.Write(b)
}

func (s *snapshot) writeTo(w io.Writer) error {
	buf := bufio.NewWriterSize(w, 64<<10)
	head := binary.AppendUvarint([]byte{snapshotVersion}, uint64(len(s.head)))
	if _, err := buf.Write(append(head, s.head...)); err != nil {
		return err
	}
	if err := s.write(buf); err != nil {
		return err
	}
	return buf.Flush()
}

// Release implements raft.FSMSnapshot.
func (s *snapshot) Release() {}

type byteReader interface {
	io.Reader
	io.ByteReader
}

// readHead reads version and head. After it, r is at the data of the state machine.
func readHead(r byteReader) (h snapshotHead, err error) {
	version, err := r.ReadByte()
	if err != nil {
		return h, fmt.Errorf("reading a snapshot: %w", err)
	}
	if version != snapshotVersion {
		return h, fmt.Errorf("raftlog: snapshot of version %d; this program knows version %d",
			version, snapshotVersion)
	}
	size, err := binary.ReadUvarint(r)
	if err != nil || size > maxSnapshotHead {
		return h, errSnapshot
	}
	head, err := io.ReadAll(io.LimitReader(r, int64(size)))
	if err != nil {
		return h, fmt.Errorf("reading a snapshot: %w", err)
	}
	if uint64(len(head)) != size {
		return h, errSnapshot
	}
	return decodeHead(head)
}

// Restore implements raft.FSM. It replaces the state of the running state machine.
func (f *fsm) Restore(rc io.ReadCloser) error {
	defer rc.Close()
	f.restores.Add(1)
	counted := countingWriter{Writer: io.Discard}
	defer func() { f.snapshotSize.Store(counted.n) }()
	r := bufio.NewReaderSize(io.TeeReader(rc, &counted), 64<<10)
	h, err := readHead(r)
	if err == nil && h.level > f.levels.Newest {
		err = fmt.Errorf("%w, %d: it speaks %s; start a version of the program that does", errLevel,
			h.level, f.levels)
	}
	if err != nil {
		f.unreadable = err // raft does not pass on the reason
		return err
	}
	f.unreadable = nil
	old := f.up
	f.change(func() {
		f.up = h.up
		f.last = h.last
		f.newest = h.newest
		f.level = h.level
	})
	f.onLevel(h.level)
	err = f.sm.Restore(r)
	// after the broker has dropped the sessions for which it proposes changes
	f.onRestore(h.up[f.self])
	if err != nil {
		return fmt.Errorf("restoring a snapshot: %w", err)
	}
	for name, m := range old {
		if now := h.up[name]; now == nil || now.node.Incarnation != m.node.Incarnation {
			f.peers.NodeDown(name)
		}
	}
	for _, m := range h.up {
		f.peers.NodeUp(m.node)
	}
	f.lastApplied = h.applied
	f.watch.reach(h.applied)
	return nil
}

const (
	compactInterval = time.Second
	// trailingMin and trailingMax limit the number of entries that are kept after a snapshot. The
	// minimum is small, because each of them may have up to MaxCommand bytes.
	trailingMin = 4
	trailingMax = 10000
	// entryMemory is the memory of an entry in addition to its bytes.
	entryMemory = 256
	// snapshotPause is the time between a failed snapshot and the next attempt, so that a full disk
	// is not filled again at once.
	snapshotPause = 10 * time.Second
)

// logGrowth counts how much the log has grown since the last snapshot.
type logGrowth struct {
	entries, bytes atomic.Uint64
}

func (c *logGrowth) add(bytes int) {
	c.entries.Add(1)
	c.bytes.Add(uint64(bytes))
}

// smallSnapshot is the size up to which a snapshot is taken after SnapshotEntries in any case.
const smallSnapshot = 8 << 20

// isSnapshotDue reports whether the log has grown enough since a snapshot of a size. A large one is
// not repeated for a log that is much smaller, or each entry would cost more the larger the state
// is. A small one is repeated early, because raft reads the whole log since then into memory when
// the node starts.
func (c *Config) isSnapshotDue(entries, bytes, size uint64) bool {
	memory := bytes + entries*entryMemory
	most := c.SnapshotBytes
	if size > smallSnapshot {
		most = max(most, size/2)
	}
	limit := min(most, max(c.SnapshotBytes/4, 2*size))
	return bytes >= limit || entries >= c.SnapshotEntries &&
		(size <= smallSnapshot || memory >= min(size, most))
}

// isSlowToReplay reports whether a start would need longer for the log than for a snapshot of a
// size, although that log may be short. A message for a fleet changes a session with a few bytes.
func isSlowToReplay(applying time.Duration, size uint64) bool {
	const least, timeForByte = 5 * time.Second, 20 * time.Nanosecond
	return applying >= max(least, time.Duration(size)*timeForByte) //nolint:gosec // far below 2^63
}

// compact takes snapshots. raft itself considers only the number of entries and not their size,
// both for the time of a snapshot and for the entries that it keeps after it.
func (l *Log) compact(ctx context.Context) {
	t := time.NewTicker(compactInterval)
	defer t.Stop()
	var failed time.Time
	for syncx.Await(ctx, t.C) == nil {
		entries, bytes := l.logGrowth.entries.Load(), l.logGrowth.bytes.Load()
		drained := l.fsm.spooler != nil && l.fsm.spooler.WantsSnapshot()
		applying, size := l.fsm.steps.total.Load(), l.fsm.snapshotSize.Load()
		due := drained || l.cfg.isSnapshotDue(entries, bytes, size) ||
			isSlowToReplay(time.Duration(applying), size)
		if !due || entries == 0 || time.Since(failed) < snapshotPause {
			continue
		}
		// For followers that are a little behind, keep about as many bytes of log as have led to
		// the snapshot.
		trailing := min(max(l.cfg.SnapshotBytes/(bytes/entries+1), trailingMin), trailingMax)
		if last := l.raft.LastIndex(); last > trailing && l.transport.FollowerNeeds(
			last-trailing, bytes+entries*entryMemory, l.cfg.SnapshotBytes) {
			continue
		}
		// The log of a backlog that has come and gone may not fit on the disk of a node that was
		// offline. The snapshot does, and takes less time.
		if last := l.raft.LastIndex(); drained && last > trailingMin &&
			uint64(l.fsm.spooler.SpooledBytes()) < l.cfg.SnapshotBytes &&
			!l.transport.FollowerNeeds(last-trailingMin, 0, l.cfg.SnapshotBytes) {
			trailing = trailingMin
		}
		l.reconfigure(func(c *raft.ReloadableConfig) { c.TrailingLogs = trailing })
		restores := l.fsm.restores.Load()
		err := l.inFlight.do(func() error { return l.raft.Snapshot().Error() })
		isSuperseded := l.fsm.restores.Load() != restores // see errSuperseded
		if err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) && !isSuperseded &&
			ctx.Err() == nil && !l.leaving.Load() {
			// raft also refuses while a change of the voters is the last entry of the log.
			l.cfg.Logger.Warn("no snapshot of the replicated log was written; trying again",
				"after", snapshotPause, "error", err)
			failed = time.Now()
			continue
		}
		l.logGrowth.entries.Add(-entries)
		l.logGrowth.bytes.Add(-bytes)
		l.fsm.steps.total.Add(-applying)
	}
}

// never is a threshold that raft does not reach by itself.
const never = math.MaxUint64 / 2
