package wal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

const (
	// stallLimit is how long a write may take before it counts as a fault. A large write may take
	// stallPerByte longer for each byte, so a disk with 1 MB/s is slow, but works.
	stallLimit   = 5 * time.Second
	stallPerByte = time.Microsecond
	// probeInterval is how often a node checks whether a write takes too long, and whether a disk
	// that has failed works again.
	probeInterval = 500 * time.Millisecond
	// probeMinBytes is the least free space with which a disk that was full is used again.
	probeMinBytes = 1 << 20
	probeFile     = "probe.tmp"
)

// Health records whether the disk works. The disk is faulty while it is full or a write has
// stalled, and after an error that leaves its state unknown.
type Health struct {
	dir  string
	fs   fileOps
	wake chan struct{} // capacity 1
	// closed when raft is about to stop, so that nothing waits for the disk any more
	closing chan struct{}
	reserve *diskspace.Reserve // may be nil
	broken  func() error       // returns why the log cannot be written any more

	mu  sync.Mutex
	err error // why the disk has failed
	// needsRestart is set once the disk works again, but the log cannot be written any more.
	needsRestart bool
	size         int // size of the largest write that has failed
	writes       map[*pendingWrite]struct{}
}

// pendingWrite is a write that is in progress.
type pendingWrite struct {
	watch clock.Stopwatch
	took  time.Duration // duration so far, without the time for which this process was suspended
	limit time.Duration
}

func newHealth(dir string, fs fileOps) *Health {
	return &Health{
		dir: dir, fs: fs, wake: make(chan struct{}, 1), closing: make(chan struct{}),
		writes: make(map[*pendingWrite]struct{}),
	}
}

// track calls fn, which writes about size bytes, and records the result.
func (h *Health) track(size int, fn func() error) error {
	w := &pendingWrite{limit: stallLimit + time.Duration(size)*stallPerByte}
	w.watch.Tick(0)
	h.mu.Lock()
	h.writes[w] = struct{}{}
	h.mu.Unlock()
	err := h.withReserve(size, fn)
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.writes, w)
	if err == nil || errors.Is(err, os.ErrClosed) {
		return err
	}
	if h.err == nil {
		syncx.Notify(h.wake)
	}
	h.err = err
	h.size = max(h.size, size)
	return err
}

// withReserve calls fn, which writes about size bytes. While the disk is full, withReserve releases
// ballast and calls fn again. The free space does not count, because the backlog changes it at any
// moment.
func (h *Health) withReserve(size int, fn func() error) error {
	err := fn()
	for diskspace.IsFull(err) && h.reserve != nil && h.reserve.Release(int64(size)) {
		err = fn()
	}
	return err
}

// Fault returns the current fault of the disk, or nil. A nil Health has none.
func (h *Health) Fault() error {
	if h == nil {
		return nil // in memory
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err != nil {
		return h.err
	}
	for w := range h.writes {
		w.took += w.watch.Tick(2 * probeInterval)
		if w.took >= w.limit {
			return fmt.Errorf("a write has been under way for %s", w.took.Round(time.Second))
		}
	}
	return nil
}

// hasFailed reports whether a write has failed, and the disk has not been found to work since.
func (h *Health) hasFailed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err != nil
}

// recheck clears the failure if there is enough space now.
func (h *Health) recheck() {
	h.mu.Lock()
	size := max(h.size, probeMinBytes)
	h.mu.Unlock()
	if h.NeedsRestart() || h.withReserve(size, func() error { return h.probe(size) }) != nil {
		return
	}
	broken := h.IsBroken()
	h.mu.Lock()
	defer h.mu.Unlock()
	if broken {
		h.needsRestart = true
		return
	}
	h.err = nil
	h.size = 0
}

// IsBroken reports whether this process cannot write the log any more, even if the disk works.
func (h *Health) IsBroken() bool { return h.broken() != nil }

// NeedsRestart reports whether the log is broken, and the disk has worked since.
func (h *Health) NeedsRestart() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.needsRestart
}

// probe tries to write size bytes.
func (h *Health) probe(size int) error {
	file, err := os.OpenFile(filepath.Join(h.dir, probeFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC,
		0o600)
	if err != nil {
		return err
	}
	err = h.fs.write(file, make([]byte, size), 0)
	if err == nil {
		err = h.fs.flush(file)
	}
	return errors.Join(err, file.Close(), os.Remove(file.Name()))
}

// monitoredLog is a diskLog that reports its faults to a Health.
type monitoredLog struct {
	*diskLog
	health *Health
}

var _ raft.LogStore = (*monitoredLog)(nil)

// GetLog implements raft.LogStore. raft panics if it cannot read an entry that it is about to
// apply. To prevent this, GetLog reports a fault and blocks until raft is about to stop. The node
// finds the damage when it is restarted.
func (l *monitoredLog) GetLog(index uint64, out *raft.Log) error {
	err := l.diskLog.GetLog(index, out)
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		// The entry may have been replaced by another one just now.
		err = l.getExclusive(index, out)
	}
	if err == nil || errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	l.markBroken(err)
	_ = l.health.track(0, func() error { return err }) // records the fault
	<-l.health.closing
	// Whatever raft does with this entry, no other node learns of it.
	*out = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// StoreLog implements raft.LogStore.
func (l *monitoredLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
//
// If raft has removed entries to replace them, it assumes that it has the new ones, and must not
// get an error. Then StoreLogs waits until the disk accepts them. In all other cases it returns an
// error, and raft stores the entries again later.
func (l *monitoredLog) StoreLogs(logs []*raft.Log) error {
	size := 0
	for _, log := range logs {
		size += len(log.Data) + len(log.Extensions)
	}
	for {
		err := l.health.track(size, func() error { return l.diskLog.StoreLogs(logs) })
		if err == nil || !l.isReplacing() || l.writable() != nil || !l.health.sleep() {
			return err
		}
	}
}

// DeleteRange implements raft.LogStore.
func (l *monitoredLog) DeleteRange(from, to uint64) error {
	return l.health.track(0, func() error { return l.diskLog.DeleteRange(from, to) })
}

// sleep waits for probeInterval. It returns false if raft is about to stop.
func (h *Health) sleep() bool {
	select {
	case <-time.After(probeInterval):
		return true
	case <-h.closing:
		return false
	}
}

// Watch calls changed with the fault when the disk stops working, and with nil when it works again.
// It calls it again when NeedsRestart becomes true. It returns when ctx ends.
func (h *Health) Watch(ctx context.Context, changed func(fault error)) {
	t := time.NewTicker(probeInterval)
	defer t.Stop()
	faulty, needsRestart := false, false
	for {
		fault := h.Fault()
		if faulty && h.hasFailed() {
			tried := make(chan struct{})
			go func() { // in the background, since the disk may never respond
				defer close(tried)
				h.recheck()
			}()
			select {
			case <-tried:
			case <-ctx.Done():
				return
			}
			fault = h.Fault()
		}
		if (fault != nil) != faulty || h.NeedsRestart() != needsRestart {
			faulty = fault != nil
			needsRestart = h.NeedsRestart()
			changed(fault)
		}
		select {
		case <-t.C:
		case <-h.wake:
		case <-ctx.Done():
			return
		}
	}
}
