package bolt

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/boltfile"
)

// ErrNotOpen is returned by Commit and Scan before Store.Open.
var ErrNotOpen = errors.New("bolt: not open")

// ErrDamaged matches the errors for a damaged file.
var ErrDamaged = errors.New("the file is damaged")

// Store stores entries in one file. Create one with [Open]. All methods may be called
// concurrently; only one Commit is carried out at a time.
type Store struct {
	path    string
	options options

	// turn is a mutex for writing, opening and closing. It is a channel, so that waiting for it can
	// end with a context.
	turn       chan struct{}
	nextShrink time.Time // guarded by turn

	mu     sync.Mutex // guards the fields below; held only for a short time
	db     *bbolt.DB
	closed bool
	failed error // the error of guard, after which bbolt may hold locks for ever
}

// Open returns a Store for the file at path. It does no I/O; the broker calls the method
// [Store.Open] when it starts.
func Open(path string, opts ...Option) *Store {
	s := &Store{path: path, options: defaults(), turn: make(chan struct{}, 1)}
	for _, opt := range opts {
		opt(&s.options)
	}
	return s
}

// Commit implements shoal.Storage. All operations are one transaction: either all of them are
// written or none.
func (s *Store) Commit(ctx context.Context, ops []shoal.Op) error {
	for i := range ops {
		if err := ops[i].Check(); err != nil {
			return s.wrap("commit", fmt.Errorf("space %q: %w", ops[i].Space, err))
		}
	}
	if err := s.takeTurn(ctx); err != nil {
		return s.wrap("commit", err)
	}
	defer s.endTurn()
	db, err := s.use()
	if err != nil {
		return s.wrap("commit", err)
	}
	return s.wrap("commit", s.guard(func() error {
		err := boltfile.Update(db, func(tx *bbolt.Tx) error { return apply(tx, ops) })
		if err != nil {
			return err
		}
		return s.shrinkIfEmpty(db)
	}))
}

// isQueue reports whether most keys of a Space are written in ascending order. Its pages then need
// no room for later insertions.
func isQueue(space string) bool {
	return space == "bodies" || strings.HasPrefix(space, "session/")
}

func apply(tx *bbolt.Tx, ops []shoal.Op) error {
	var (
		bucket *bbolt.Bucket // the bucket of the previous op, which often has the same Space
		space  string
	)
	for i := range ops {
		op := &ops[i]
		if bucket == nil || op.Space != space {
			space, bucket = op.Space, tx.Bucket(bucketName(op.Space))
		}
		var err error
		switch {
		case op.Key == nil:
			bucket = nil
			err = deleteSpace(tx, op.Space)
		case op.Value == nil:
			if bucket != nil {
				err = remove(bucket, op.Key)
			}
		default:
			if bucket == nil {
				bucket, err = createSpace(tx, op.Space)
			}
			if err == nil {
				if isQueue(op.Space) {
					bucket.FillPercent = 1
				}
				err = put(bucket, op.Key, op.Value)
			}
		}
		if err != nil {
			return fmt.Errorf("space %q: %w", op.Space, err)
		}
	}
	return nil
}

// Paged implements shoal.PagedStorage.
func (s *Store) Paged(used shoal.Storage) bool { return used == s }

// Scan implements shoal.Storage. It reads the entries in batches and calls fn outside any
// transaction, so fn may call any method of s. Entries that are written or deleted during the
// Scan may be passed or not.
func (s *Store) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	// The batches begin small, since fn may want only one entry.
	for b := (&batch{full: true, limit: 1}); b.full; b.limit = min(8*b.limit, batchEntries) {
		err := s.readBatch(space, from, b)
		for errors.Is(err, berrors.ErrDatabaseNotOpen) { // the file was just replaced or closed
			err = s.readBatch(space, from, b)
		}
		if err != nil {
			return s.wrap("scan", fmt.Errorf("space %q: %w", space, err))
		}
		if n := len(b.entries); n > 0 { // fn gets copies, because it may change them
			from = append(bytes.Clone(b.key(b.entries[n-1])), 0)
		}
		for _, e := range b.entries {
			if err := ctx.Err(); err != nil {
				return s.wrap("scan", fmt.Errorf("space %q: %w", space, err))
			}
			if err := fn(b.key(e), b.value(e)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Store) readBatch(space string, from []byte, b *batch) error {
	db, err := s.use()
	if err != nil {
		return err
	}
	return s.guard(func() error {
		return db.View(func(tx *bbolt.Tx) error {
			bucket := tx.Bucket(bucketName(space))
			if bucket == nil {
				b.full, b.entries = false, nil
				return nil
			}
			return b.read(bucket, from)
		})
	})
}

// use returns the open database.
func (s *Store) use() (*bbolt.DB, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return nil, shoal.ErrStorageClosed
	case s.failed != nil:
		return nil, s.failed
	case s.db == nil:
		return nil, ErrNotOpen
	}
	return s.db, nil
}

func (s *Store) hasFailed() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed
}

func (s *Store) takeTurn(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case s.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Store) endTurn() { <-s.turn }

// wrap adds the operation and the path to an error. It also converts the error of a database that
// was closed in the meantime.
func (s *Store) wrap(what string, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, berrors.ErrDatabaseNotOpen) {
		err = shoal.ErrStorageClosed
	}
	return fmt.Errorf("bolt: %s %s: %w", what, s.path, err)
}
