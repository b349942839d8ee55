package badger

import (
	"cmp"
	"context"
	"math"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

const (
	defaultReserve = 256 << 20
	// headroom is the space above the reserve at which the broker starts to refuse messages.
	headroom = 64 << 20
	// ballastBelow is the free space below which the store keeps a ballast, which is large.
	ballastBelow = 8 << 30
	maxUnit      = 32 << 20
)

// space has the sizes that depend on the disk.
type space struct {
	*diskspace.Reserve
	keepFree, valueLog int64
	// unit is about the most that badger writes in one step of its own.
	unit int64
}

func newSpace(dir string, o *options) *space {
	total := cmp.Or(diskspace.Of(dir).Total, math.MaxInt64)
	sp := &space{
		keepFree: min(defaultReserve, total/4), unit: min(max(total/32, 1<<20), maxUnit),
		valueLog: min(max(total/4, 1<<20), valueLogFileSize),
	}
	if o.hasReserve {
		sp.keepFree = int64(min(o.reserve, math.MaxInt64/2))
	}
	sp.Reserve = diskspace.New(dir, diskspace.Sizes{
		Headroom: sp.keepFree + min(headroom, total/8), OneIn: 1, Ballast: 4 * sp.unit,
	})
	return sp
}

// Room implements shoal.RoomTeller.
func (s *Store) Room(context.Context) int64 {
	if sp := s.space.Load(); sp != nil {
		return sp.Room()
	}
	return math.MaxInt64 // Commit has the error
}

// DiskSpace implements shoal.DiskTeller.
func (s *Store) DiskSpace() (total, free int64) {
	usage := diskspace.Of(s.dir)
	return usage.Total, usage.Free
}

// restoreBallast creates the ballast, or makes it whole again.
func (sp *space) restoreBallast() {
	if sp.Usage().Free < ballastBelow {
		sp.Restore()
	}
}

// checkSpace returns an error if the disk has not enough space for a Commit, and for what badger
// may write after it.
func (s *Store) checkSpace(ops []shoal.Op) error {
	const overhead = 64
	values, need := int64(0), int64(0)
	for i := range ops {
		values += int64(len(ops[i].Value))
		need += int64(len(ops[i].Space) + len(ops[i].Key) + overhead)
	}
	need = 2 * (need + values) // the operations are also written to a journal
	sp := s.space.Load()
	least := min(sp.keepFree, 2*sp.unit)
	// Clients empty their queues with small Commits, so only these may use the reserve.
	if values > sp.unit/2 {
		least = sp.keepFree
	}
	return sp.Ensure(least + need)
}
