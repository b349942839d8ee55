package bolt

import (
	"fmt"

	"github.com/shoalmq/shoal/internal/boltfile"
)

// guard calls fn, which uses bbolt, and converts a panic to an error. All later calls return that
// error as well; see boltfile.Guard.
//
// fn must not call functions of the caller of this package, because their panics are not caused by
// the file.
func (s *Store) guard(fn func() error) error {
	damage, err := boltfile.Guard(fn)
	if damage != nil {
		err = fmt.Errorf("%w: %w", ErrDamaged, damage)
		s.mu.Lock()
		s.failed = err
		s.mu.Unlock()
	}
	return err
}
