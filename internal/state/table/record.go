package table

import (
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// Record is a record of one of the tables. It never changes.
type Record struct {
	data    string // the key and then the value, so that they need one allocation
	keyLen  int
	Version uint64
}

// Key returns the key of a record among those of all tables. The name of a table has no slash.
func Key(table, key string) string { return table + "/" + key }

// counterKey is that of the record whose Version is the last that was given. Without it, a version
// could be given again after its record was deleted and the broker restarted.
const counterKey = "/"

// NewRecord returns a Record with a result of Key.
func NewRecord(key string, value []byte, version uint64) Record {
	return Record{key + string(value), len(key), version}
}

// Key returns the name of the table and the key in it; see the function Key.
func (r Record) Key() string { return r.data[:r.keyLen] }

// Value returns the value.
func (r Record) Value() string { return r.data[r.keyLen:] }

// Split returns the two parts of the key. The name is empty if the record is in no table.
func (r Record) Split() (table, key string) {
	table, key, _ = strings.Cut(r.Key(), "/")
	return table, key
}

// recordCost is about the memory that a Record needs beside its key and value.
const recordCost = 64

// Size returns the bytes with which the record counts against the limit.
func (r Record) Size() int64 { return int64(len(r.data) + recordCost) }

// Append appends the form that the record has in a store, a snapshot and a backup.
func (r Record) Append(b []byte) []byte {
	b = codec.AppendString(codec.AppendUint(b, r.Version), r.Key())
	return codec.AppendString(b, r.Value())
}

// ReadRecord reads what Append has appended.
func ReadRecord(r *codec.Reader) Record {
	version := r.Uint()
	key := r.String()
	value := r.Bytes()
	if version == 0 || !strings.Contains(key, "/") {
		r.Fail()
	}
	return NewRecord(key, value, version)
}
