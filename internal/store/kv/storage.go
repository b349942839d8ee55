package kv

import (
	"cmp"
	"context"
)

// Storage is the internal form of shoal.Storage, which has the documentation.
type Storage interface {
	Commit(ctx context.Context, ops []Op) error
	Scan(ctx context.Context, space string, from []byte, fn func(key, value []byte) error) error
	Close() error
}

// Op is the internal form of shoal.PagedOp, which has the documentation.
type Op struct {
	Space      string
	Key, Value []byte
	Body, End  []byte
}

// PagedStorage is a FencedStorage that implements Op.Body and Op.End; see shoal.PagedFencedStorage.
type PagedStorage interface {
	Paged() bool
}

// VolatileTeller is the internal form of shoal.VolatileTeller, which has the documentation.
type VolatileTeller interface {
	Volatile() bool
}

// DegradedTeller is the internal form of shoal.DegradedTeller, which has the documentation.
type DegradedTeller interface {
	Degraded() string
}

// FullTeller is the internal form of shoal.FullTeller, which has the documentation.
type FullTeller interface {
	Full(ctx context.Context) bool
}

// MemoryTeller is the internal form of shoal.MemoryTeller, which has the documentation.
type MemoryTeller interface {
	FreeMemory() int64
}

// RoomTeller is the internal form of shoal.RoomTeller, which has the documentation.
type RoomTeller interface {
	Room(ctx context.Context) int64
}

// DiskTeller is the internal form of shoal.DiskTeller, which has the documentation.
type DiskTeller interface {
	DiskSpace() (total, free int64)
}

// Opener is the internal form of shoal.Opener, which has the documentation.
type Opener interface {
	Open(ctx context.Context) error
}

// StorageAdviser is the internal form of shoal.StorageAdviser, which has the
// documentation.
type StorageAdviser interface {
	Advice() []string
}

// Fence is the internal form of shoal.Fence, which has the documentation.
type Fence struct{ Epoch, Step uint64 }

// Compare returns -1 if f is less than g, 0 if they are equal, and 1 if f is greater.
func (f Fence) Compare(g Fence) int {
	return cmp.Or(cmp.Compare(f.Epoch, g.Epoch), cmp.Compare(f.Step, g.Step))
}

// FencedStorage is the internal form of shoal.FencedStorage, which has the documentation.
type FencedStorage interface {
	Storage

	CommitFenced(ctx context.Context, ops []Op, fences map[string]Fence) (stale []string, err error)
	Spaces(ctx context.Context, prefix string, fn func(space string) error) error
}

// RunTeller is the internal form of shoal.RunTeller, which has the documentation.
type RunTeller interface {
	Runs(ctx context.Context) ([]string, error)
}

// FailoverTeller is the internal form of shoal.FailoverTeller, which has the documentation.
type FailoverTeller interface {
	PromotedRuns(ctx context.Context) ([]string, error)
}

// ShardedStorage is the internal form of shoal.ShardedStorage, which has the documentation.
type ShardedStorage interface {
	Shards() []string
	ShardOf(space string) string
	ShardFull(ctx context.Context, shard string) bool
	ShardRun(ctx context.Context, shard string) (string, error)
}

// Syncer is the internal form of shoal.Syncer, which has the documentation.
type Syncer interface {
	Sync(ctx context.Context, shard string) error
}
