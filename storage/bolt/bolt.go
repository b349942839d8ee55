// Package bolt is the former name of package [disk]. Both open the same data.
//
// Deprecated: Import github.com/shoalmq/shoal/storage/disk, which has the same names.
package bolt

import (
	"time"

	"github.com/shoalmq/shoal/storage/disk"
)

// The errors of package [disk].
var (
	ErrNotOpen     = disk.ErrNotOpen
	ErrDamaged     = disk.ErrDamaged
	ErrLocked      = disk.ErrLocked
	ErrNewerFormat = disk.ErrNewerFormat
	ErrForeign     = disk.ErrForeign
)

// Store is [disk.Store].
type Store = disk.Store

// Option is [disk.Option].
type Option = disk.Option

// Open calls [disk.Open].
func Open(path string, opts ...Option) *Store { return disk.Open(path, opts...) }

// WithLockTimeout calls [disk.WithLockTimeout].
func WithLockTimeout(d time.Duration) Option { return disk.WithLockTimeout(d) }

// WithNoSync calls [disk.WithNoSync].
func WithNoSync() Option { return disk.WithNoSync() }

// WithAcceptLoss calls [disk.WithAcceptLoss].
func WithAcceptLoss() Option { return disk.WithAcceptLoss() }
