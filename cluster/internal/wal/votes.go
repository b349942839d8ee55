package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/base/codec"
)

// votes is a small file with what raft must never forget: the term, and for whom the node has voted
// in it. It also has the identity of the cluster. The file starts with votesMagic and the CRC-32C
// of the rest in 4 bytes. The rest is the number of values, and then each key and value after its
// length. For each change, a new file is written, which replaces the old one when it is on the
// disk. So the file is either complete, or known to be damaged.
type votes struct {
	dir string

	mu     sync.Mutex
	values map[string][]byte
	// voteTerm is the term of the vote whose candidate is stored next; see setVoteTerm.
	voteTerm []byte
}

const (
	votesFile  = "votes"
	votesNew   = "votes.new"
	votesMagic = "shoalvt1"
	// KeyCluster is the key for the identity of the cluster in the stable store.
	KeyCluster = "shoal-cluster"
	// keyLogEnd is the key for an index up to which the log is on the disk.
	keyLogEnd = "shoal-log-end"
	// keyLevel is the key for the format level of the node's files, from level 10 on.
	keyLevel = "shoal-level"
)

var (
	_ raft.StableStore = (*votes)(nil)
	_ logBound         = (*votes)(nil)

	// raft recognises a missing key by this text.
	errKeyNotFound = errors.New("not found")
)

// openVotes reads the file in dir. found is false if there is none.
func openVotes(dir string) (v *votes, found bool, err error) {
	v = &votes{dir: dir, values: make(map[string][]byte)}
	b, err := os.ReadFile(v.path())
	switch {
	case errors.Is(err, os.ErrNotExist):
		return v, false, nil
	case err != nil:
		return nil, false, err
	}
	v.values, err = decodeVotes(b)
	if err != nil {
		return nil, true, &damageError{v.path(), err.Error()}
	}
	return v, true, nil
}

func (v *votes) path() string { return filepath.Join(v.dir, votesFile) }

func encodeVotes(values map[string][]byte) []byte {
	body := codec.AppendUint(nil, uint64(len(values)))
	for _, key := range slices.Sorted(maps.Keys(values)) {
		body = codec.AppendBytes(codec.AppendString(body, key), values[key])
	}
	return append(binary.BigEndian.AppendUint32([]byte(votesMagic),
		crc32.Checksum(body, castagnoli())), body...)
}

func decodeVotes(b []byte) (map[string][]byte, error) {
	const head = len(votesMagic) + 4
	if len(b) < head || string(b[:len(votesMagic)]) != votesMagic {
		return nil, fmt.Errorf("it does not start with %q", votesMagic)
	}
	body := b[head:]
	if crc32.Checksum(body, castagnoli()) != binary.BigEndian.Uint32(b[len(votesMagic):]) {
		return nil, errors.New("its checksum is wrong")
	}
	r := codec.NewReader(body)
	values := make(map[string][]byte)
	for n := r.Uint(); n > 0 && r.Err() == nil; n-- {
		key := string(r.Bytes())
		values[key] = bytes.Clone(r.Bytes())
	}
	if r.Err() != nil || r.More() {
		return nil, codec.ErrMalformed
	}
	return values, nil
}

// Set implements raft.StableStore. When it returns, the value is on the disk.
func (v *votes) Set(key, value []byte) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.set(string(key), value)
}

// set changes a value. The caller holds mu.
func (v *votes) set(key string, value []byte) error {
	values := maps.Clone(v.values)
	values[key] = bytes.Clone(value)
	if key == keyVoteCandidate && v.voteTerm != nil {
		values[keyVoteTerm] = v.voteTerm
	}
	if err := v.replace(encodeVotes(values)); err != nil {
		return err
	}
	v.values = values
	return nil
}

// setVoteTerm keeps the term of a vote until raft sets the candidate, which it does next. Both are
// then stored at once, which makes an election on slow disks a third shorter. raft gives its vote
// only after that.
func (v *votes) setVoteTerm(term []byte) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.voteTerm = bytes.Clone(term)
}

// replace replaces the file.
func (v *votes) replace(b []byte) error {
	path := filepath.Join(v.dir, votesNew)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err != nil {
		return errors.Join(err, os.Remove(path))
	}
	if err := os.Rename(path, v.path()); err != nil {
		return err
	}
	return syncDir(v.dir)
}

// syncDir waits until the entries of a directory are on the disk.
func syncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Get implements raft.StableStore.
func (v *votes) Get(key []byte) ([]byte, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	value, ok := v.values[string(key)]
	if !ok {
		return nil, errKeyNotFound
	}
	return bytes.Clone(value), nil
}

// SetUint64 implements raft.StableStore.
func (v *votes) SetUint64(key []byte, value uint64) error {
	return v.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 implements raft.StableStore.
func (v *votes) GetUint64(key []byte) (uint64, error) {
	b, err := v.Get(key)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("stored value of %q: %w", key, codec.ErrMalformed)
	}
	return binary.BigEndian.Uint64(b), nil
}

// number returns a stored number, 0 if there is none.
func (v *votes) number(key string) uint64 {
	n, err := v.GetUint64([]byte(key))
	if err != nil {
		return 0
	}
	return n
}

// raise implements logBound.
func (v *votes) raise(index uint64) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if old := v.values[keyLogEnd]; len(old) == 8 && binary.BigEndian.Uint64(old) >= index {
		return nil
	}
	return v.set(keyLogEnd, binary.BigEndian.AppendUint64(nil, index))
}

// lower implements logBound.
func (v *votes) lower(index uint64) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if old := v.values[keyLogEnd]; len(old) != 8 || binary.BigEndian.Uint64(old) <= index {
		return nil
	}
	return v.set(keyLogEnd, binary.BigEndian.AppendUint64(nil, index))
}

// markIncomplete implements logBound.
func (v *votes) markIncomplete() error { return MarkCatchingUp(v.dir) }

// retryingVotes is a store for votes that waits until the disk works. raft panics if it cannot
// store a new term. So Set blocks until it can.
type retryingVotes struct {
	*votes
	disk   faults.Disk
	health *Health
}

var _ raft.StableStore = (*retryingVotes)(nil)

// Set implements raft.StableStore.
func (v *retryingVotes) Set(key, value []byte) error {
	old, err := v.Get(key)
	switch {
	case string(key) == keyVoteTerm:
		v.setVoteTerm(value)
		return nil
	case string(key) != keyVoteCandidate && err == nil && bytes.Equal(old, value):
		return nil // raft begins with this call, and a node may start while its disk is full
	}
	for {
		err := v.health.track(len(value), func() error { return v.put(key, value) })
		if err == nil || v.health.sleep() {
			if err == nil {
				return nil
			}
			continue
		}
		if string(key) == keyCurrentTerm {
			return nil // raft is about to stop, and no other node learns of what it does now
		}
		return err
	}
}

// put stores a value if the disk works.
func (v *retryingVotes) put(key, value []byte) error {
	if _, err := v.disk.Write(len(value)); err != nil {
		return err
	}
	if err := v.disk.Sync(); err != nil {
		return err
	}
	return v.votes.Set(key, value)
}

// SetUint64 implements raft.StableStore.
func (v *retryingVotes) SetUint64(key []byte, value uint64) error {
	return v.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// The keys of raft in a stable store.
const (
	keyCurrentTerm   = "CurrentTerm"
	keyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)
