package backup

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
)

// source is a backup that is read once from its start, and then again in any order.
type source struct {
	io.Reader
	again  io.ReaderAt
	copy   *os.File // nil if the caller's reader can be read again
	failed error    // why the copy could not be written
}

func newSource(r io.Reader, dir string) (*source, error) {
	if file, ok := r.(interface {
		io.ReaderAt
		io.Seeker
	}); ok {
		if start, err := file.Seek(0, io.SeekCurrent); err == nil { // a pipe cannot
			again := io.NewSectionReader(file, start, math.MaxInt64-start)
			return &source{Reader: r, again: again}, nil
		}
	}
	file, err := os.CreateTemp(dir, "restore-*.tmp")
	if err != nil {
		return nil, noCopy(err)
	}
	_ = os.Remove(file.Name()) // so that a crash leaves nothing; Windows refuses it
	s := &source{again: file, copy: file}
	s.Reader = io.TeeReader(r, s)
	return s, nil
}

const withoutCopy = "a server that starts with -restore FILE needs no copy"

func noCopy(err error) error {
	return fmt.Errorf("shoal: nothing was restored, because a restore needs space for a copy of the "+
		"backup (%s): %w", withoutCopy, err)
}

// diskFull explains the error of a store that has run out of space. The copy is deleted before
// anybody can look at the disk, which then seems to have space.
func (s *source) diskFull(err error) error {
	if s.copy == nil {
		return fmt.Errorf("the disk is full: %w", err)
	}
	return fmt.Errorf("the disk is full while %s has a copy of the backup (%s): %w",
		filepath.Dir(s.copy.Name()), withoutCopy, err)
}

// Write adds to the copy.
func (s *source) Write(p []byte) (int, error) {
	n, err := s.copy.Write(p)
	if err != nil {
		s.failed = noCopy(err)
	}
	return n, err
}

func (s *source) close() {
	if s.copy != nil {
		_ = errors.Join(s.copy.Close(), os.Remove(s.copy.Name())) // it is usually gone
	}
}
