package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/base/codec"
)

// A segment is a file with consecutive entries of raft's log. It starts with segmentMagic and the
// index of its first entry in 8 bytes. Each entry consists of its length in 4 bytes, the CRC-32C of
// the rest in 4 bytes, and then version, type, term, time, extensions and data.
//
// The name of a segment is its first index. Entries are only appended at its end, and removed from
// there.
type segment struct {
	file  *os.File
	path  string
	first uint64
	ends  []int64 // position at which each entry ends
	fs    fileOps
}

const (
	segmentMagic     = "shoallg1"
	segmentHeader    = int64(len(segmentMagic)) + 8
	segmentSuffix    = ".log"
	recordHeader     = 8
	logRecordVersion = 1
)

// These are the faults that the end of the last segment may have after a crash.
var (
	// errTorn means that the end is incomplete. A crash has interrupted a write, a power cut has
	// left a hole in what was not synced, or the file has lost its end. The node may have
	// acknowledged the entries.
	errTorn = errors.New("incomplete entry")
	// errChecksum means that the last entry has its full length but the wrong contents. The reason
	// may be that the machine lost its power before the entry was on the disk, or damage. The node
	// may have acknowledged the entry.
	errChecksum = errors.New("the last entry has a wrong checksum")
)

// castagnoli returns the table for CRC-32C. MakeTable caches it.
func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// createSegment creates an empty segment. It replaces a file that a crash has left.
func createSegment(dir string, first uint64, fs fileOps) (*segment, error) {
	s := &segment{
		fs: fs, path: filepath.Join(dir, fmt.Sprintf("%020d%s", first, segmentSuffix)),
		first: first,
	}
	var err error
	s.file, err = os.OpenFile(s.path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	err = fs.write(s.file, binary.BigEndian.AppendUint64([]byte(segmentMagic), first), 0)
	if err == nil {
		err = fs.flushDir(dir)
	}
	if err != nil {
		return nil, errors.Join(err, s.remove())
	}
	return s, nil
}

// segmentIndex returns the first index of the segment with this name.
func segmentIndex(name string) (uint64, bool) {
	digits, ok := strings.CutSuffix(name, segmentSuffix)
	first, err := strconv.ParseUint(digits, 10, 64)
	return first, ok && err == nil
}

// openSegment opens a segment and finds its entries. If only the end is wrong, the error is errTorn
// or errChecksum, and the segment has the entries before that. synced is an index up to which the
// log has been on the disk. openSegment reads the file into buf.
func openSegment(path string, first, synced uint64, fs fileOps, buf *bytes.Buffer,
) (*segment, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	s := &segment{file: f, path: path, first: first, fs: fs}
	info, err := f.Stat()
	if err == nil {
		buf.Reset()
		buf.Grow(int(info.Size()) + bytes.MinRead)
		_, err = buf.ReadFrom(f)
	}
	if err == nil {
		err = s.scan(buf.Bytes(), synced)
	}
	if err != nil && !isBadTail(err) {
		return nil, errors.Join(err, f.Close())
	}
	return s, err
}

// isBadTail reports whether an error of openSegment is about the end of the segment, which can be
// removed.
func isBadTail(err error) bool { return errors.Is(err, errTorn) || errors.Is(err, errChecksum) }

func (s *segment) scan(data []byte, synced uint64) error {
	switch {
	case allZero(data) || len(data) < int(segmentHeader):
		return errTorn
	case s.first > synced && allZero(data[:segmentHeader]): // it is synced with the first entry
		return errTorn
	case string(data[:len(segmentMagic)]) != segmentMagic ||
		binary.BigEndian.Uint64(data[len(segmentMagic):]) != s.first:
		return &damageError{s.path, "its head is not that of the segment that it is named after"}
	}
	at := int(segmentHeader)
	for at < len(data) {
		n, err := checkRecord(data[at:])
		if err != nil {
			return s.classifyBadRecord(data, at, synced, err)
		}
		at += n
		s.ends = append(s.ends, int64(at))
	}
	return nil
}

// classifyBadRecord returns the error for a bad record at a position. It is damage if the record
// was synced and a valid one follows, and otherwise an interrupted write at the end.
func (s *segment) classifyBadRecord(data []byte, at int, synced uint64, err error) error {
	if findRecord(data[at+1:]) >= 0 {
		if s.last() >= synced {
			return errTorn
		}
		return &damageError{s.path, fmt.Sprintf("entry %d, at byte %d, has a wrong checksum, although valid entries follow", s.last()+1, at)}
	}
	if allZero(data[at:]) {
		return errTorn
	}
	return err
}

func allZero(b []byte) bool {
	for _, c := range b {
		if c != 0 {
			return false
		}
	}
	return true
}

// checkRecord returns the size of the record at the start of b. The error is errTorn if the record
// is longer than b, and errChecksum if its contents are wrong.
func checkRecord(b []byte) (int, error) {
	if len(b) < recordHeader {
		return 0, errTorn
	}
	size := int(binary.BigEndian.Uint32(b))
	switch {
	case size == 0 || size > MaxRecord:
		return 0, errChecksum
	case size > len(b)-recordHeader:
		return 0, errTorn
	}
	body := b[recordHeader : recordHeader+size]
	if crc32.Checksum(body, castagnoli()) != binary.BigEndian.Uint32(b[4:]) {
		return 0, errChecksum
	}
	return recordHeader + size, nil
}

// findRecord returns the position of the next valid record in b, -1 if there is none. It calculates
// the checksum only where the lengths of all parts fit, because b may have many megabytes.
func findRecord(b []byte) int {
	for at := 0; at+recordHeader+1 < len(b); at++ {
		body := b[at+recordHeader:]
		size := int(binary.BigEndian.Uint32(b[at:]))
		if body[0] != logRecordVersion || body[1] > byte(raft.LogConfiguration) ||
			size > len(body) || !isLogRecord(body[:size]) {
			continue
		}
		if _, err := checkRecord(b[at:]); err == nil {
			return at
		}
	}
	return -1
}

// isLogRecord reports whether b has the parts of a record, and nothing after them.
func isLogRecord(b []byte) bool {
	r := codec.NewReader(b)
	_ = r.Byte()
	_ = r.Byte()
	_ = r.Uint()
	_ = r.Uint()                // version, type, term, time
	_, _ = r.Bytes(), r.Bytes() // extensions, data
	return r.Err() == nil && !r.More()
}

// readRecord reads one record into buf, or into new memory, and returns its body. The error is
// io.EOF if there is no record, and errTorn if it is incomplete.
func readRecord(r io.Reader, buf []byte) ([]byte, error) {
	var head [recordHeader]byte
	switch n, err := io.ReadFull(r, head[:]); {
	case errors.Is(err, io.EOF) && n == 0:
		return nil, io.EOF
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errTorn
	case err != nil:
		return nil, err
	}
	size := binary.BigEndian.Uint32(head[:])
	if size == 0 || size > MaxRecord {
		return nil, errTorn
	}
	if int(size) > cap(buf) {
		buf = make([]byte, size)
	}
	buf = buf[:size]
	switch _, err := io.ReadFull(r, buf); {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errTorn
	case err != nil:
		return nil, err
	}
	if crc32.Checksum(buf, castagnoli()) != binary.BigEndian.Uint32(head[4:]) {
		return nil, errTorn
	}
	return buf, nil
}

// MaxRecord is the size of the largest record in bytes. A greater length is read as damage.
const MaxRecord = 120 << 20

func (s *segment) size() int64 {
	if len(s.ends) == 0 {
		return segmentHeader
	}
	return s.ends[len(s.ends)-1]
}

// last returns the index of the last entry, or first-1 if there is none.
func (s *segment) last() uint64 { return s.first + uint64(len(s.ends)) - 1 }

// bounds returns the positions at which an entry starts and ends.
func (s *segment) bounds(index uint64) (from, to int64) {
	i := index - s.first
	from = segmentHeader
	if i > 0 {
		from = s.ends[i-1]
	}
	return from, s.ends[i]
}

// append writes entries at the end. If this fails, the segment is as before, or the error is also
// errBroken.
func (s *segment) append(logs []*raft.Log) error {
	var buf []byte
	ends := make([]int64, 0, len(logs))
	at := s.size()
	for _, log := range logs {
		buf = appendRecord(buf, log)
		ends = append(ends, at+int64(len(buf)))
	}
	if err := s.fs.write(s.file, buf, at); err != nil {
		if cut := s.file.Truncate(at); cut != nil {
			return errors.Join(err, cut, errBroken)
		}
		return err
	}
	s.ends = append(s.ends, ends...)
	return nil
}

// truncate removes the entries from an index on, and waits for the disk.
func (s *segment) truncate(from uint64) error {
	ends := s.ends[:from-s.first]
	size := segmentHeader
	if len(ends) > 0 {
		size = ends[len(ends)-1]
	}
	if err := s.file.Truncate(size); err != nil {
		return err
	}
	s.ends = ends
	return s.fs.flush(s.file)
}

func (s *segment) remove() error { return errors.Join(s.file.Close(), os.Remove(s.path)) }

func appendRecord(b []byte, log *raft.Log) []byte {
	at := len(b)
	b = append(b, make([]byte, recordHeader)...)
	b = appendLogRecord(b, log)
	body := b[at+recordHeader:]
	binary.BigEndian.PutUint32(b[at:], uint32(len(body)))
	binary.BigEndian.PutUint32(b[at+4:], crc32.Checksum(body, castagnoli()))
	return b
}

func appendLogRecord(b []byte, log *raft.Log) []byte {
	b = append(b, logRecordVersion, byte(log.Type))
	b = codec.AppendUint(b, log.Term)
	var at int64
	if !log.AppendedAt.IsZero() {
		at = log.AppendedAt.UnixNano()
	}
	b = codec.AppendUint(b, uint64(at))
	b = codec.AppendBytes(b, log.Extensions)
	return codec.AppendBytes(b, log.Data)
}

func readLogRecord(b []byte, out *raft.Log) error {
	r := codec.NewReader(b)
	if v := r.Byte(); v != logRecordVersion {
		return fmt.Errorf("version %d: %w", v, codec.ErrMalformed)
	}
	*out = raft.Log{Type: raft.LogType(r.Byte()), Term: r.Uint()}
	if at := r.Uint(); at != 0 {
		out.AppendedAt = time.Unix(0, int64(at))
	}
	out.Extensions = clone(r.Bytes())
	out.Data = clone(r.Bytes())
	return r.Err()
}

// clone returns a copy of b, nil if b is empty.
func clone(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return append([]byte{}, b...)
}

// fileOps writes the files of the log: through the operating system, or with faults in tests.
type fileOps struct {
	write func(f *os.File, b []byte, at int64) error
	// flush waits until everything that was written to a file is on the disk.
	flush func(f *os.File) error
}

// newFileOps returns the operations for the operating system's files, on a disk that may have
// faults.
func newFileOps(disk faults.Disk) fileOps {
	cache, _ := disk.(faults.Cache)
	return fileOps{
		write: func(f *os.File, b []byte, at int64) error {
			if cache != nil {
				cache.Dirty(f.Name(), at)
			}
			room, err := disk.Write(len(b))
			if err != nil {
				_, werr := f.WriteAt(b[:room], at)
				return errors.Join(&os.PathError{Op: "write", Path: f.Name(), Err: err}, werr)
			}
			_, err = f.WriteAt(b, at)
			return err
		},
		flush: func(f *os.File) error {
			if err := disk.Sync(); err != nil {
				return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
			}
			if cache != nil { // it decides what a power cut loses, so the real disk need not wait
				cache.Clean(f.Name())
				return nil
			}
			return f.Sync()
		},
	}
}

// flushDir waits until the entries of a directory are on the disk.
func (m fileOps) flushDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(m.flush(d), d.Close())
}
