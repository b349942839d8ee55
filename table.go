package shoal

import (
	"cmp"
	"context"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/state/table"
)

// Table is a named set of small records for extensions, such as users or rules. All nodes of a
// cluster have all records in memory. Records survive a restart if sessions do, and are in backups.
// No MQTT client can read them. All methods may be called concurrently.
//
// Reads ask no other node, and see every write that has returned on any node. To ensure that, they
// wait, until their context ends, while this node does not serve clients. They may also see a write
// that has not returned yet. The methods keep working while [Broker.Shutdown] disconnects the
// clients.
//
// Large tables have a cost beyond memory. Each snapshot of a node contains all records. With Redis,
// one node copies the records there, and compares all of them with Redis whenever it takes over
// that task. Retained messages and wills wait for this comparison.
type Table struct {
	b    *Broker
	name string
}

// Table returns the table with a name, which need not be created. A name has 1 to 64 lowercase
// letters, digits, dots, underscores and hyphens; otherwise the methods return an error. Names that
// start with "shoal." are those of this module's packages. It is the same on all nodes of a
// cluster, and this node need not serve yet.
func (b *Broker) Table(name string) *Table { return &Table{b, name} }

// WithTableLimit limits the size of all tables together, which each node has in memory. A record
// counts with its key, its value, the name of its table and 65 bytes. In a cluster, the limit of
// the node that writes applies. The default is 1 GiB.
func WithTableLimit(bytes int64) Option { return func(c *config) { c.tableLimit = bytes } }

// Record is a record of a [Table].
type Record struct {
	Key   string // 1 to 1,024 bytes
	Value []byte // up to 1 MiB
	// Version is that of the write that has last changed the record, and 0 if there is no such
	// record. For [Table.Put] it is the version that the record must have, or AnyVersion.
	Version uint64
}

// AnyVersion lets a write succeed whatever version a record has, and also if there is none.
const AnyVersion uint64 = table.AnyVersion

// ErrConflict means that a record did not have the version that a write expected. Nothing was
// changed. It is wrapped.
var ErrConflict = table.ErrConflict

// Get returns the record with a key. If there is none, its Version is 0 and its Value nil. Either
// can be changed and passed to [Table.Put], which fails if somebody else has written meanwhile.
func (t *Table) Get(ctx context.Context, key string) (Record, error) {
	state, err := partsOf(t.b).tables.Read(ctx, t.name)
	if err != nil {
		return Record{}, publicError(err)
	}
	if r := state.Get(table.Key(t.name, key)); r.Version != 0 {
		return Record{key, []byte(r.Value()), r.Version}, nil
	}
	return Record{Key: key}, nil
}

// TableListOptions are the options of [Table.List].
type TableListOptions struct {
	Prefix string // of the keys
	After  string // the last key of the previous page
	Limit  int    // the number of records in a page, up to 10,000; default 100
}

// List returns a page of records in the order of their keys. A page with fewer records than the
// limit is the last one.
func (t *Table) List(ctx context.Context, o TableListOptions) ([]Record, error) {
	if o.Limit < 0 || o.Limit > table.MaxChanges {
		return nil, errs.Invalidf("shoal: TableListOptions.Limit is %d; use 1 to %d, or 0 for 100",
			o.Limit, table.MaxChanges)
	}
	state, err := partsOf(t.b).tables.Read(ctx, t.name)
	if err != nil {
		return nil, publicError(err)
	}
	found := state.List(t.name, o.Prefix, o.After, cmp.Or(o.Limit, 100))
	page := make([]Record, len(found))
	for i, r := range found {
		_, key := r.Split()
		page[i] = Record{key, []byte(r.Value()), r.Version}
	}
	return page, nil
}

// Len returns the number of records.
func (t *Table) Len(ctx context.Context) (int, error) {
	state, err := partsOf(t.b).tables.Read(ctx, t.name)
	if err != nil {
		return 0, publicError(err)
	}
	return state.Len(t.name), nil
}

// Put writes records, all or none, and deletes those whose Value is nil. It returns their new
// version, which is greater than that of every earlier write. One call takes up to 10,000 records
// and 4 MiB.
//
// Put returns when the records are on the disks of a majority of the nodes and in the Storage, as
// far as these exist, every serving node has them, and the watchers have handled them.
//
// The error is [ErrConflict] if a record does not have its Version. It is an [*Error] with Quota
// exceeded (0x97) above [WithTableLimit], and for new records while memory or the store is full.
// After Server unavailable (0x88), the write may still take effect.
func (t *Table) Put(ctx context.Context, records ...Record) (version uint64, err error) {
	changes := make([]table.Change, len(records))
	for i, r := range records {
		changes[i] = table.Change(r)
	}
	version, err = partsOf(t.b).tables.Write(ctx, t.name, changes)
	return version, publicError(err)
}

// Delete deletes a record if it has a version, which may be [AnyVersion]; see [Table.Put].
func (t *Table) Delete(ctx context.Context, key string, version uint64) error {
	_, err := t.Put(ctx, Record{Key: key, Version: version})
	return err
}

// Watch calls fn with the keys that any node has written or deleted since the last call, on the
// caller's goroutine. If keys is nil, any record may have changed: at the first call, after this
// node has caught up from a snapshot, and after very many changes. Watch may be called before
// [Broker.Start], and while this node is not serving. It returns the error of ctx, or [ErrClosed]
// when the broker stops.
//
// A write waits up to 5 s for fn to return, on all serving nodes. Whatever fn does with a change is
// therefore in effect on all nodes when the write returns. A write with the context of fn does not
// wait.
func (t *Table) Watch(ctx context.Context, fn func(ctx context.Context, keys []string)) error {
	if fn == nil {
		return errs.Invalidf("shoal: Table.Watch: the function is nil")
	}
	return publicError(partsOf(t.b).tables.Watch(ctx, t.name, fn))
}
