package tables

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/state/table"
)

// watchTimeout is how long a write waits for the watchers.
const watchTimeout = 5 * time.Second

// requestName is that of the request to wait for the watchers of a table. The request is the name
// of the table, and the answer is empty.
const requestName = "table-watchers"

// inWatcher is the key of a value in the context of a watcher. Its writes wait for no watchers,
// since they would wait for themselves.
type inWatcher struct{}

// Watch calls fn for the changes of a table, until ctx ends or the broker stops.
func (s *Service) Watch(ctx context.Context, name string, fn func(context.Context, []string),
) error {
	if err := table.CheckName(name); err != nil {
		return err
	}
	w := s.b.Tables().Watch(name)
	defer w.Close()
	select {
	case <-s.b.Begun():
	case <-s.b.Stopped():
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := s.awaitStart(ctx); err != nil {
		return err
	}
	marked, cancel := context.WithCancel(context.WithValue(ctx, inWatcher{}, true))
	defer cancel()
	defer context.AfterFunc(s.b.Life(), cancel)()
	for {
		select {
		case <-w.Changed():
		case <-marked.Done():
		}
		if _, err := s.Read(marked, name); err != nil || marked.Err() != nil {
			return cmp.Or(ctx.Err(), errs.ErrClosed)
		}
		keys, done := w.Take()
		fn(marked, keys)
		done()
	}
}

// awaitWatchers returns when the watchers of a table have handled a write that all serving nodes
// have applied. The write has succeeded, so a watcher that is late is only logged.
func (s *Service) awaitWatchers(ctx context.Context, name string) {
	if ctx.Value(inWatcher{}) != nil {
		return
	}
	limited, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()
	var others sync.WaitGroup
	if s.cl != nil {
		for _, node := range s.cl.OtherMembers() {
			others.Go(func() {
				// A node that fails meanwhile serves nobody.
				_, _ = s.cl.Ask(limited, node, requestName, []byte(name))
			})
		}
	}
	_, _ = s.serve(limited, "", []byte(name))
	others.Wait()
	if errors.Is(limited.Err(), context.DeadlineExceeded) && ctx.Err() == nil {
		s.b.Logger().Warn("a change of a table is stored, but not all nodes have acted on it yet",
			"table", name, "waited", watchTimeout)
	}
}

func (s *Service) serve(ctx context.Context, _ string, name []byte) ([]byte, error) {
	if s.cl != nil && !s.cl.Serving() {
		return nil, nil // its watchers wait until it serves again
	}
	return nil, s.b.Tables().AwaitWatchers(ctx, string(name))
}
