package storagetest_test

import (
	"context"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/memory"
	"github.com/shoalmq/shoal/storage/storagetest"
)

type (
	entryFunc  = func(key, value []byte) error
	commitFunc func(s *memory.Store, ctx context.Context, ops []shoal.Op) error
	scanFunc   func(s *memory.Store, ctx context.Context, space string, from []byte,
		fn entryFunc) error
)

// broken is a Storage with one fault. Fields that are nil work correctly.
type broken struct {
	*memory.Store
	commit commitFunc
	scan   scanFunc
}

func (b broken) Commit(ctx context.Context, ops []shoal.Op) error {
	if b.commit == nil {
		return b.Store.Commit(ctx, ops)
	}
	return b.commit(b.Store, ctx, ops)
}

func (b broken) Scan(ctx context.Context, space string, from []byte, fn entryFunc) error {
	if b.scan == nil {
		return b.Store.Scan(ctx, space, from, fn)
	}
	return b.scan(b.Store, ctx, space, from, fn)
}

// The store behaves like one on database/sql, where another goroutine watches the context, and
// closes the rows a moment after it has ended. It returns the error of Op.Check as it is.
func TestPlainStorePasses(t *testing.T) {
	t.Parallel()
	commit := func(s *memory.Store, ctx context.Context, ops []shoal.Op) error {
		for i := range ops {
			if err := ops[i].Check(); err != nil {
				return err
			}
		}
		return s.Commit(ctx, ops)
	}
	scan := func(s *memory.Store, ctx context.Context, space string, from []byte, fn entryFunc) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		late, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, func() { time.AfterFunc(20*time.Millisecond, cancel) })()
		return s.Scan(late, space, from, fn)
	}
	storagetest.Run(t, func(*testing.T, string) shoal.Storage {
		return broken{memory.New(), commit, scan}
	})
}
