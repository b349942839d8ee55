package diskstore

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// pebble panics while it reports a file of values that it cannot open, or a damaged block in one
// that it rewrites. That may be on its own goroutines. So the fileSystem checks these first, and
// returns an error that pebble takes for an ordinary failure of the system.

const (
	valuesSuffix = ".blob"
	// rewriteCategory is that of the file that pebble creates before it reads the one to rewrite.
	// It rewrites one file at a time.
	rewriteCategory = "pebble-blob-file-rewrite"
)

func (f *fileSystem) Open(name string, opts ...vfs.OpenOption) (file vfs.File, err error) {
	switch {
	case f.failed.Err() != nil: // the file may only seem to have been written
		err = ErrStopped
	case strings.HasSuffix(name, valuesSuffix):
		file, err = f.openValues(name, false, opts...)
	default:
		file, err = f.FS.Open(name, opts...)
	}
	if errors.Is(err, ErrStopped) || lacksDescriptors(err) {
		time.Sleep(fullPause) // pebble begins a merge again at once
	}
	return file, err
}

// checkRewrite verifies the file that pebble is about to rewrite.
func (f *fileSystem) checkRewrite() error {
	file, err := f.openValues(*f.rewriting.Load(), true)
	if err != nil {
		return err
	}
	return file.Close()
}

// openValues opens a file of values. It verifies its end, and perhaps its blocks.
func (f *fileSystem) openValues(name string, withBlocks bool, opts ...vfs.OpenOption,
) (vfs.File, error) {
	file, err := f.FS.Open(name, opts...)
	if err == nil {
		err = readValues(file, withBlocks)
		if err == nil {
			return file, nil
		}
		_ = file.Close() // it was only read
	}
	if !errors.Is(asDamage(err), ErrDamaged) {
		return nil, err
	}
	f.damaged.Store(true)
	// pebble must not find its own error in the result.
	return nil, fmt.Errorf("%w: %s: %s; %s", ErrDamaged, filepath.Base(name), err.Error(),
		damageAdvice)
}

func readValues(file vfs.File, withBlocks bool) error {
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return err
	}
	ctx := context.Background()
	r, err := blob.NewFileReader(ctx, readable, blob.FileReaderOptions{})
	if err != nil || !withBlocks {
		return err
	}
	index, err := r.ReadIndexBlock(ctx, block.NoReadEnv, nil)
	if err != nil {
		return err
	}
	defer index.Release()
	// The index has the offset of each block, and the end of the last one.
	const headerSize, offsetsColumn = 4, 1
	columns := colblk.DecodeBlock(index.BlockData(), headerSize)
	offsets := colblk.DecodeColumn(&columns, offsetsColumn, columns.Rows()+1, colblk.DataTypeUint,
		colblk.DecodeUnsafeUints)
	for i := range columns.Rows() {
		from, end := offsets.At(i), offsets.At(i+1)-block.TrailerLen
		values, err := r.ReadValueBlock(ctx, block.NoReadEnv, nil,
			block.Handle{Offset: from, Length: end - from})
		if err != nil {
			return err
		}
		values.Release()
	}
	return nil
}
