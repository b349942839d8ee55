package storagetest_test

import (
	"context"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/memory"
	"github.com/shoalmq/shoal/storage/storagetest"
)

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
