package table

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
)

// AnyVersion is shoal.AnyVersion.
const AnyVersion = math.MaxUint64

// The limits of a Write.
const (
	MaxName    = 64
	MaxKey     = 1024
	MaxValue   = 1 << 20
	MaxChanges = 10_000
	MaxBytes   = 4 << 20 // of all keys and values
)

// Change is the internal form of shoal.Record as an argument of Put, which has the documentation.
type Change struct {
	Key     string
	Value   []byte
	Version uint64
}

// Write changes records of one table, all or none. It has the limits of the node that proposes it,
// so that all nodes come to the same result.
type Write struct {
	Table   string
	Changes []Change
	Limit   int64 // for the Size of all records of all tables
	// NoRoom refuses a write that leaves more records, because memory or a disk is full. Others
	// pass, so that a user can still be disabled.
	NoRoom bool
}

// CheckName returns an error if a table cannot have a name.
func CheckName(name string) error {
	other := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '.' && r != '_' && r != '-'
	}
	if name == "" || len(name) > MaxName || strings.ContainsFunc(name, other) {
		return errs.Invalidf("shoal: a table cannot have the name %.80q; use 1 to %d lowercase "+
			"letters, digits, dots, underscores and hyphens", name, MaxName)
	}
	return nil
}

// Check returns an error if the write exceeds a limit, or has a key twice.
func (w *Write) Check() error {
	if err := CheckName(w.Table); err != nil {
		return err
	}
	size := 0
	seen := make(map[string]struct{}, min(len(w.Changes), MaxChanges))
	for _, c := range w.Changes {
		var problem string
		size += len(c.Key) + len(c.Value)
		switch _, twice := seen[c.Key]; {
		case c.Key == "" || len(c.Key) > MaxKey:
			problem = fmt.Sprintf("a key needs 1 to %d bytes", MaxKey)
		case len(c.Value) > MaxValue:
			problem = fmt.Sprintf("the value has %d bytes, and may have %d", len(c.Value), MaxValue)
		case twice:
			problem = "the key is in the write twice"
		case len(seen) == MaxChanges || size > MaxBytes:
			problem = fmt.Sprintf("a write may have %d records and %d bytes; split it", MaxChanges,
				MaxBytes)
		default:
			seen[c.Key] = struct{}{}
			continue
		}
		return errs.Invalidf("shoal: table %s, key %.80q: %s", w.Table, c.Key, problem)
	}
	return nil
}

// The kinds of commands.
const (
	kindWrite   byte = iota + 1
	kindRestore      // a Record from a shared store, which keeps its version
)

// Append appends the command for the write.
func (w *Write) Append(b []byte) []byte {
	b = codec.AppendUint(codec.AppendString(append(b, kindWrite), w.Table), uint64(w.Limit))
	b = codec.AppendUint(codec.AppendBool(b, w.NoRoom), uint64(len(w.Changes)))
	for _, c := range w.Changes {
		b = codec.AppendUint(codec.AppendString(b, c.Key), c.Version)
		b = codec.AppendBytes(codec.AppendBool(b, c.Value == nil), c.Value)
	}
	return b
}

func readWrite(r *codec.Reader) *Write {
	w := &Write{Table: r.String(), Limit: int64(r.Uint()), NoRoom: r.Bool()}
	for range r.Count() {
		c := Change{Key: r.String(), Version: r.Uint()}
		deletes := r.Bool()
		value := r.Bytes()
		if !deletes {
			c.Value = append([]byte{}, value...)
		}
		w.Changes = append(w.Changes, c)
	}
	return w
}

// AppendRestore appends the command that brings a stored record back.
func AppendRestore(b []byte, r Record) []byte { return r.Append(append(b, kindRestore)) }

var (
	// ErrConflict is shoal.ErrConflict.
	ErrConflict = errors.New("shoal: the record does not have the expected version")
	// ErrLimit means that Write.Limit has refused a write.
	ErrLimit = errors.New("shoal: the tables are at their limit")
	// ErrNoRoom means that Write.NoRoom has.
	ErrNoRoom = errors.New("shoal: memory or a disk is nearly full")
)

// Apply applies a command. It returns the version of a write, and the keys that have changed.
func (s *State) Apply(r *codec.Reader) (version uint64, keys []string, err error) {
	switch r.Byte() {
	case kindWrite:
		w := readWrite(r)
		if r.Err() == nil {
			return s.write(w)
		}
	case kindRestore:
		stored := ReadRecord(r)
		if r.Err() == nil {
			s.Restore(stored)
		}
	default:
		r.Fail()
	}
	return 0, nil, r.Err()
}

func (s *State) write(w *Write) (version uint64, keys []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	version = s.records.Get(counterKey).Version + 1
	records := make([]Record, len(w.Changes))
	var added int
	var grown int64
	for i, c := range w.Changes {
		records[i] = NewRecord(Key(w.Table, c.Key), c.Value, version)
		old := s.records.Get(records[i].Key())
		if c.Version != AnyVersion && c.Version != old.Version {
			return 0, nil, conflict(w.Table, c, old.Version)
		}
		if old.Version != 0 {
			added, grown = added-1, grown-old.Size()
		}
		if c.Value != nil {
			added, grown = added+1, grown+records[i].Size()
		}
	}
	if grown > 0 && s.bytes+grown > w.Limit {
		return 0, nil, ErrLimit
	}
	if added > 0 && w.NoRoom {
		return 0, nil, ErrNoRoom
	}
	for i, r := range records {
		keys = append(keys, r.Key())
		if w.Changes[i].Value == nil {
			s.remove(r.Key())
		} else {
			s.put(r)
		}
	}
	s.put(NewRecord(counterKey, nil, version))
	for watcher := range s.watchers[w.Table] {
		watcher.add(w.Changes)
	}
	return version, append(keys, counterKey), nil
}

func conflict(table string, c Change, present uint64) error {
	problem := fmt.Sprintf("has the version %d, not %d", present, c.Version)
	if present == 0 {
		problem = "does not exist"
	} else if c.Version == 0 {
		problem = "exists already"
	}
	return fmt.Errorf("%w: %.80q in table %s %s", ErrConflict, c.Key, table, problem)
}
