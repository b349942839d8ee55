package disk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/migrate/boltfile"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
	"github.com/shoalmq/shoal/internal/store/kv/diskstore"
)

// Option is an option of [Open].
type Option func(*options)

type options struct {
	lockTimeout time.Duration
	noSync      bool
	acceptLoss  bool
}

func defaults() options { return options{lockTimeout: 5 * time.Second} }

// WithLockTimeout sets how long [Store.Open] waits if another process has locked the store. The
// default is 5 seconds. With zero or less, Open tries only once.
func WithLockTimeout(d time.Duration) Option { return func(o *options) { o.lockTimeout = d } }

// WithNoSync does not call fsync after each Commit. The store survives the end of the process,
// but a crash of the machine may destroy it. Use it only for tests.
func WithNoSync() Option { return func(o *options) { o.noSync = true } }

// WithAcceptLoss opens a store even if data is missing, such as the last Commit. Make a copy of
// the store first, and remove the option after the store has been opened once.
func WithAcceptLoss() Option { return func(o *options) { o.acceptLoss = true } }

var reserve = diskspace.Sizes{Headroom: 64 << 20, OneIn: 8, Ballast: 16 << 20}

// lockRetry is the pause between attempts to lock the store.
const lockRetry = 20 * time.Millisecond

// Open implements shoal.Opener. It creates the store and the directories above it if necessary,
// readable only for the current user, and locks the store. It can be called once.
func (s *Store) Open(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return s.wrap("open", err)
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return s.wrap("open", ctx.Err())
	}
	switch _, err := s.use(); {
	case err == nil:
		return s.wrap("open", errors.New("already open"))
	case !errors.Is(err, ErrNotOpen):
		return s.wrap("open", err)
	}
	if err := os.MkdirAll(filepath.Dir(s.path), 0o700); err != nil {
		return s.wrap("open", err)
	}
	store, err := s.lock(ctx)
	if err != nil {
		return s.wrap("open", err)
	}
	s.store.Store(&store)
	return nil
}

// lock opens the store. While another process has locked it, lock retries until the lock timeout
// ends.
func (s *Store) lock(ctx context.Context) (diskstore.Handle, error) {
	giveUp := time.NewTimer(s.options.lockTimeout)
	defer giveUp.Stop()
	for {
		path := diskstore.Locate(s.path)
		store, err := boltfile.OpenStore(ctx, diskstore.Config{
			Path: path, Reserve: diskspace.New(path, reserve),
			NoSync: s.options.noSync, AcceptLoss: s.options.acceptLoss,
		})
		if !errors.Is(err, ErrLocked) {
			return store, err
		}
		select {
		case <-time.After(lockRetry):
		case <-giveUp.C:
			return nil, fmt.Errorf("%w, waited %v", ErrLocked, max(s.options.lockTimeout, 0))
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", ErrLocked, ctx.Err())
		}
	}
}

// Close implements shoal.Storage. It waits for calls in progress, and may be called more than
// once.
func (s *Store) Close() error {
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	s.closed.Store(true)
	if store := s.store.Load(); store != nil {
		return s.wrap("close", (*store).Close())
	}
	return nil
}

var _ interface {
	shoal.Storage
	shoal.Opener
	shoal.RoomTeller
	shoal.DiskTeller
} = (*Store)(nil)
