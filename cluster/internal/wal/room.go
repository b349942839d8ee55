package wal

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

// reserveSizes has the free space that a backlog leaves for the log and its snapshots. Without it,
// clients could not empty their queues.
var reserveSizes = diskspace.Sizes{Headroom: 512 << 20, OneIn: 4, Ballast: 16 << 20}

// PartOfDisk returns bytes, or one part in so many of the disk with dir if that is less.
func PartOfDisk(dir string, bytes, oneIn int64) int64 {
	if total := diskspace.Of(dir).Total; total > 0 {
		return min(bytes, total/oneIn)
	}
	return bytes
}

// Room implements shoal.RoomTeller.
func (b *Backlog) Room(context.Context) int64 {
	if small, ok := b.disk.(faults.Small); ok {
		return min(b.store.Room(), small.Space())
	}
	return b.store.Room()
}

// roomFile has the space that the queues may still use, in decimal digits. The node can do without
// it, so it is not synced, and a damaged one counts as missing.
const roomFile = "room"

func (b *Backlog) roomPath() string { return filepath.Join(filepath.Dir(b.path), roomFile) }

// LoadRoom implements limits.CapacityFile.
func (b *Backlog) LoadRoom(context.Context) (int64, error) {
	text, _ := os.ReadFile(b.roomPath())
	bytes, _ := strconv.ParseInt(string(text), 10, 64)
	return bytes, nil
}

// SaveRoom implements limits.CapacityFile.
func (b *Backlog) SaveRoom(_ context.Context, bytes int64) error {
	return os.WriteFile(b.roomPath(), strconv.AppendInt(nil, bytes, 10), 0o600)
}

// size returns the bytes of the backlog's files.
func (b *Backlog) size() (sum int64) {
	_ = filepath.Walk(b.path, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() { // otherwise it has just been deleted
			sum += info.Size()
		}
		return nil
	})
	return sum
}

// CanMakeRoom reports whether the disk is full, and MakeRoom could change that.
func (s *Stores) CanMakeRoom() bool {
	return diskspace.IsFull(s.Health.Fault()) && s.Backlog.Damage() == nil && s.Backlog.size() > 0
}

// MakeRoom is called before a snapshot of the leader is installed. That needs space twice: for its
// file, and for the backlog in it. If there is space only without this node's backlog, MakeRoom
// deletes that, since the snapshot replaces it. It returns an error if that is not enough.
//
// If the snapshot then fails to arrive, nothing is lost: this node lacks committed entries, so it
// cannot become the leader, and its next start finds that the backlog is missing.
func (s *Stores) MakeRoom(snapshot int64) error {
	if s.Backlog == nil {
		return nil
	}
	b := s.Backlog
	need := 2*snapshot + probeMinBytes
	if s.Health.reserve.Ensure(need) == nil {
		return nil
	}
	if have := s.Health.reserve.Usage().Free + b.size(); have < need {
		return fmt.Errorf("%w: it needs %d MB, and the disk has space for %d MB; the node returns when "+
			"clients have emptied their queues, or its disk has more space",
			diskspace.ErrFull, need/1e6, have/1e6)
	}
	b.mu.Lock()
	b.discarded = true
	b.mu.Unlock()
	if err := b.store.Discard(); err != nil {
		return err
	}
	s.Health.recheck()
	return nil
}
