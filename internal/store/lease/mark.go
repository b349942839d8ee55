package lease

import (
	"context"
	"slices"
	"strconv"

	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// The numbers of confirmed writes end with the process of their node. A mark outlasts a stop of all
// nodes: it is a growing number that a cluster writes to the store, and then to its replicated log.
// So a store whose mark is smaller than that of the log has gone back.
//
// Several nodes write marks, and their commits may overtake each other. So the number is in the
// key, and the greatest one counts. A commit deletes only smaller ones.

const (
	markPrefix = "mark/"
	// keepLogKey is written by an operator, with any value. The next mark deletes it.
	keepLogKey = "keep-log"
)

func markKey(mark uint64) string { return markPrefix + strconv.FormatUint(mark, 10) }

// mark returns the mark of the store, or 0 if it has none.
func (v *view) mark() uint64 {
	if len(v.marks) == 0 {
		return 0
	}
	return slices.Max(v.marks)
}

// Mark returns the mark that the store had at the last read, or 0 if it had none.
func (l *Lease) Mark() uint64 { return l.view.mark() }

// MayOverwrite reports whether a cluster may replace the data in a store that has gone back. It may
// if the store is empty, or if an operator has said so.
func (l *Lease) MayOverwrite() bool { return l.view.generation == 0 || l.view.keepsLog }

// WriteMark writes a mark that is greater than above and than that of the store, and returns it. It
// fails at once unless the node holds the lease. Any goroutine may call it.
func (l *Lease) WriteMark(ctx context.Context, above uint64) (mark uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	v, err := readView(ctx, l.cfg.Store, new(view), 0)
	if err != nil {
		return 0, err
	}
	if !l.gate.holdsLease() {
		return 0, errNoLease
	}
	mark = max(above, v.mark()) + 1
	ops := []kv.Op{put(markKey(mark), record.New()), put(keepLogKey, nil)}
	for _, earlier := range v.marks {
		ops = append(ops, put(markKey(earlier), nil))
	}
	return mark, l.cfg.Store.Commit(ctx, ops)
}
