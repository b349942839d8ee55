package wal

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

// These are the names that raft's store uses for its directory, and for incomplete snapshots in it.
const (
	snapshotsDir = "snapshots"
	tempSuffix   = ".tmp"
)

// snapshotFiles stores snapshots in files. In addition to raft's own store, it deletes snapshots
// that are incomplete because the node was killed or the disk was full. Otherwise a full disk would
// remain full.
type snapshotFiles struct {
	raft.SnapshotStore
	dir     string // directory in which the store has the snapshots
	disk    faults.Disk
	reserve *diskspace.Reserve // may be nil

	creating sync.Mutex // held while a snapshot is created
	mu       sync.Mutex
	open     map[string]bool // the snapshots that are being written, by ID
}

func openSnapshots(dir string, disk faults.Disk, log hclog.Logger) (*snapshotFiles, error) {
	s, err := raft.NewFileSnapshotStoreWithLogger(dir, retainedSnapshots, log)
	if err != nil {
		return nil, err
	}
	f := &snapshotFiles{
		SnapshotStore: s, dir: filepath.Join(dir, snapshotsDir), disk: disk,
		open: make(map[string]bool),
	}
	makePrivate(f.dir)
	makePrivate(filepath.Join(dir, damagedDir)) // earlier releases left it open
	return f, f.sweep()
}

// makePrivate closes a directory and its files to other users. raft creates its snapshots, which
// have the payloads, with the modes that the umask allows.
func makePrivate(dir string) {
	_ = os.Chmod(dir, 0o700) // some file systems have no modes
	files, _ := os.ReadDir(dir)
	for _, f := range files {
		if f.Type().IsRegular() {
			_ = os.Chmod(filepath.Join(dir, f.Name()), 0o600)
		}
	}
}

// sweep deletes all incomplete snapshots that are not being written.
func (f *snapshotFiles) sweep() error {
	found, err := os.ReadDir(f.dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, d := range found {
		id, unfinished := strings.CutSuffix(d.Name(), tempSuffix)
		f.mu.Lock()
		open := f.open[id]
		f.mu.Unlock()
		if unfinished && !open {
			errs = append(errs, os.RemoveAll(filepath.Join(f.dir, d.Name())))
		}
	}
	return errors.Join(errs...)
}

// List implements raft.SnapshotStore. It returns only the newest snapshot. If raft cannot restore
// that one, for example because a later version of the program has written it, raft would start
// with an older one, although the entries between the two are deleted.
func (f *snapshotFiles) List() ([]*raft.SnapshotMeta, error) {
	all, err := f.SnapshotStore.List()
	return all[:min(1, len(all))], err
}

// Create implements raft.SnapshotStore.
func (f *snapshotFiles) Create(version raft.SnapshotVersion, index, term uint64,
	c raft.Configuration, cIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	f.creating.Lock()
	defer f.creating.Unlock()
	f.useReserve(0)
	sink, err := f.SnapshotStore.Create(version, index, term, c, cIndex, t)
	if err != nil {
		return nil, errors.Join(err, f.sweep())
	}
	makePrivate(filepath.Join(f.dir, sink.ID()+tempSuffix))
	f.mu.Lock()
	defer f.mu.Unlock()
	f.open[sink.ID()] = true
	return &snapshotSink{SnapshotSink: sink, files: f}, nil
}

// useReserve makes space for so many bytes and the metadata, if the disk is full. Only a snapshot
// lets the node delete its log and a drained backlog.
func (f *snapshotFiles) useReserve(bytes int) {
	if f.reserve != nil {
		_ = f.reserve.Ensure(int64(bytes) + 64<<10) // the write reports a full disk
	}
}

// snapshotSink is a snapshot that is being written.
type snapshotSink struct {
	raft.SnapshotSink
	files    *snapshotFiles
	unsynced int // bytes
}

// syncedTogether is the most bytes of a snapshot that are written before a sync. raft syncs only at
// the end. The syncs of the log would then wait until the disk has hundreds of megabytes.
const syncedTogether = 8 << 20

// syncSoFar syncs what raft has written. The last sync, which is raft's, reports any error.
func (s *snapshotSink) syncSoFar() {
	s.unsynced = 0
	path := filepath.Join(s.files.dir, s.ID()+tempSuffix, "state.bin")
	if f, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil {
		_ = f.Sync()
		_ = f.Close()
	}
}

func (s *snapshotSink) Write(b []byte) (int, error) {
	if s.unsynced >= syncedTogether {
		s.syncSoFar()
	}
	s.unsynced += len(b)
	s.files.useReserve(len(b))
	room, err := s.files.disk.Write(len(b))
	if err == nil {
		return s.SnapshotSink.Write(b)
	}
	n, werr := s.SnapshotSink.Write(b[:room])
	return n, errors.Join(fmt.Errorf("writing a snapshot: %w", err), werr)
}

func (s *snapshotSink) Close() error {
	err := s.SnapshotSink.Close()
	if err == nil {
		err = writeMetaSum(filepath.Join(s.files.dir, s.ID()))
	}
	if err == nil {
		s.files.dropLargeOlder()
	}
	return s.end(err)
}

// largeSnapshot is the size from which an older snapshot is not kept beside one of half its size.
const largeSnapshot = 32 << 20

// dropLargeOlder deletes the older snapshot if it is far larger than the newest. That is so for one
// from the leader, which contains the backlog.
func (f *snapshotFiles) dropLargeOlder() {
	all, _ := f.SnapshotStore.List() // after an error, the next snapshot deletes it
	if len(all) > 1 && all[1].Size > max(largeSnapshot, 2*all[0].Size) {
		// The new name makes it incomplete at once, even if the node is killed now.
		old := filepath.Join(f.dir, all[1].ID)
		if os.Rename(old, old+tempSuffix) == nil {
			_ = os.RemoveAll(old + tempSuffix) // otherwise sweep does
		}
	}
}

func (s *snapshotSink) Cancel() error { return s.end(s.SnapshotSink.Cancel()) }

// end deletes the snapshot if it is incomplete.
func (s *snapshotSink) end(err error) error {
	s.files.mu.Lock()
	delete(s.files.open, s.ID())
	s.files.mu.Unlock()
	return errors.Join(err, os.RemoveAll(filepath.Join(s.files.dir, s.ID()+tempSuffix)))
}

// raft's own store of snapshots has a checksum for the data of the state machine, but none for its
// metadata: index, term and configuration. It ignores a snapshot that it cannot read. raft could
// then start with an earlier one, although the entries after that are deleted. So snapshots are
// checked before raft sees them.

const (
	metaFile = "meta.json"
	sumFile  = "meta.sum"
)

// snapshotMeta is the metadata that raft writes for a snapshot.
type snapshotMeta struct {
	raft.SnapshotMeta
	dir string
}

// writeMetaSum writes the checksum of a snapshot's metadata.
func writeMetaSum(dir string) error {
	b, err := os.ReadFile(filepath.Join(dir, metaFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil // there is a later snapshot, and raft has removed this one
	}
	if err == nil {
		err = writeDurably(filepath.Join(dir, sumFile), []byte(checksum(b)))
	}
	if err == nil {
		err = syncDir(dir) // raft syncs the files of a snapshot, but not their names
	}
	return err
}

func checksum(b []byte) string { return fmt.Sprintf("%08x", crc32.Checksum(b, castagnoli())) }

// readMeta reads the metadata of a snapshot. It checks the checksum, which is missing, empty or
// only zeros if the node failed before it could sync it.
func readMeta(dir string) (m snapshotMeta, err error) {
	path := filepath.Join(dir, metaFile)
	b, err := os.ReadFile(path)
	if err != nil {
		return m, &damageError{path, err.Error()}
	}
	sum, err := os.ReadFile(filepath.Join(dir, sumFile))
	if err == nil && !allZero(sum) && string(sum) != checksum(b) {
		return m, &damageError{path, "its checksum is not that in " + sumFile}
	}
	m.dir = dir
	if err := json.Unmarshal(b, &m.SnapshotMeta); err != nil {
		return m, &damageError{path, err.Error()}
	}
	if m.ID != filepath.Base(dir) {
		return m, &damageError{path, "it is about snapshot " + m.ID}
	}
	return m, nil
}

// badSnapshot is a damaged snapshot.
type badSnapshot struct {
	*damageError
	dir   string
	index uint64 // index of its last entry, according to its name
}

// snapshotMetas returns the metadata of the snapshots below dir, the newest first, and the damaged
// ones.
func snapshotMetas(dir string) (metas []snapshotMeta, bad []badSnapshot) {
	found, _ := os.ReadDir(filepath.Join(dir, snapshotsDir)) // the directory may not exist yet
	for _, f := range found {
		if !f.IsDir() || strings.HasSuffix(f.Name(), tempSuffix) {
			continue
		}
		at := filepath.Join(dir, snapshotsDir, f.Name())
		m, err := readMeta(at)
		if d := asDamage(err); d != nil {
			bad = append(bad, badSnapshot{d, at, indexOf(f.Name())})
			continue
		}
		metas = append(metas, m)
	}
	slices.SortFunc(metas, func(a, b snapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index),
			cmp.Compare(b.ID, a.ID))
	})
	return metas, bad
}

// indexOf returns the index in the name of a snapshot, which raft forms from term, index and time.
// For any other name, it returns the greatest number.
func indexOf(name string) uint64 {
	var term, index, at uint64
	if _, err := fmt.Sscanf(name, "%d-%d-%d", &term, &index, &at); err != nil {
		return math.MaxUint64
	}
	return index
}

// snapshotConfiguration returns the configuration in the newest snapshot below dir that can be
// read.
func snapshotConfiguration(dir string) raft.Configuration {
	if metas, _ := snapshotMetas(dir); len(metas) > 0 {
		return metas[0].Configuration
	}
	return raft.Configuration{}
}

// checkSnapshots returns the index of the newest valid snapshot, 0 if there is none, and the
// damaged ones.
func checkSnapshots(dir string,
	store raft.SnapshotStore,
) (newest uint64, bad []badSnapshot, err error) {
	metas, bad := snapshotMetas(dir)
	for _, m := range metas {
		_, r, err := store.Open(m.ID)
		if err != nil {
			bad = append(bad, badSnapshot{&damageError{m.dir, err.Error()}, m.dir, m.Index})
			continue
		}
		if err := r.Close(); err != nil {
			return 0, nil, err
		}
		newest = max(newest, m.Index)
	}
	return newest, bad, nil
}

// memorySnapshots has the last complete snapshot in memory. raft's own store replaces it when the
// next one starts, so a follower could get a part of a snapshot.
type memorySnapshots struct {
	mu   sync.Mutex
	last *raft.InmemSnapshotStore
}

func newMemorySnapshots() *memorySnapshots {
	return &memorySnapshots{last: raft.NewInmemSnapshotStore()}
}

func (m *memorySnapshots) complete() *raft.InmemSnapshotStore {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.last
}

// Create implements raft.SnapshotStore.
func (m *memorySnapshots) Create(version raft.SnapshotVersion, index, term uint64,
	c raft.Configuration, cIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	next := raft.NewInmemSnapshotStore()
	sink, err := next.Create(version, index, term, c, cIndex, t)
	if err != nil {
		return nil, err
	}
	return &memorySink{sink, m, next}, nil
}

// List implements raft.SnapshotStore.
func (m *memorySnapshots) List() ([]*raft.SnapshotMeta, error) { return m.complete().List() }

// Open implements raft.SnapshotStore.
func (m *memorySnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	return m.complete().Open(id)
}

// memorySink is a snapshot that is being written.
type memorySink struct {
	raft.SnapshotSink
	store *memorySnapshots
	next  *raft.InmemSnapshotStore
}

func (s *memorySink) Close() error {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	s.store.last = s.next
	return nil
}
