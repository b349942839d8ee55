package wal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// diskLog stores raft's log in segments, which are files that grow at their end.
//
// StoreLogs writes entries to the operating system, which keeps them when the process is killed.
// Only for some entries (Config.NeedsSync) does it wait until they, and all entries before them,
// are on the disk. The sync of other entries starts after syncDelay, and a power cut before its end
// may lose them. This is the difference between the durabilities quorum and fsync.
//
// raft appends and replaces entries on one goroutine, deletes those that a snapshot has on another,
// and reads on others.
//
// No library has been found that does this. raft-boltdb, and every other store that uses a B-tree,
// must always wait for the disk, or a loss of power may destroy the whole file. raft-wal 0.4.0
// always waits too, and sometimes refuses to read its own segment after a restart. tidwall/wal has
// no checksums, so that it cannot tell how much of the end of its log has reached the disk.
type diskLog struct {
	dir         string
	segmentSize int64 // size of a segment after which the next one begins

	fs        fileOps
	bound     logBound // nil if there is none
	mark      syncedMark
	needsSync func(*raft.Log) bool
	isLazy    func(*raft.Log) bool // see Config.IsLazy

	// write is held while the log changes, which may wait for the disk. A goroutine that waited for
	// a sync.Mutex meanwhile would stop the virtual time of a test.
	write *syncx.Mutex

	mu        sync.RWMutex
	segments  []*segment // without gaps between them
	first     uint64     // 0 while the log is empty
	dirty     bool       // the last segment may have entries that are not on the disk
	written   uint64     // number of writes
	broken    error      // why nothing can be written any more
	timer     *time.Timer
	lazyTimer bool // timer runs for lazySyncDelay
	replacing bool // entries were removed from the end, and no others were stored since
	closed    bool
	syncs     sync.WaitGroup
}

const (
	// segmentBytes is the default of diskLog.segmentSize. After a snapshot, old entries are deleted
	// only in whole segments.
	segmentBytes = 16 << 20
	// syncDelay is the time after which entries are synced if nothing waits for them.
	syncDelay = 50 * time.Millisecond
	// lazySyncDelay replaces it while all those entries are lazy. Each sync writes a whole page, so
	// small entries that come one by one wear flash memory.
	lazySyncDelay = 250 * time.Millisecond
)

var (
	_ raft.LogStore = (*diskLog)(nil)

	errBroken = errors.New("the log cannot be written any more")
)

// logBound records outside of the log an index up to which the log has reached the disk. With it,
// the node notices if the end of the log is missing.
type logBound interface {
	// raise records a greater index. lower records that later entries may be missing.
	raise(index uint64) error
	lower(index uint64) error
	// markIncomplete records that the log may have had more entries than it has now.
	markIncomplete() error
}

// openDiskLog opens or creates the log in a directory. end reports that the end of the log was
// incomplete or wrong, and has been removed; it is errTorn, errChecksum or nil. All other faults
// are returned as a damageError.
func openDiskLog(dir string, fs fileOps, bound logBound, needsSync func(*raft.Log) bool,
) (l *diskLog, end error, err error) {
	l = &diskLog{
		dir: dir, segmentSize: segmentBytes, fs: fs, bound: bound, needsSync: needsSync,
		write: syncx.NewMutex(),
	}
	end, err = l.open()
	if err != nil {
		l.broken = err // prevents writes
		return nil, nil, errors.Join(err, l.Close())
	}
	return l, end, nil
}

func (l *diskLog) open() (end error, err error) {
	if err := makeDir(l.dir); err != nil {
		return nil, err
	}
	files, err := segmentFiles(l.dir)
	if err != nil {
		return nil, err
	}
	l.mark.open(l.dir)
	var buf bytes.Buffer
	for i, name := range files {
		first, _ := segmentIndex(name)
		s, err := openSegment(filepath.Join(l.dir, name), first, l.mark.index, l.fs, &buf)
		switch {
		case err == nil:
		case isBadTail(err) && i == len(files)-1:
			end = err
		case isBadTail(err):
			return nil, errors.Join(&damageError{s.path, err.Error() +
				", although more segments follow"}, s.file.Close())
		default:
			return nil, err
		}
		l.segments = append(l.segments, s)
	}
	if (end != nil || l.last() < l.mark.index) && l.bound != nil { // the evidence is removed next
		if err := l.bound.markIncomplete(); err != nil {
			return nil, err
		}
	}
	if err := l.check(end != nil); err != nil {
		return nil, err
	}
	if err := l.mark.lower(l.last()); err != nil {
		return nil, err
	}
	// A process that was killed may have written entries and not synced them. raft acknowledges
	// those without storing them again.
	if l.last() > l.mark.index {
		l.dirty = true
		l.mark.wrote(l.tail())
		return end, l.sync(l.tail())
	}
	return end, nil
}

// segmentFiles returns the names of the segments in a directory, in order.
func segmentFiles(dir string) (names []string, err error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		if _, ok := segmentIndex(f.Name()); ok {
			names = append(names, f.Name())
		}
	}
	return names, nil
}

// check returns an error if there is a gap between segments. If cut is set, it removes the damaged
// end of the last one.
func (l *diskLog) check(cut bool) error {
	for i := 1; i < len(l.segments); i++ {
		if s, before := l.segments[i], l.segments[i-1]; s.first != before.last()+1 {
			return &damageError{s.path, fmt.Sprintf("it should start after entry %d: files are missing",
				before.last())}
		}
	}
	n := len(l.segments)
	if cut {
		s := l.segments[n-1]
		if len(s.ends) == 0 {
			l.segments = l.segments[:n-1]
			if err := l.removeAll([]*segment{s}); err != nil {
				return err
			}
		} else if err := s.truncate(s.last() + 1); err != nil {
			return err
		}
	}
	l.updateFirst()
	return nil
}

// updateFirst updates first. The caller holds mu, or no other goroutine has the log yet.
func (l *diskLog) updateFirst() {
	if l.last() == 0 {
		l.first = 0
		return
	}
	l.first = max(l.first, l.segments[0].first)
}

// last returns the last index. The caller holds mu or write.
func (l *diskLog) last() uint64 {
	for _, s := range slices.Backward(l.segments) {
		if len(s.ends) > 0 {
			return s.last()
		}
	}
	return 0
}

func (l *diskLog) tail() *segment {
	if len(l.segments) == 0 {
		return nil
	}
	return l.segments[len(l.segments)-1]
}

// mayLackSegment reports whether the log would look the same if its last segment had been lost.
func (l *diskLog) mayLackSegment() bool { return l.last() == 0 || l.tail().size() >= l.segmentSize }

// FirstIndex implements raft.LogStore.
func (l *diskLog) FirstIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.first, nil
}

// LastIndex implements raft.LogStore.
func (l *diskLog) LastIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.last(), nil
}

// GetLog implements raft.LogStore.
func (l *diskLog) GetLog(index uint64, out *raft.Log) error {
	l.mu.RLock()
	if l.first == 0 || index < l.first || index > l.last() {
		l.mu.RUnlock()
		return raft.ErrLogNotFound
	}
	i := sort.Search(len(l.segments), func(i int) bool { return l.segments[i].first > index }) - 1
	s := l.segments[i]
	from, to := s.bounds(index)
	l.mu.RUnlock()
	body, err := readRecord(io.NewSectionReader(s.file, from, to-from), nil)
	switch {
	case errors.Is(err, os.ErrClosed): // the segment was deleted in the meantime
		return raft.ErrLogNotFound
	case err != nil:
		return fmt.Errorf("log entry %d in %s: %w", index, s.path, err)
	}
	if err := readLogRecord(body, out); err != nil {
		return fmt.Errorf("log entry %d in %s: %w", index, s.path, err)
	}
	out.Index = index
	return nil
}

// getExclusive is GetLog, but waits until no write is in progress.
func (l *diskLog) getExclusive(index uint64, out *raft.Log) error {
	l.write.Lock()
	defer l.write.Unlock()
	return l.GetLog(index, out)
}

// StoreLog implements raft.LogStore.
func (l *diskLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (l *diskLog) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	l.write.Lock()
	defer l.write.Unlock()
	if err := l.writable(); err != nil {
		return err
	}
	switch last := l.last(); {
	case last == 0 || logs[0].Index == last+1:
	case logs[0].Index <= last:
		return fmt.Errorf("raftlog: entry %d is to be stored, and there are entries up to %d",
			logs[0].Index, last)
	default: // raft has a snapshot with the entries in between
		if err := l.clear(); err != nil {
			return err
		}
	}
	s := l.tail()
	if s == nil || s.size() >= l.segmentSize || len(s.ends) == 0 && s.first != logs[0].Index {
		var err error
		s, err = l.addSegment(logs[0].Index)
		if err != nil {
			return err
		}
	}
	if err := l.append(s, logs); err != nil {
		return err
	}
	l.mark.wrote(s)
	if slices.ContainsFunc(logs, l.needsSync) {
		return l.sync(s)
	}
	return nil
}

// append writes entries to a segment. The caller holds write.
func (l *diskLog) append(s *segment, logs []*raft.Log) error {
	grown := *s // a reader sees either all new entries or none
	err := grown.append(logs)
	lazy := l.isLazy != nil
	for _, entry := range logs {
		lazy = lazy && l.isLazy(entry)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		if errors.Is(err, errBroken) {
			l.broken = err
		}
		return err
	}
	s.ends = grown.ends
	l.dirty = true
	l.replacing = false
	l.written++
	l.updateFirst()
	l.scheduleSync(lazy)
	return nil
}

// scheduleSync makes sure that syncLater is called in time for new entries. The caller holds mu.
func (l *diskLog) scheduleSync(lazy bool) {
	switch {
	case l.closed:
	case l.timer == nil:
		delay := syncDelay
		l.lazyTimer = lazy
		if lazy {
			delay = lazySyncDelay
		}
		l.syncs.Add(1)
		l.timer = time.AfterFunc(delay, l.syncLater)
	case l.lazyTimer && !lazy && l.timer.Stop(): // otherwise syncLater is about to run
		l.lazyTimer = false
		l.timer.Reset(syncDelay)
	}
}

// addSegment starts a new segment. The caller holds write.
func (l *diskLog) addSegment(first uint64) (*segment, error) {
	if tail := l.tail(); tail != nil {
		if err := l.sync(tail); err != nil {
			return nil, err
		}
		if err := l.raiseBound(); err != nil {
			return nil, err
		}
	}
	if tail := l.tail(); tail != nil && len(tail.ends) == 0 {
		// It goes first, because a gap between it and the new segment would be damage.
		l.mu.Lock()
		l.segments = l.segments[:len(l.segments)-1]
		l.mu.Unlock()
		if err := l.removeAll([]*segment{tail}); err != nil {
			return nil, err
		}
	}
	s, err := createSegment(l.dir, first, l.fs)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.segments = append(l.segments, s)
	return s, nil
}

// Close syncs and closes the files.
func (l *diskLog) Close() error {
	l.write.Lock()
	defer l.write.Unlock()
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil
	}
	l.closed = true
	broken := l.broken != nil
	if l.timer != nil && l.timer.Stop() {
		l.syncs.Done()
	}
	l.mu.Unlock()
	l.syncs.Wait()
	var errs []error
	if s := l.tail(); s != nil && !broken {
		err := l.sync(s)
		if err == nil {
			err = l.raiseBound()
		}
		errs = append(errs, err)
	}
	for _, s := range l.segments {
		errs = append(errs, s.file.Close())
	}
	return errors.Join(append(errs, l.mark.closeFile())...)
}

// sync waits until the last segment is on the disk. The caller holds write.
func (l *diskLog) sync(s *segment) error {
	l.mu.RLock()
	behind := l.dirty
	l.mu.RUnlock()
	if !behind {
		return nil
	}
	err := l.flush(s)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.synced(err)
	return err
}

// flush waits until a segment is on the disk, and records that in the mark.
func (l *diskLog) flush(s *segment) error {
	synced := l.mark.beginSync(s)
	err := l.fs.flush(s.file)
	if err == nil {
		synced()
	}
	return err
}

// synced records the result of a sync. After an error it is not known what is on the disk, so
// nothing can be written any more. The caller holds mu.
func (l *diskLog) synced(err error) {
	if err != nil {
		l.broken = errors.Join(err, errBroken)
		return
	}
	l.dirty = false
}

// syncLater syncs entries for which nothing has waited, after syncDelay.
func (l *diskLog) syncLater() {
	defer l.syncs.Done()
	l.mu.Lock()
	l.timer = nil
	s := l.tail()
	written := l.written
	behind := l.dirty
	l.mu.Unlock()
	if s == nil || !behind {
		return
	}
	err := l.flush(s)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case errors.Is(err, os.ErrClosed): // the segment was deleted
	case err != nil:
		l.synced(err)
	case l.written == written:
		l.synced(nil)
	case l.timer == nil:
		l.scheduleSync(false)
	}
}

// freezeBound keeps Close from recording the end of the log, because the log has lost entries.
func (l *diskLog) freezeBound() { l.bound = nil }

// raiseBound records the end of the log, which must be on the disk. The caller holds write.
func (l *diskLog) raiseBound() error {
	if last := l.last(); l.bound != nil && last > 0 {
		return l.bound.raise(last)
	}
	return nil
}

// lowerBound records that the log ends at an index from now on. The caller holds write.
func (l *diskLog) lowerBound(last uint64) error {
	if err := l.mark.lower(last); err != nil {
		return err
	}
	if l.bound == nil {
		return nil
	}
	return l.bound.lower(last)
}

// isReplacing reports whether raft assumes that entries are stored which are not. This is so after
// it has removed entries from the end to replace them.
func (l *diskLog) isReplacing() bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.replacing
}

// markBroken prevents all further writes.
func (l *diskLog) markBroken(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.broken == nil {
		l.broken = errors.Join(err, errBroken)
	}
}

// writable returns the reason why nothing can be written any more, nil if there is none.
func (l *diskLog) writable() error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.closed {
		return os.ErrClosed
	}
	return l.broken
}

// Sync waits until the whole log is on the disk.
func (l *diskLog) Sync() error {
	l.write.Lock()
	defer l.write.Unlock()
	if err := l.writable(); err != nil {
		return err
	}
	if s := l.tail(); s != nil {
		return l.sync(s)
	}
	return nil
}

// The following functions remove entries: from the start if a snapshot has them, from the end if
// the new leader has other entries, or all of them.

// DeleteRange implements raft.LogStore. It removes entries from the start or the end, or all of
// them. Entries at the start may reappear after a restart, until their whole segment is deleted.
func (l *diskLog) DeleteRange(from, to uint64) error {
	l.write.Lock()
	defer l.write.Unlock()
	if err := l.writable(); err != nil {
		return err
	}
	last := l.last()
	switch {
	case last == 0 || from > to || to < l.first || from > last:
		return nil
	case from <= l.first && to >= last:
		return l.clear()
	case from <= l.first:
		return l.trim(to + 1)
	case to >= last:
		return l.truncate(from)
	}
	return fmt.Errorf("raftlog: entries %d to %d are in the middle of the log", from, to)
}

// clear removes all segments, the oldest first, so that a crash leaves no gap. The caller holds
// write.
func (l *diskLog) clear() error {
	if err := l.lowerBound(0); err != nil {
		return err
	}
	l.mu.Lock()
	segments := l.segments
	l.segments = nil
	l.first = 0
	l.dirty = false
	l.replacing = true
	l.mu.Unlock()
	return l.removeAll(segments)
}

// removeAll removes segments in order. It waits for the disk after each one, so that a power cut
// leaves no gap.
func (l *diskLog) removeAll(segments []*segment) error {
	for _, s := range segments {
		if err := s.remove(); err != nil {
			return err
		}
		if err := l.fs.flushDir(l.dir); err != nil {
			return err
		}
	}
	return nil
}

// trim removes the entries before first. The caller holds write.
func (l *diskLog) trim(first uint64) error {
	l.mu.Lock()
	l.first = first
	n := 0
	for n < len(l.segments)-1 && l.segments[n].last() < first {
		n++
	}
	superfluous := l.segments[:n:n]
	l.segments = slices.Clone(l.segments[n:])
	l.mu.Unlock()
	if n == 0 {
		return nil
	}
	return l.removeAll(superfluous)
}

// truncate removes the entries from an index on, the newest first. The caller holds write.
func (l *diskLog) truncate(from uint64) error {
	if err := l.lowerBound(from - 1); err != nil {
		return err
	}
	l.mu.Lock()
	n := len(l.segments)
	for n > 1 && l.segments[n-1].first >= from {
		n--
	}
	superfluous := slices.Clone(l.segments[n:])
	l.segments = slices.Clone(l.segments[:n])
	s := l.segments[n-1]
	shorter := *s
	l.mu.Unlock()
	slices.Reverse(superfluous)
	err := l.removeAll(superfluous)
	if err == nil {
		err = shorter.truncate(from)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil { // after another write, it would not be certain what a restart finds
		l.broken = errors.Join(err, errBroken)
		return l.broken
	}
	l.replacing = true
	s.ends = slices.Clip(shorter.ends) // readers may still use the old slice
	l.written++
	return nil
}
