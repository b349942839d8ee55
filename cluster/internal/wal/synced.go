package wal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync"
)

// syncedFile is in the directory of the segments. It has an index in 8 bytes, and the CRC-32C of
// these in 4 bytes. Earlier releases ignore it.
const syncedFile = "synced"

// syncedMark records up to which index the log is on the disk. A disk may write the later entries
// in any order, so after a power cut a hole among them is no damage.
//
// The mark is written after each sync of the log, and is not synced itself, which would double the
// number of syncs. So it is exact after a kill, and may be too low after a power cut. Damage above
// the mark counts as a lost end of the log. The mark is never too high.
type syncedMark struct {
	mu      sync.Mutex
	file    *os.File // nil if it could not be opened, as on a full disk
	path    string
	index   uint64
	written uint64   // the last entry that was written
	tail    *segment // the segment that has it; nil after a cut
	cuts    uint64   // how often entries were removed from the end
}

// open reads the mark in dir. A mark that is missing or damaged is 0.
func (m *syncedMark) open(dir string) {
	m.path = filepath.Join(dir, syncedFile)
	b, _ := os.ReadFile(m.path)
	if len(b) == 12 && crc32.Checksum(b[:8], castagnoli()) == binary.BigEndian.Uint32(b[8:]) {
		m.index = binary.BigEndian.Uint64(b)
	}
}

// write stores an index. The caller holds mu.
func (m *syncedMark) write(index uint64) (err error) {
	if m.file == nil {
		m.file, err = os.OpenFile(m.path, os.O_WRONLY|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
	}
	m.index = index
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 12), index)
	_, err = m.file.WriteAt(binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli())), 0)
	return err
}

// wrote records that the operating system has all entries of the last segment.
func (m *syncedMark) wrote(tail *segment) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.written = tail.last()
	m.tail = tail
}

// beginSync is called before a sync of a segment. The caller calls synced if that succeeds.
func (m *syncedMark) beginSync(s *segment) (synced func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	index, cuts, isTail := m.written, m.cuts, s == m.tail
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if isTail && cuts == m.cuts && index > m.index {
			_ = m.write(index) // the mark may be too low
		}
	}
}

// lower is called before the entries after an index are removed. It waits for the disk, because the
// entries that replace them are not synced yet.
func (m *syncedMark) lower(index uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cuts++
	m.tail = nil
	if m.index <= index {
		return nil
	}
	if m.write(index) == nil && m.file.Sync() == nil {
		return nil
	}
	// The disk may be full, and still lets the file be deleted.
	_ = m.closeFile()
	if err := os.Remove(m.path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	m.index = 0
	return syncDir(filepath.Dir(m.path))
}

// closeFile closes the file. The caller holds mu, or no other goroutine uses the mark.
func (m *syncedMark) closeFile() error {
	file := m.file
	m.file = nil
	if file == nil {
		return nil
	}
	return file.Close()
}
