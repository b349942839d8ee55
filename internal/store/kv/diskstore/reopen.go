package diskstore

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

// After a failed write nobody knows what is on the disk, so the database stops (filesystem.go). The
// store then opens the directory again, as a new process would, but keeps its lock. While the disk
// takes no writes, it opens it for reading, and looks each second whether that has changed.

const (
	// closeTimeout is how long a database that has stopped may take to close.
	closeTimeout = 5 * time.Second
	// maxAbandoned limits the databases that could not be closed. Each keeps its memory and its
	// descriptors until the process ends.
	maxAbandoned = 4
	probeFile    = "PROBE"
)

var errNeedsRestart = &errs.AdviceError{
	Err:  errors.New("pebble has crashed again and again"),
	Text: "the store cannot be opened again in this process" + errs.RestartBroker,
}

// reopen replaces a database that has stopped, or can only be read.
func (s *Store) reopen() {
	s.turn <- struct{}{}
	defer s.endTurn()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replaceDatabase(s.db.checkWritable())
	if err := s.db.openError; err != nil && s.db.readOnly == nil {
		s.replaceDatabase(err) // reading may still work
	}
}

// replaceDatabase closes the database and opens a new one, only for reading if there is a reason.
// The new one may have an openError. The caller has the turn, and holds mu.
func (s *Store) replaceDatabase(readOnly error) {
	old, cfg := s.db, s.cfg
	abandoned, _ := old.closeFiles() // the Commits that have returned are on the disk
	if abandoned {
		s.abandoned++
	}
	cfg.AcceptLoss = old.acceptsLoss
	s.db = lockedDatabase(old.dir, &cfg, old.lock)
	s.db.readOnly = readOnly
	if s.abandoned >= maxAbandoned {
		s.db.openError = errNeedsRestart
		return
	}
	s.db.openError = s.db.open(&cfg)
}

// needsReopen reports whether a new database may work better than this one.
func (d *database) needsReopen() bool {
	switch {
	case errors.Is(d.openError, errNeedsRestart):
		return false
	case d.openError != nil, d.fs.failed.Err() != nil:
		return true
	}
	return d.readOnly != nil && d.checkWritable() == nil
}

// checkWritable tries whether the disk has space, and takes a new file.
func (d *database) checkWritable() error {
	if err := d.checkRoomToOpen(); err != nil {
		return err
	}
	disk := d.fs.FS
	name := filepath.Join(d.dir, probeFile)
	f, err := disk.Create(name, "")
	if err != nil {
		return err
	}
	defer func() { _ = disk.Remove(name) }() // the next probe replaces it
	_, err = f.Write([]byte{0})
	if err == nil && !d.fs.noSync {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// withAdvice adds to the error of a Commit what an operator should do. A full disk has no advice,
// because the broker goes on serving the clients that empty their queues.
func withAdvice(err error) error {
	errno, bySystem := errors.AsType[syscall.Errno](err)
	var text string
	switch {
	case err == nil, diskspace.IsFull(err), errors.Is(err, errNeedsRestart):
		return err
	case errors.Is(err, ErrDamaged):
		text = "the store is damaged, and a restart does not help: " + damageAdvice
	case lacksDescriptors(err):
		text = "the store has no free file descriptor: raise the limit of open files; " +
			"it goes on by itself when it gets one"
	case bySystem:
		text = fmt.Sprintf("the store cannot write (%v): check its disk; "+
			"it goes on by itself when that works", errno)
	default:
		return err
	}
	return &errs.AdviceError{Err: err, Text: text}
}
