package wal

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

// fullDisk is a disk that can be full. It then writes half of the data and returns an error.
type fullDisk struct{ full atomic.Bool }

func (d *fullDisk) Write(size int) (int, error) {
	if d.full.Load() {
		return size / 2, syscall.ENOSPC
	}
	return size, nil
}

func (d *fullDisk) Sync() error { return nil }

func openMonitored(t *testing.T, d faults.Disk) *monitoredLog {
	t.Helper()
	dir := t.TempDir()
	fs := newFileOps(d)
	l, _, err := openDiskLog(filepath.Join(dir, logDir), fs, nil, needsSync)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	f := newHealth(dir, fs)
	f.broken = l.writable
	return &monitoredLog{l, f}
}

// If the disk is full, StoreLogs returns an error and the entries are not in the log. They are
// accepted when there is space again. Until a test write succeeds, the node reports the fault.
func TestFullDiskRefusesEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := new(fullDisk)
		l := openMonitored(t, d)
		require.NoError(t, l.StoreLogs(entriesAt(1, 5)))
		d.full.Store(true)
		require.ErrorIs(t, l.StoreLogs(entriesAt(6, 2)), syscall.ENOSPC)
		requireLog(t, l.diskLog, entriesAt(1, 5), nil)
		require.ErrorIs(t, l.health.Fault(), syscall.ENOSPC)
		l.health.recheck()
		require.ErrorIs(t, l.health.Fault(), syscall.ENOSPC)
		d.full.Store(false)
		l.health.recheck()
		require.NoError(t, l.health.Fault())
		require.NoFileExists(t, filepath.Join(l.health.dir, probeFile))
		require.NoError(t, l.StoreLogs(entriesAt(6, 2)))
		requireLog(t, l.diskLog, entriesAt(1, 7), nil)
	})
}

// A full disk is no fault while there is ballast, whatever the free space is a moment after the
// write: the backlog frees space and takes it again while it compacts.
func TestFullDiskUsesTheBallast(t *testing.T) {
	for name, write := range map[string]func(*monitoredLog) error{
		"entries": func(l *monitoredLog) error { return l.StoreLogs(entriesAt(1, 2)) },
		"probe": func(l *monitoredLog) error {
			l.health.err = syscall.ENOSPC
			l.health.recheck()
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := new(fullDisk)
			l := openMonitored(t, d)
			l.health.reserve = diskspace.New(l.health.dir, diskspace.Sizes{OneIn: 4, Ballast: 4 << 20})
			l.health.reserve.Restore()
			ballast := filepath.Join(l.health.dir, diskspace.FileName)
			plain := l.fs.write
			l.fs.write = func(f *os.File, b []byte, at int64) error {
				info, err := os.Stat(ballast)
				require.NoError(t, err)
				d.full.Store(info.Size() == 4<<20)
				return plain(f, b, at)
			}
			l.health.fs = l.fs
			require.NoError(t, write(l))
			require.NoError(t, l.health.Fault())
			info, err := os.Stat(ballast)
			require.NoError(t, err)
			require.Greater(t, info.Size(), int64(2<<20), "the rest is kept")
		})
	}
}

// raft removes entries and stores others in their place. It does not handle an error there, so
// StoreLogs waits until the disk has space instead of failing.
func TestReplacedEntriesWaitForRoom(t *testing.T) {
	for name, from := range map[string]uint64{"end": 4, "all": 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := new(fullDisk)
				l := openMonitored(t, d)
				require.NoError(t, l.StoreLogs(entriesAt(1, 5)))
				d.full.Store(true)
				require.NoError(t, l.DeleteRange(from, 5))
				stored := make(chan error, 1)
				go func() { stored <- l.StoreLogs(entriesAt(from, 9)) }()
				time.Sleep(time.Hour)
				select {
				case err := <-stored:
					require.Fail(t, "it did not wait", "%v", err)
				default:
				}
				require.Error(t, l.health.Fault())
				d.full.Store(false)
				require.NoError(t, <-stored)
				requireLog(t, l.diskLog, entriesAt(1, from+8), nil)
				d.full.Store(true)
				require.ErrorIs(t, l.StoreLogs(entriesAt(from+9, 1)), syscall.ENOSPC,
					"nothing is owed any more")
			})
		})
	}
}

// After an I/O error the log stays unusable, even if the disk has space.
func TestBrokenLogStaysBroken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := openMonitored(t, faults.SoundDisk{})
		require.NoError(t, l.StoreLogs(entriesAt(1, 2)))
		l.fs.flush = func(*os.File) error { return syscall.EIO }
		stable := entryAt(3, 1, payload(true))
		require.ErrorIs(t, l.StoreLogs([]*raft.Log{stable}), syscall.EIO)
		l.health.recheck()
		require.Error(t, l.health.Fault())
	})
}

// If a write takes long because the process was suspended, the disk is not reported as slow. If it
// takes long while the process runs, the disk is reported.
func TestSuspendedProcessIsNotASlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newHealth("", fileOps{})
		over := make(chan struct{})
		go func() { _ = f.track(1, func() error { <-over; return nil }) }() // nil
		synctest.Wait()
		require.NoError(t, f.Fault())
		time.Sleep(time.Hour)
		require.NoError(t, f.Fault())
		began := time.Now()
		for f.Fault() == nil {
			time.Sleep(probeInterval)
		}
		require.InDelta(t, stallLimit, time.Since(began), float64(2*probeInterval))
		close(over)
		synctest.Wait()
		require.NoError(t, f.Fault())
	})
}

// If an entry cannot be read while raft is running, the process does not end. The read waits, and
// the node reports the fault.
func TestUnreadableEntry(t *testing.T) {
	l := openMonitored(t, faults.SoundDisk{})
	require.NoError(t, l.StoreLogs(entriesAt(1, 3)))
	f, err := os.OpenFile(l.tail().path, os.O_RDWR, 0)
	require.NoError(t, err)
	from, _ := l.tail().bounds(2)
	_, err = f.WriteAt([]byte{0xff}, from+recordHeader+3)
	require.NoError(t, err)
	require.NoError(t, f.Close())
	read := make(chan error)
	var e raft.Log
	go func() { read <- l.GetLog(2, &e) }()
	for l.health.Fault() == nil {
		select {
		case err := <-read:
			t.Fatal("it was read: ", err)
		default:
		}
	}
	l.health.recheck()
	require.Error(t, l.health.Fault(), "it does not get well by itself")
	close(l.health.closing)
	require.NoError(t, <-read)
	require.Equal(t, raft.LogNoop, e.Type)
}
