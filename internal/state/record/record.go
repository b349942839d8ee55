// Package record encodes application messages and the entries of session queues, as the broker
// stores them and as nodes send them to each other. It builds on package codec.
//
// A record starts with a version (New, Open). Messages and entries are parts of records and have no
// version of their own. What a Read function returns may refer to the memory of the record; each
// function says so.
package record

import (
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// ErrVersion says that a record was written by a later version of the program.
var ErrVersion = errors.New("shoal: record of an unknown version")

const (
	version = 1
	// timedVersion starts a record in a store whose message is timed, so that an earlier release
	// refuses the record and does not misread it. Package sessionkv has the versions 2 and 4.
	timedVersion = 3
)

// New starts a record.
func New() []byte { return Append(make([]byte, 0, 64)) }

// NewFor starts a record for a store that will contain m.
func NewFor(m *session.Message) []byte {
	if m.IsTimed() {
		return append(make([]byte, 0, 64), timedVersion)
	}
	return New()
}

// Append starts a record at the end of b.
func Append(b []byte) []byte { return append(b, version) }

// Open checks the version of a record and returns a reader of the rest, which refers to b.
func Open(b []byte) (*codec.Reader, error) {
	r := codec.NewReader(b)
	if v := r.Byte(); r.Err() != nil || v != version && v != timedVersion {
		return nil, fmt.Errorf("%w: %d", ErrVersion, v)
	}
	return r, nil
}
