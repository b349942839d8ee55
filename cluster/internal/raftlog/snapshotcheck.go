package raftlog

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
)

// raft's own store of snapshots has a checksum for the data of the state machine, but none for its
// metadata: index, term and configuration. It ignores a snapshot that it cannot read. raft could
// then begin with an earlier one, although the entries after that are deleted. So snapshots are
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

// sumMeta writes the checksum of a snapshot's metadata.
func sumMeta(dir string) error {
	b, err := os.ReadFile(filepath.Join(dir, metaFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil // there is a later snapshot, and raft has removed this one
	}
	if err == nil {
		err = writeDurably(filepath.Join(dir, sumFile), []byte(checksum(b)))
	}
	return err
}

func checksum(b []byte) string { return fmt.Sprintf("%08x", crc32.Checksum(b, castagnoli())) }

// readMeta reads the metadata of a snapshot. It checks the checksum, which is missing or empty if
// the node was killed before it could write it.
func readMeta(dir string) (m snapshotMeta, err error) {
	path := filepath.Join(dir, metaFile)
	b, err := os.ReadFile(path)
	if err != nil {
		return m, &damage{path, err.Error()}
	}
	sum, err := os.ReadFile(filepath.Join(dir, sumFile))
	if err == nil && len(sum) > 0 && string(sum) != checksum(b) {
		return m, &damage{path, "its checksum is not that in " + sumFile}
	}
	m.dir = dir
	if err := json.Unmarshal(b, &m.SnapshotMeta); err != nil {
		return m, &damage{path, err.Error()}
	}
	if m.ID != filepath.Base(dir) {
		return m, &damage{path, "it is about snapshot " + m.ID}
	}
	return m, nil
}

// badSnapshot is a damaged snapshot.
type badSnapshot struct {
	*damage
	dir   string
	index uint64 // index of its last entry, according to its name
}

// snapshotMetas returns the metadata of the snapshots below dir, the newest first, and the damaged
// ones.
func snapshotMetas(dir string) (metas []snapshotMeta, bad []badSnapshot) {
	found, _ := os.ReadDir(filepath.Join(dir, snapshotsDir)) // the directory may not exist yet
	for _, f := range found {
		if !f.IsDir() || strings.HasSuffix(f.Name(), unfinishedSnaps) {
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
			bad = append(bad, badSnapshot{&damage{m.dir, err.Error()}, m.dir, m.Index})
			continue
		}
		if err := r.Close(); err != nil {
			return 0, nil, err
		}
		newest = max(newest, m.Index)
	}
	return newest, bad, nil
}
