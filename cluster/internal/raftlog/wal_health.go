package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// stallLimit is how long a write may take before the node keeps apart from raft. A large write
	// may take stallPerByte longer for each byte, so a disk with 1 MB/s is slow, but works.
	stallLimit   = 5 * time.Second
	stallPerByte = time.Microsecond
	// probeInterval is how often a node checks whether a write takes too long, and whether a disk
	// that has failed works again.
	probeInterval = 500 * time.Millisecond
	// probeMinBytes is the least free space with which a disk that was full is used again.
	probeMinBytes = 1 << 20
	probeFile     = "probe.tmp"
)

// Health records whether the disk works. A node whose disk is full, or does not respond, keeps
// apart from raft, as if it were lost: another node becomes the leader, and others serve its
// clients, because it asks for no lease. It returns by itself when its disk works again.
type Health struct {
	dir  string
	fs   fileOps
	wake chan struct{} // capacity 1
	// closed when raft is about to stop, so that nothing waits for the disk any more
	closing chan struct{}
	broken  func() error // returns why the log cannot be written any more

	mu     sync.Mutex
	err    error // why the disk has failed
	size   int   // size of the largest write that has failed
	writes map[*pendingWrite]struct{}
}

// pendingWrite is a write that is in progress.
type pendingWrite struct {
	watch stopwatch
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
func (f *Health) track(size int, fn func() error) error {
	w := &pendingWrite{limit: stallLimit + time.Duration(size)*stallPerByte}
	w.watch.tick(0)
	f.mu.Lock()
	f.writes[w] = struct{}{}
	f.mu.Unlock()
	err := fn()
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.writes, w)
	if err == nil || errors.Is(err, os.ErrClosed) {
		return err
	}
	if f.err == nil {
		select {
		case f.wake <- struct{}{}:
		default:
		}
	}
	f.err, f.size = err, max(f.size, size)
	return err
}

// Fault returns the current fault of the disk, nil if there is none.
func (f *Health) Fault() error {
	if f == nil {
		return nil // in memory
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil {
		return f.err
	}
	for w := range f.writes {
		if w.took += w.watch.tick(2 * probeInterval); w.took >= w.limit {
			return fmt.Errorf("a write has been under way for %s", w.took.Round(time.Second))
		}
	}
	return nil
}

// hasFailed reports whether a write has failed, and the disk has not been found to work since.
func (f *Health) hasFailed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err != nil
}

// recheck clears the failure if there is enough space now.
func (f *Health) recheck() {
	f.mu.Lock()
	size := max(f.size, probeMinBytes)
	f.mu.Unlock()
	if f.broken() != nil || f.probe(size) != nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err, f.size = nil, 0
}

// probe tries to write size bytes.
func (f *Health) probe(size int) error {
	file, err := os.OpenFile(filepath.Join(f.dir, probeFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC,
		0o600)
	if err != nil {
		return err
	}
	err = f.fs.write(file, make([]byte, size), 0)
	if err == nil {
		err = f.fs.flush(file)
	}
	return errors.Join(err, file.Close(), os.Remove(file.Name()))
}

// monitoredLog is a diskLog that reports its faults to a fitness.
type monitoredLog struct {
	*diskLog
	health *Health
}

var _ raft.LogStore = (*monitoredLog)(nil)

// GetLog implements raft.LogStore. raft panics if it cannot read an entry that it is about to
// apply. To prevent this, a node whose disk has lost an entry keeps apart and applies nothing more.
// It finds the damage when it is restarted.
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

// sleep waits before the next attempt. It returns false if raft is about to stop.
func (f *Health) sleep() bool {
	select {
	case <-time.After(probeInterval):
		return true
	case <-f.closing:
		return false
	}
}
