package badger

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"google.golang.org/protobuf/proto"
)

// badger deletes tables that are not in its manifest. After a crash there may be such tables: the
// result of a compaction that was not recorded, the input of one that was recorded, or a table
// whose contents are still in a log (*.mem), because the log is deleted only after the manifest was
// written. If the manifest was damaged, truncated or deleted, there are tables of another kind:
// they are newer than all tables in the manifest, and their contents are not in a log.

// checkUnlisted returns an error if a table is missing in the manifest. newest is the newest
// version of a key in the tables of the manifest.
func checkUnlisted(dir string, listed map[uint64]badger.TableManifest, newest uint64) error {
	tables, err := filepath.Glob(filepath.Join(dir, "*.sst"))
	if err != nil {
		return err
	}
	oldestLogged, err := oldestInLogs(dir)
	if err != nil {
		return err
	}
	replaced, err := replacedTables(dir)
	if err != nil {
		return err
	}
	for _, path := range tables {
		id, ok := table.ParseFileID(path)
		if _, isListed := listed[id]; !ok || isListed || replaced[id] {
			continue
		}
		version, _, err := checkTable(path, true)
		if err != nil {
			continue // it was incomplete when the process crashed
		}
		if version > newest && version < oldestLogged {
			return fmt.Errorf("it does not list %s, whose content is nowhere else",
				filepath.Base(path))
		}
	}
	return nil
}

// replacedTables returns the tables whose deletion is recorded in the manifest. Such a table may be
// newer than all others, if it ends with deletions of keys, which a compaction does not keep.
func replacedTables(dir string) (map[uint64]bool, error) {
	data, err := os.ReadFile(filepath.Join(dir, badger.ManifestFilename))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	// The file and each record have a header. That of a record has its length, and a checksum that
	// listTables has verified.
	const header = 8
	replaced := make(map[uint64]bool)
	for data = data[min(header, len(data)):]; len(data) >= header; {
		end := header + uint64(binary.BigEndian.Uint32(data))
		if end > uint64(len(data)) {
			break // it was incomplete when the process crashed
		}
		var set pb.ManifestChangeSet
		if err := proto.Unmarshal(data[header:end], &set); err != nil {
			return nil, err
		}
		for _, c := range set.GetChanges() {
			replaced[c.GetId()] = c.GetOp() == pb.ManifestChange_DELETE
		}
		data = data[end:]
	}
	return replaced, nil
}

// oldestInLogs returns the oldest version of a key in the logs, or the largest number if there is
// none.
func oldestInLogs(dir string) (uint64, error) {
	oldest := ^uint64(0)
	logs, err := filepath.Glob(filepath.Join(dir, "*.mem"))
	if err != nil {
		return 0, err
	}
	for _, path := range logs {
		version, err := firstVersion(path)
		if err != nil {
			return 0, err
		}
		oldest = min(oldest, version)
	}
	return oldest, nil
}

// firstVersion returns the version of the first key in a log, which is the oldest. It returns the
// largest number if there is no complete first record.
func firstVersion(path string) (uint64, error) {
	const none = ^uint64(0)
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // errors do not matter after reading
	// A record has two bytes of flags; the lengths of key and value, and the expiry time, as
	// varints; the key, which ends with its version; the value; and a checksum.
	head := make([]byte, logHeader+2+3*binary.MaxVarintLen64)
	n, err := io.ReadFull(f, head)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return 0, err
	}
	if n < logHeader+2 {
		return none, nil
	}
	at := logHeader + 2
	var lengths [3]uint64
	for i := range lengths {
		value, size := binary.Uvarint(head[at:n])
		if size <= 0 {
			return none, nil
		}
		lengths[i] = value
		at += size
	}
	const version, longest = 8, 1 << 16
	if lengths[0] < version || lengths[0] > longest {
		return none, nil
	}
	key := make([]byte, lengths[0])
	if _, err := f.ReadAt(key, int64(at)); err != nil {
		if errors.Is(err, io.EOF) {
			return none, nil
		}
		return 0, err
	}
	return y.ParseTs(key), nil
}
