package diskstore

import (
	"context"
	"math"

	"github.com/cockroachdb/pebble/v2"
)

// pebble finds deleted entries when it merges its tables, which only further writes make it do. So
// the store has them merged once as much is deleted as the tables hold. pebble then deletes the
// files of values that nothing refers to, and rewrites others while half of all values are deleted.
// Each of the two steps writes at most as much as it frees. On a disk that is nearly full, both
// happen earlier.

const (
	minGarbage      = 8 << 20
	minGarbageShort = 64 << 10
	// spreadRoom is the space that pebble needs to put the values of a queue side by
	// side.
	spreadRoom = 1 << 30
)

// valuePolicy says when pebble keeps values apart from the keys, and when it writes them again.
func (d *database) valuePolicy() pebble.ValueSeparationPolicy {
	p := pebble.ValueSeparationPolicy{
		Enabled: true, MinimumSize: 64, TargetGarbageRatio: 0.5,
		// Values that a table has in more files than this are written again, in the order of their
		// keys. The number is below that of the files that may be open.
		MaxBlobReferenceDepth: 56,
	}
	if d.room.Load() < spreadRoom || d.reclaiming.Load() {
		p.MaxBlobReferenceDepth = math.MaxInt32
	}
	if d.isShort() {
		p.TargetGarbageRatio = 0.1
	}
	if d.fs.damaged.Load() { // pebble would try the damaged file again and again
		p.MaxBlobReferenceDepth = math.MaxInt32
		p.TargetGarbageRatio = 1
	}
	return p
}

// mergeBytes returns the free space that merging the tables may need.
func (d *database) mergeBytes() int64 { return min(d.tableBytes.Load(), 256<<20) }

// isShort reports whether the store cannot grow much more.
func (d *database) isShort() bool { return d.room.Load() < d.mergeBytes()+d.memTable }

// reclaim gives the space of deleted entries back, if that is due. After ctx has ended or the
// database has stopped, only close may be called.
func (d *database) reclaim(ctx context.Context) {
	wasShort := d.isShort()
	d.room.Store(d.fs.reserve.Room())
	// pebble blocks while the disk is full, and forever if it has stopped.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan struct{})
	d.merged = done
	go func() {
		defer close(done)
		if d.fs.failed.Err() == nil {
			_ = d.guard(func() error { return d.merge(ctx, wasShort) }) // the next call tries again
		}
	}()
	select {
	case <-done:
	case <-d.fs.failed.Done():
	case <-ctx.Done():
	}
}

func (d *database) merge(ctx context.Context, wasShort bool) error {
	tables := int64(d.pebble.Metrics().Table.Local.LiveSize)
	d.tableBytes.Store(tables)
	garbage := d.garbage.Load()
	due := max(minGarbage, tables)
	if d.isShort() {
		due = max(minGarbageShort, tables/4)
	}
	if garbage < due && (wasShort || !d.isShort()) {
		return nil
	}
	d.reclaiming.Store(true)
	defer d.reclaiming.Store(false)
	if err := d.pebble.Compact(ctx, []byte{0}, []byte{0xff}, false); err != nil {
		return err
	}
	d.garbage.Add(-garbage)
	return nil
}
