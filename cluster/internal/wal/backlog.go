package wal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/migrate/boltfile"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
	"github.com/shoalmq/shoal/internal/store/kv/diskstore"
)

const (
	backlogFile = "backlog.db"
	// badBacklogFile exists if the backlog was found to be damaged. Its text says how.
	badBacklogFile = "backlog.damaged"
)

// Backlog is a shoal.Storage for the queues that the state machine does not keep in memory. It is a
// store of package diskstore whose damage is a fault of the node's disk.
type Backlog struct {
	path   string
	disk   faults.Disk
	health *Health
	store  diskstore.Handle

	mu     sync.Mutex
	failed error // set after Close, and when the store is damaged
	// discarded is set from MakeRoom until the state machine clears the store for the snapshot.
	discarded bool
}

func openBacklog(cfg Config, reserve *diskspace.Reserve) (b *Backlog, err error) {
	b = &Backlog{path: filepath.Join(cfg.Dir, backlogFile), disk: cfg.Disk}
	if what, err := os.ReadFile(filepath.Join(cfg.Dir, badBacklogFile)); err == nil {
		return nil, &damageError{b.path, string(what)}
	}
	b.store, err = boltfile.OpenStore(context.Background(),
		diskstore.Config{Path: b.path, Backlog: true, Reserve: reserve})
	if errors.Is(err, diskstore.ErrDamaged) {
		return nil, &damageError{b.path, err.Error()}
	}
	return b, err
}

// use calls fn unless the Backlog has failed, and records damage that fn finds.
func (b *Backlog) use(fn func() error) error {
	b.mu.Lock()
	err := b.failed
	b.mu.Unlock()
	if err != nil {
		return err
	}
	err = fn()
	// If an error of the system has stopped the store, that opens itself again.
	crashed := errors.Is(err, diskstore.ErrStopped) && !errors.As(err, new(syscall.Errno))
	if crashed || errors.Is(err, diskstore.ErrDamaged) {
		b.MarkDamaged(err)
	}
	return err
}

// MarkDamaged records that the store lacks what the state machine needs. The disk counts as faulty
// from now on, and the next Open treats the node's data as damaged. After Close it does nothing.
func (b *Backlog) MarkDamaged(what error) {
	damage := &damageError{b.path, what.Error()}
	b.mu.Lock()
	first := b.failed == nil && !b.discarded
	if first {
		b.failed = damage
	}
	b.mu.Unlock()
	if !first {
		return
	}
	// If the mark cannot be written, the next start finds the damage again.
	_ = writeDurably(filepath.Join(filepath.Dir(b.path), badBacklogFile), []byte(what.Error()))
	_ = b.health.track(0, func() error {
		return fmt.Errorf("%w; restart this node, so that it copies everything again", damage)
	})
}

// Damage returns what MarkDamaged has recorded, or nil.
func (b *Backlog) Damage() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if asDamage(b.failed) == nil {
		return nil
	}
	return b.failed
}

// Scan implements shoal.Storage.
func (b *Backlog) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	return b.use(func() error { return b.store.Scan(context.WithoutCancel(ctx), space, from, fn) })
}

// Commit implements shoal.Storage.
func (b *Backlog) Commit(ctx context.Context, ops []shoal.Op) error {
	size := 0
	list := make([]diskstore.Op, len(ops))
	for i := range ops {
		size += len(ops[i].Value)
		list[i] = diskstore.Op(ops[i])
		if ops[i].Key == nil {
			b.mu.Lock()
			b.discarded = false
			b.mu.Unlock()
		}
	}
	if size > 0 {
		if _, err := b.disk.Write(size); err != nil {
			return err
		}
		if err := b.disk.Sync(); err != nil {
			return err
		}
	}
	return b.use(func() error { return b.store.Commit(ctx, list) })
}

// Close implements shoal.Storage.
func (b *Backlog) Close() error {
	b.mu.Lock()
	b.failed = shoal.ErrStorageClosed
	b.mu.Unlock()
	return b.store.Close()
}
