package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/migrate/boltfile"
)

// An earlier version stored the votes in a bbolt file, and the one before that also the log.
const boltFile = "raft.db"

// migrateBolt moves what an earlier version has stored in dir to the present files. It may be
// interrupted at any moment, and then called again.
func migrateBolt(dir string, v *votes, to *diskLog) error {
	path := filepath.Join(dir, boltFile)
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	isFirst := true
	err := boltfile.ReadRaft(path, func(key, record []byte) error {
		if isFirst { // an earlier attempt may have been interrupted
			isFirst = false
			if err := to.DeleteRange(0, to.last()); err != nil {
				return err
			}
		}
		entry := new(raft.Log)
		if len(key) != 8 || readLogRecord(record, entry) != nil {
			return codec.ErrMalformed
		}
		entry.Index = binary.BigEndian.Uint64(key)
		return to.StoreLog(entry)
	}, v.Set)
	if err := errors.Join(err, to.Sync()); err != nil {
		return fmt.Errorf("moving what is in %s of an earlier version: %w", path, err)
	}
	return os.Remove(path)
}
