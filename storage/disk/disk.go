package disk

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/migrate/boltfile"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
	"github.com/shoalmq/shoal/internal/store/kv/diskstore"
)

// The errors of this package. Use errors.Is to compare them.
var (
	// ErrNotOpen is returned by Commit and Scan before Store.Open.
	ErrNotOpen = errors.New("disk: not open")
	// ErrDamaged matches the errors for damaged, truncated or missing files.
	ErrDamaged = diskstore.ErrDamaged
	// ErrLocked matches the error of Store.Open if another process, or another Store, has opened
	// the store.
	ErrLocked = diskstore.ErrLocked
	// ErrNewerFormat matches the error of Store.Open for a store that a newer version of this
	// package has written.
	ErrNewerFormat = diskstore.ErrNewerFormat
	// ErrForeign matches the error of Store.Open for a file that comqtt has written.
	ErrForeign = boltfile.ErrForeign
)

// Store stores entries on a local disk. Create one with [Open]. All methods may be called
// concurrently; only one Commit is carried out at a time.
type Store struct {
	path    string
	options options

	// turn is a mutex for opening and closing. It is a channel, so that waiting for it can end with
	// a context.
	turn   chan struct{}
	store  atomic.Pointer[diskstore.Handle]
	closed atomic.Bool
}

// Open returns a Store at path. It does no I/O; the broker calls the method [Store.Open] when it
// starts.
func Open(path string, opts ...Option) *Store {
	s := &Store{path: path, options: defaults(), turn: make(chan struct{}, 1)}
	for _, opt := range opts {
		opt(&s.options)
	}
	return s
}

// Commit implements shoal.Storage. Either all operations are written or none.
func (s *Store) Commit(ctx context.Context, ops []shoal.Op) error {
	list := make([]diskstore.Op, len(ops))
	for i := range ops {
		if err := ops[i].Check(); err != nil {
			return s.wrap("commit", fmt.Errorf("space %q: %w", ops[i].Space, err))
		}
		list[i] = diskstore.Op(ops[i])
	}
	store, err := s.use()
	if err == nil {
		err = store.Commit(ctx, list)
	}
	return s.wrap("commit", err)
}

// Paged implements shoal.PagedStorage.
func (s *Store) Paged(used shoal.Storage) bool { return used == s }

// Scan implements shoal.Storage. It reads the entries in batches and holds no lock while it calls
// fn, so fn may call any method of s. Entries that are written or deleted during the Scan may be
// passed or not.
func (s *Store) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	var stopped error
	store, err := s.use()
	if err == nil {
		err = store.Scan(ctx, space, from, func(key, value []byte) error {
			stopped = fn(key, value)
			return stopped
		})
	}
	if stopped != nil {
		return stopped
	}
	return s.wrap("scan", err)
}

// Room implements shoal.RoomTeller.
func (s *Store) Room(context.Context) int64 {
	if store, err := s.use(); err == nil {
		return store.Room()
	}
	return math.MaxInt64 // Commit has the error
}

// DiskSpace implements shoal.DiskTeller.
func (s *Store) DiskSpace() (total, free int64) {
	usage := diskspace.Of(s.path)
	return usage.Total, usage.Free
}

// use returns the open store.
func (s *Store) use() (diskstore.Handle, error) {
	switch store := s.store.Load(); {
	case s.closed.Load():
		return nil, shoal.ErrStorageClosed
	case store == nil:
		return nil, ErrNotOpen
	default:
		return *store, nil
	}
}

// wrap adds the operation and the path to an error.
func (s *Store) wrap(what string, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, diskstore.ErrClosed) {
		err = shoal.ErrStorageClosed
	}
	return fmt.Errorf("disk: %s %s: %w", what, s.path, err)
}
