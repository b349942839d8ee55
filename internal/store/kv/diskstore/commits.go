package diskstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
)

// pebble takes a damaged end of a log or of its manifest for the result of a crash, and drops it
// silently. So each Commit has a number. It writes a key with that number, and deletes the key of
// the Commit before. If Commits are lost in the middle, two such keys remain. If the last ones are
// lost, the file COMMITS has a greater number. That file is not synced: it is exact after the
// process was killed, and some seconds old after a crash of the machine.

const (
	formatFile  = "FORMAT"
	commitsFile = "COMMITS"
	// The formats 1 and 2 were files of bbolt; see package boltfile.
	format     = 3
	formatText = "shoal store, format %d\n"
	// verifiedBytes is how much Open reads. Damage in the rest is found when that is read.
	verifiedBytes = 32 << 20
)

func commitKey(n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{kindCommit}, n) }

func commitsRecord(n uint64) []byte {
	b := binary.BigEndian.AppendUint64(nil, n)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// createFiles writes FORMAT and COMMITS. pebble syncs the directory.
func (d *database) createFiles() error {
	for name, content := range map[string][]byte{
		formatFile: fmt.Appendf(nil, formatText, format), commitsFile: commitsRecord(0),
	} {
		f, err := d.fs.Create(filepath.Join(d.dir, name), "")
		if err != nil {
			return err
		}
		_, err = f.Write(content)
		if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

func checkFormat(dir string) error {
	text, err := os.ReadFile(filepath.Join(dir, formatFile))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("it is a directory without the file %s: no store, or %w; "+
			"for a new store, give an empty directory or a path that does not exist yet", formatFile, ErrDamaged)
	} else if err != nil {
		return err
	}
	version := 0
	if _, err := fmt.Sscanf(string(text), formatText, &version); err != nil || version < format {
		return fmt.Errorf("%w: %s has no version; %s", ErrDamaged, formatFile, damageAdvice)
	}
	if version > format {
		return fmt.Errorf("%w: the store has format %d, and this program knows %d; "+
			"use the program that wrote it", ErrNewerFormat, version, format)
	}
	return nil
}

// verify checks that no Commit is missing, and that the first entries can be read.
func (d *database) verify(cfg *Config) error {
	db := d.pebble
	keys := 0
	if err := each(db, []byte{kindCommit}, []byte{kindCommit + 1}, func(it *pebble.Iterator) bool {
		garbage, _ := binary.Varint(it.Value())
		d.garbage.Store(garbage)
		d.last = binary.BigEndian.Uint64(it.Key()[1:])
		keys++
		return true
	}); err != nil || cfg.AcceptLoss {
		return err
	}
	hasFirst := false
	if err := each(db, []byte{kindFirst}, nil, func(*pebble.Iterator) bool {
		hasFirst = true
		return false
	}); err != nil {
		return err
	}
	record, err := os.ReadFile(filepath.Join(d.dir, commitsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	returned := binary.BigEndian.Uint64(append(bytes.Clone(record), make([]byte, 8)...))
	var lost string
	switch {
	case !bytes.Equal(record, commitsRecord(returned)):
		lost = commitsFile + " cannot be read, so the last commit may be missing"
	case d.last < returned:
		lost = fmt.Sprintf("the last %d of %d commits are missing", returned-d.last, returned)
	case keys > 1 || !hasFirst:
		lost = "earlier commits are missing"
	case cfg.Backlog: // its user reads what it needs
		return nil
	default:
		left := verifiedBytes
		return each(db, nil, nil, func(it *pebble.Iterator) bool {
			left -= len(it.Key()) + len(it.Value()) + 256 // small entries take time too
			return left > 0
		})
	}
	if cfg.Backlog { // a node of a cluster copies its data from the others
		return fmt.Errorf("%w: %s", ErrDamaged, lost)
	}
	return fmt.Errorf("%w: %s; %s, or accept the loss with WithAcceptLoss (-accept-loss)",
		ErrDamaged, lost, damageAdvice)
}

// resume makes the database that verify has checked ready for the next Commit.
func (d *database) resume(acceptLoss bool) (err error) {
	if acceptLoss {
		b := d.pebble.NewBatch()
		if err := errors.Join(b.DeleteRange(commitKey(0), commitKey(d.last), nil),
			b.Set([]byte{kindFirst}, nil, nil), b.Commit(pebble.Sync), b.Close()); err != nil {
			return err
		}
	}
	d.commits, err = os.OpenFile(filepath.Join(d.dir, commitsFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil && acceptLoss {
		err = errors.Join(d.commits.Truncate(0), d.noteCommit())
	}
	return err
}

// number gives a batch the number of the next Commit.
func (d *database) number(b *pebble.Batch) error {
	return errors.Join(b.Delete(commitKey(d.last), nil),
		b.Set(commitKey(d.last+1), binary.AppendVarint(nil, d.garbage.Load()), nil))
}

func (d *database) noteCommit() error {
	return d.fs.write(use{urgent: true}, 0, func() error {
		_, err := d.commits.WriteAt(commitsRecord(d.last), 0)
		return err
	})
}
