package diskstore

import (
	"cmp"
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// smallCommit is the size of the values up to which a Commit is tried however full the disk is.
// Clients empty their queues with such Commits, and the log often has space for them.
const smallCommit = 32 << 10

// commit applies operations.
func (d *database) commit(ctx context.Context, ops []Op) error {
	if err := cmp.Or(d.unusable(), d.readOnly); err != nil {
		return err
	}
	values := valueBytes(ops)
	if values > smallCommit { // they go to the log, and then to a file of values
		if err := d.fs.reserve.Ensure(2*values + d.memTable); err != nil {
			return err
		}
	}
	// An earlier Commit that is not finished must be seen by this one.
	if d.unfinished != nil {
		if err := d.run(ctx, func() error { return nil }); err != nil {
			return err
		}
	}
	if len(ops) == 0 {
		return nil
	}
	w := newWriter(d.pebble, int(values)+64*len(ops)+128)
	if err := d.guard(func() error { return w.applyAll(ops) }); err != nil {
		return err
	}
	d.garbage.Add(w.garbage)
	return d.run(ctx, func() error {
		if err := d.number(w.batch); err != nil {
			return err
		}
		if err := errors.Join(w.batch.Commit(pebble.Sync), w.batch.Close()); err != nil {
			return err
		}
		d.last++
		return d.noteCommit()
	})
}
