package wal

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/gofrs/flock"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

const (
	retainedSnapshots = 2
	lockTimeout       = 500 * time.Millisecond
	logDir            = "log"
	lockFile          = "lock"
)

// Config is the configuration for Open.
type Config struct {
	Dir  string // empty if everything is in memory
	Node string // name of the node to which Dir belongs
	Disk faults.Disk
	// NeedsSync reports whether an entry must be on disk before StoreLogs returns.
	NeedsSync func(*raft.Log) bool
	// IsLazy reports whether nobody waits for an entry, so that it may reach the disk later than
	// others. It may be nil.
	IsLazy func(*raft.Log) bool
	Logger *slog.Logger
}

// Stores are the stores for raft's log, votes and snapshots.
type Stores struct {
	Logs      raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	Health    *Health      // nil in memory
	Backlog   *Backlog     // nil in memory
	syncs     *syncTimes   // nil in memory
	closer    func() error // nil in memory
	// Rebuilding is set if the node must copy everything from the others before it votes.
	// MayLackEntries is set if the end of its log may be missing.
	Rebuilding, MayLackEntries bool
}

// Abandon makes all calls return that wait for a faulty disk. The node must not send anything after
// that.
func (s *Stores) Abandon() {
	if s.Health != nil {
		close(s.Health.closing)
	}
}

// Close closes the files and unlocks the directory.
func (s *Stores) Close() error {
	if s.closer == nil {
		return nil
	}
	return s.closer()
}

// RecordLevel gives the files the format level of this program, which the cluster must have. While
// the disk is faulty, it waits until Abandon.
func (s *Stores) RecordLevel() error {
	return s.Stable.SetUint64([]byte(keyLevel), release.FormatLevel)
}

// HasData reports whether a node has data of a cluster. raft stores the first term before the first
// entry. A node that was killed in between has created no cluster, and must try again.
func (s *Stores) HasData() (bool, error) {
	if term, err := s.Stable.GetUint64([]byte(keyCurrentTerm)); err == nil && term == 1 {
		last, err := s.Logs.LastIndex()
		return last > 0, err
	}
	return raft.HasExistingState(s.Logs, s.Stable, s.Snapshots)
}

// Open locks the directory of a node, and opens and checks its stores. It moves damaged data aside.
func Open(cfg Config) (*Stores, error) {
	dir, node, log := cfg.Dir, cfg.Node, cfg.Logger
	if dir == "" {
		mem := raft.NewInmemStore()
		return &Stores{Logs: mem, Stable: mem, Snapshots: newMemorySnapshots()}, nil
	}
	if err := makeDir(dir); err != nil {
		return nil, fmt.Errorf("raft's directory: %w", err)
	}
	unlock, err := lockDir(dir, log)
	if err != nil {
		return nil, err
	}
	if err := claimDir(dir, node, log); err != nil {
		return nil, errors.Join(err, unlock())
	}
	s, v, err := openDir(cfg)
	if d := asDamage(err); d != nil {
		log.Error("the data of this node is damaged; the node moves it aside and copies everything from the other nodes, and does not vote until that is complete",
			"file", d.file, "damage", d.what, "aside", filepath.Join(dir, damagedDir))
		err = quarantine(dir, node, v, d)
		if err == nil {
			s, _, err = openDir(cfg)
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("opening raft's data in %s: %w", dir, err), unlock())
	}
	stores := s.closer
	s.closer = func() error { return errors.Join(stores(), unlock()) }
	s.Rebuilding = isRebuilding(dir)
	return s, nil
}

// makeDir creates a directory and its parents, and waits until their names are on the disk.
func makeDir(dir string) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) || parent == dir {
		return os.MkdirAll(dir, 0o700) // reports a file with this name
	}
	if err := makeDir(parent); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	_ = syncDir(parent) // the node may lack the right to read it
	return nil
}

// lockDir keeps other processes from using dir.
func lockDir(dir string, log *slog.Logger) (unlock func() error, err error) {
	lock := flock.New(filepath.Join(dir, lockFile))
	ctx, cancel := context.WithTimeout(context.Background(), lockTimeout)
	defer cancel()
	switch ok, err := lock.TryLockContext(ctx, lockTimeout/10); {
	case ok:
		return lock.Unlock, nil
	case err == nil, errors.Is(err, context.DeadlineExceeded):
		return nil, fmt.Errorf("raft's directory %s is in use by another process; %s", dir, ownDir(log))
	default:
		return nil, fmt.Errorf("raft's directory %s: %w", dir, err)
	}
}

// openDir opens the stores in dir, which this process has locked. v has the votes if they can be
// read, even if openDir returns an error for something else.
func openDir(cfg Config) (s *Stores, v *votes, err error) {
	dir, disk, log := cfg.Dir, cfg.Disk, cfg.Logger
	v, found, err := openVotes(dir)
	if err != nil {
		return nil, nil, err
	}
	if level := v.number(keyLevel); level > release.FormatLevel { // its files might look damaged
		return nil, v, &release.LevelError{Level: strconv.FormatUint(level, 10)}
	}
	reserve := diskspace.New(dir, reserveSizes)
	fs := newFileOps(disk)
	syncs := new(syncTimes)
	fs.flush = syncs.measured(fs.flush)
	l, end, err := openDiskLog(filepath.Join(dir, logDir), fs, v, cfg.NeedsSync)
	if err != nil {
		return nil, v, err
	}
	l.isLazy = cfg.IsLazy
	l.segmentSize = PartOfDisk(dir, segmentBytes, 64)
	snapshots, err := openSnapshots(dir, disk, RaftLogger(log))
	if err == nil {
		snapshots.reserve = reserve
		err = migrateBolt(dir, v, l)
	}
	if err == nil {
		err = checkComplete(dir, found, v, l, snapshots, log)
	}
	var backlog *Backlog
	if err == nil {
		backlog, err = openBacklog(cfg, reserve)
	}
	if err != nil {
		l.freezeBound()
		return nil, v, errors.Join(err, l.Close())
	}
	s = &Stores{
		MayLackEntries: isCatchingUp(dir) || v.number(KeyCluster) != 0 && l.mayLackSegment(),
	}
	switch {
	case errors.Is(end, errTorn):
		log.Warn("the last entry of the replicated log was incomplete and is removed; this node does not vote until it has caught up", "dir", l.dir, "after", l.last())
	case end != nil:
		log.Error("the last entry of the replicated log is damaged and is removed; this node does not vote until it has caught up", "dir", l.dir, "after", l.last())
	}
	health := newHealth(dir, fs)
	health.broken = func() error { return errors.Join(l.writable(), backlog.Damage()) }
	s.Backlog = backlog
	backlog.health = health
	health.reserve = reserve
	cache, err := newCachedLog(&monitoredLog{l, health})
	if err != nil {
		return nil, v, errors.Join(err, l.Close(), backlog.Close())
	}
	s.Logs = cache
	s.Stable = &retryingVotes{v, disk, health}
	s.Snapshots = snapshots
	s.Health = health
	s.syncs = syncs
	s.closer = func() error { return errors.Join(l.Close(), backlog.Close()) }
	return s, v, nil
}

// checkComplete checks that votes, log and snapshots exist and belong together. It moves damaged
// snapshots aside if the rest is complete without them.
func checkComplete(dir string, foundVotes bool, v *votes, l *diskLog, snapshots raft.SnapshotStore,
	log *slog.Logger,
) error {
	newest, bad, err := checkSnapshots(dir, snapshots)
	if err != nil {
		return err
	}
	last := l.last()
	for _, b := range bad {
		if b.index > max(last, newest) || l.first > newest+1 {
			return b.damageError
		}
	}
	if !foundVotes && len(v.values) == 0 && (last > 0 || newest > 0) {
		return &damageError{v.path(), "it is missing, and with it for whom this node has voted"}
	}
	if last > 0 && l.first > newest+1 {
		return &damageError{l.dir, fmt.Sprintf("entries %d to %d are missing: neither the log nor a snapshot has them", newest+1, l.first-1)}
	}
	if end := v.number(keyLogEnd); max(last, newest) < end {
		return &damageError{l.dir, fmt.Sprintf("it ends after entry %d, and went up to %d when it was closed", max(last, newest), end)}
	}
	for _, b := range bad {
		log.Error("a snapshot is damaged and is moved aside; this node still has all its data",
			"file", b.file, "damage", b.what)
		if err := os.RemoveAll(filepath.Join(dir, damagedDir)); err != nil {
			return err
		}
		if err := moveToDamaged(dir, snapshotsDir, filepath.Base(b.dir)); err != nil {
			return err
		}
	}
	return nil
}

// ownerFile contains the name of the node to which a data directory belongs, after a checksum.
const ownerFile = clusterapi.OwnerFile

// claimDir keeps a node from using the data of another one, because it would then vote twice. The
// caller has locked dir. If the file is missing or damaged, claimDir creates it.
func claimDir(dir, name string, log *slog.Logger) error {
	path := filepath.Join(dir, ownerFile)
	content, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("raft's directory %s: %w", dir, err)
	}
	_, owner, _ := strings.Cut(strings.TrimSuffix(string(content), "\n"), " ")
	switch {
	case owner == "" || string(content) != ownerLine(owner):
		err = os.WriteFile(path, []byte(ownerLine(name)), 0o600)
	case owner != name:
		return fmt.Errorf("raft's directory %s has the data of node %s, and this is node %s; %s", dir, owner, name,
			ownDir(log))
	default:
		return nil
	}
	if err != nil {
		return fmt.Errorf("raft's directory %s: %w", dir, err)
	}
	return nil
}

func ownerLine(name string) string {
	return fmt.Sprintf("%08x %s\n", crc32.ChecksumIEEE([]byte(name)), name)
}

func ownDir(log *slog.Logger) string {
	return setting.Sprintf(log, "give every node a {Dir} of its own")
}

// RaftLogger returns a logger for raft that writes everything to l at Debug. A warning of raft, for
// example about a failed heartbeat, is only a detail of an event that the cluster logs itself.
func RaftLogger(l *slog.Logger) hclog.Logger {
	debug := slog.NewLogLogger(l.Handler(), slog.LevelDebug)
	return hclog.FromStandardLogger(debug, &hclog.LoggerOptions{Level: hclog.Debug})
}
