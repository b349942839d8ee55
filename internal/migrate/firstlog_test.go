package migrate

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/record"
)

// Package compattest migrates data that the release has really written. These tests are about
// data that is damaged.

// emptySnapshot has only its first record.
var emptySnapshot = []byte{4, snapshotVersion, 1, 1, 1, 0}

func restore(snapshot []byte) (*FirstLog, error) {
	return RestoreFirstLog(bufio.NewReader(bytes.NewReader(snapshot)))
}

func TestDamagedSnapshotIsRefused(t *testing.T) {
	_, err := restore(emptySnapshot)
	require.NoError(t, err)
	for size := range len(emptySnapshot) {
		_, err = restore(emptySnapshot[:size])
		require.Error(t, err, "the first %d bytes", size)
	}
	head := emptySnapshot[:5:5]
	for name, rest := range map[string][]byte{
		"unknown kind":            {1, 0xff, 0},
		"entry without a session": {1, snapEntry, 0},
		"record that is too long": binary.AppendUvarint(nil, maxRecord+1),
	} {
		_, err = restore(append(head, rest...))
		require.Error(t, err, name)
	}
}

func TestUnreadableCommandIsAnError(t *testing.T) {
	for _, cmd := range [][]byte{nil, append(record.New(), 0xff), append(record.New(), kindClaim)} {
		require.Error(t, NewFirstLog().Apply("a", cmd), "%x", cmd)
	}
}

// FuzzApply looks for a panic or an endless loop.
func FuzzApply(f *testing.F) {
	for kind := range kindDedup + 1 {
		f.Add([]byte{kind, 1, 'c', 1, 1, 1}, []byte{kindChanges, 1, 1, 'c', 1})
	}
	f.Fuzz(func(_ *testing.T, first, second []byte) {
		s := NewFirstLog()
		s.NodeUp("a")
		_ = s.Apply("a", append(record.New(), first...))
		_ = s.Apply("a", append(record.New(), second...))
		s.NodeDown("a", "b")
	})
}
