// Package diskspace keeps a reserve on the disk of a store. Clients can empty their queues only
// while the store can write, so it must stop growing before the disk is full, and must have space
// left when another program has filled the disk.
package diskspace

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
)

// Usage is the size of a file system, and how much of it this process can write. Both are 0 if that
// is unknown.
type Usage struct{ Total, Free int64 }

// ErrFull is the error for a write that was not tried, or is waiting, for lack of space.
var ErrFull = fmt.Errorf("too little space is free: %w", syscall.ENOSPC)

// IsFull reports whether a write has failed because the disk is full, or a quota is used up.
func IsFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, errQuota)
}

// FileName is the name of the ballast in the directory of a store.
const FileName = "RESERVE"

// step is the least part of the ballast that is released. The rest stays safe from a program that
// takes all space it can get.
const step = 512 << 10

// Reserve has two parts. The headroom is free space that the store does not fill with new data. The
// ballast is a file without content, which is made smaller when the disk is full nevertheless. The
// methods may be called concurrently.
type Reserve struct {
	dir     string
	sizes   Sizes
	ballast atomic.Int64 // its size
	busy    atomic.Bool  // it is being resized
}

// Sizes are those of the two parts of a Reserve. On a small disk, the headroom is one part in OneIn
// of the disk, and the ballast an eighth.
type Sizes struct{ Headroom, OneIn, Ballast int64 }

// New returns the Reserve in a directory, which need not exist yet. Restore creates the ballast.
func New(dir string, s Sizes) *Reserve {
	r := &Reserve{dir: dir, sizes: s}
	if info, err := os.Stat(r.path()); err == nil {
		r.ballast.Store(info.Size())
	}
	return r
}

func (r *Reserve) path() string { return filepath.Join(r.dir, FileName) }

// Usage returns that of the disk. Free does not include the ballast.
func (r *Reserve) Usage() Usage { return Of(r.dir) }

// Room returns by how many bytes the store may grow before it uses the reserve. It is negative
// while a part of the reserve is used.
func (r *Reserve) Room() int64 {
	u := r.Usage()
	if u.Total == 0 {
		return math.MaxInt64
	}
	headroom := min(r.sizes.Headroom, u.Total/r.sizes.OneIn)
	return u.Free + r.ballast.Load() - r.fullBallast(u) - headroom
}

func (r *Reserve) fullBallast(u Usage) int64 { return min(r.sizes.Ballast, u.Total/8) }

// Restore gives the ballast its full size, if the headroom remains free. A ballast that cannot be
// written is tried again by the next call.
func (r *Reserve) Restore() {
	if r.ballast.Load() == r.sizes.Ballast || r.Room() < 0 {
		return
	}
	if want := r.fullBallast(r.Usage()); r.ballast.Load() < want {
		r.resize(want)
	}
}

// Release frees at least so many bytes of the ballast, or all that is left. It returns false if
// there is nothing to free.
func (r *Reserve) Release(bytes int64) bool {
	have := r.ballast.Load()
	return have > 0 && r.resize(max(0, have-max(step, bytes)))
}

// Ensure returns an error that matches ErrFull unless so many bytes are free. It releases ballast
// if that is enough.
func (r *Reserve) Ensure(bytes int64) error {
	u := r.Usage()
	lacking := bytes - u.Free
	if u.Total == 0 || lacking <= 0 || lacking <= r.ballast.Load() && r.Release(lacking) {
		return nil
	}
	return fmt.Errorf("%w: %d KiB are free, and %d KiB are needed", ErrFull, u.Free>>10, bytes>>10)
}

// resize reports whether the size may have changed.
func (r *Reserve) resize(size int64) bool {
	if !r.busy.CompareAndSwap(false, true) {
		return true
	}
	defer r.busy.Store(false)
	f, err := os.OpenFile(r.path(), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			r.ballast.Store(0)
		}
		return false
	}
	defer func() { _ = f.Close() }() // the content does not matter
	if have := r.ballast.Load(); size < have {
		err = f.Truncate(size)
	} else {
		err = allocate(f, have, size)
		if err != nil {
			_ = f.Truncate(have) // otherwise the file only takes space
		}
	}
	if err == nil {
		r.ballast.Store(size)
	}
	return err == nil
}

// writeZeros extends a file from one size to another.
func writeZeros(f *os.File, from, to int64) error {
	zeros := make([]byte, step)
	for ; from < to; from += step {
		if _, err := f.WriteAt(zeros[:min(step, to-from)], from); err != nil {
			return err
		}
	}
	return nil
}
