package badger

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"google.golang.org/protobuf/proto"
)

// badger ends the process if the end of a table is damaged, and perhaps also if a block is damaged.
// Therefore this package verifies their checksums: before badger opens them those of the ends and
// of the first blocks, and afterwards the rest.

// checkedAtOpen is the size of the tables whose blocks Open reads.
const checkedAtOpen = 64 << 20

// logHeader is the size of the header of a log in bytes.
const logHeader = 20

// checkFiles verifies the tables and checks the sizes of the logs. It deletes empty logs, which
// exist if the process was killed while it created them, because badger cannot open a log without a
// header. It returns the tables of which it has read only the end.
func checkFiles(dir string, opt badger.Options) (unchecked []string, err error) {
	tables, err := listTables(dir, opt)
	if err != nil {
		return nil, damaged(badger.ManifestFilename, err)
	}
	newest := uint64(0)
	left := int64(checkedAtOpen)
	for id := range tables {
		path := table.NewFilename(id, dir)
		if left <= 0 {
			unchecked = append(unchecked, path)
		}
		version, size, err := checkTable(path, left > 0)
		if err != nil {
			return nil, damaged(filepath.Base(path), err)
		}
		newest = max(newest, version)
		left -= size
	}
	if err := checkUnlisted(dir, tables, newest); err != nil {
		return nil, damaged(badger.ManifestFilename, err)
	}
	return unchecked, checkLogs(dir)
}

// checkRest verifies the blocks of tables while the store is open.
func (s *Store) checkRest(ctx context.Context, paths []string) {
	for i := 0; i < len(paths) && ctx.Err() == nil; i++ {
		_, _, err := checkTable(paths[i], true)
		// badger empties a table that it has merged, and then deletes it.
		if info, missing := os.Stat(paths[i]); err != nil && missing == nil && info.Size() > 0 &&
			!errors.As(err, new(*fs.PathError)) {
			s.fail(damaged(filepath.Base(paths[i]), err))
			return
		}
	}
}

func checkLogs(dir string) error {
	for _, pattern := range []string{"*.mem", "*.vlog"} {
		logs, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil {
			return err
		}
		for _, path := range logs {
			info, err := os.Stat(path)
			if err != nil {
				return err
			}
			switch size := info.Size(); {
			case size == 0:
				if err := os.Remove(path); err != nil {
					return err
				}
			case size < logHeader:
				return damaged(filepath.Base(path), fmt.Errorf("it has only %d bytes", size))
			}
		}
	}
	return nil
}

func damaged(file string, err error) error {
	return fmt.Errorf("%w: %s: %w; %s", ErrDamaged, file, err, advice)
}

// listTables returns the tables in the manifest. Other tables are left over from a crash, and
// badger deletes them.
func listTables(dir string, opt badger.Options) (map[uint64]badger.TableManifest, error) {
	f, err := os.Open(filepath.Join(dir, badger.ManifestFilename))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // the store is new; otherwise checkUnlisted finds the error
	}
	if err != nil {
		return nil, err
	}
	manifest, _, err := badger.ReplayManifestFile(f, opt.ExternalMagicVersion, opt)
	return manifest.Tables, errors.Join(err, f.Close())
}

var errCutOff = errors.New("the table is cut off")

// checkTable verifies the checksum of a table's index, and perhaps those of its blocks. It returns
// the newest version of a key in the table.
func checkTable(path string, withBlocks bool) (newest uint64, size int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, 0, err
	}
	defer func() {
		_ = f.Close()                 // it was only read
		if r := recover(); r != nil { // an invalid index with a valid checksum causes a panic
			err = fmt.Errorf("%v", r)
		}
	}()
	size, err = f.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, 0, err
	}
	sum, end, err := readSized(f, size)
	if err != nil {
		return 0, 0, err
	}
	index, end, err := readSized(f, end)
	if err != nil {
		return 0, 0, err
	}
	if err := verify(index, sum); err != nil {
		return 0, 0, fmt.Errorf("index: %w", err)
	}
	blocks := fb.GetRootAsTableIndex(index, 0)
	var block fb.BlockOffset
	var data []byte
	for i := 0; withBlocks && i < blocks.OffsetsLength(); i++ {
		if !blocks.Offsets(&block, i) {
			return 0, 0, fmt.Errorf("block %d is not in the index", i)
		}
		if int64(block.Offset())+int64(block.Len()) > end {
			return 0, 0, errCutOff
		}
		data = append(data[:0], make([]byte, block.Len())...)
		if _, err := f.ReadAt(data, int64(block.Offset())); err != nil {
			return 0, 0, err
		}
		sum, content, err := sized(data)
		if err == nil {
			err = verify(content, sum)
		}
		if err != nil {
			return 0, 0, fmt.Errorf("block %d: %w", i, err)
		}
	}
	return blocks.MaxVersion(), size, nil
}

// readSized is sized for the bytes of a file before end. It returns where the part starts.
func readSized(f *os.File, end int64) (part []byte, begin int64, err error) {
	var length [4]byte
	if end < 4 {
		return nil, 0, errCutOff
	}
	if _, err := f.ReadAt(length[:], end-4); err != nil {
		return nil, 0, err
	}
	begin = end - 4 - int64(binary.BigEndian.Uint32(length[:]))
	if begin < 0 {
		return nil, 0, errCutOff
	}
	part = make([]byte, end-4-begin)
	_, err = f.ReadAt(part, begin)
	return part, begin, err
}

// sized splits off the last part of data, which is followed by its length.
func sized(data []byte) (part, rest []byte, err error) {
	if len(data) < 4 {
		return nil, nil, errCutOff
	}
	rest = data[:len(data)-4]
	n := binary.BigEndian.Uint32(data[len(data)-4:])
	if uint64(n) > uint64(len(rest)) {
		return nil, nil, errCutOff
	}
	return rest[len(rest)-int(n):], rest[:len(rest)-int(n)], nil
}

func verify(data, sum []byte) error {
	var want pb.Checksum
	if err := proto.Unmarshal(sum, &want); err != nil {
		return err
	}
	return y.VerifyChecksum(data, &want)
}
