package storagetest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// Option is an option of [Run].
type Option func(*suite)

// Persistent also tests that the data is still there when the Storage is opened again with the
// same directory.
func Persistent() Option { return func(s *suite) { s.persistent = true } }

// Run tests the Storage that open returns. Each subtest calls open with an empty directory of
// its own, whose name can also be used as a prefix in a shared database. Run calls Open if the
// Storage is a [shoal.Opener], and closes the Storage at the end. With [Persistent], it also
// closes a Storage and calls open with the same directory again.
func Run(t *testing.T, open func(t *testing.T, dir string) shoal.Storage, opts ...Option) {
	s := suite{open: open}
	for _, opt := range opts {
		opt(&s)
	}
	for _, c := range []struct {
		name string
		run  func(*testing.T, suite)
	}{
		{"PutDelete", testPutDelete},
		{"DeleteSpace", testDeleteSpace},
		{"OrderOfOps", testOrderOfOps},
		{"EmptyValue", testEmptyValue},
		{"Refused", testRefused},
		{"Repeated", testRepeated},
		{"CallersSlices", testCallersSlices},
		{"BigBatch", testBigBatch},
		{"BigValues", testBigValues},
		{"LongKeys", testLongKeys},
		{"LongSpaces", testLongSpaces},
		{"SpacesApart", testSpacesApart},
		{"ScanOrder", testScanOrder},
		{"ScanFrom", testScanFrom},
		{"ScanStops", testScanStops},
		{"ScanUnknown", testScanUnknown},
		{"Context", testContext},
		{"Concurrent", testConcurrent},
		{"Closed", testClosed},
		{"Reopen", testReopen},
		{"Model", testModel},
		{"FenceOrder", testFenceOrder},
		{"FenceSpaces", testFenceSpaces},
		{"FenceAlone", testFenceAlone},
		{"FenceOutlivesSpace", testFenceOutlivesSpace},
		{"FenceRefused", testFenceRefused},
		{"FenceRace", testFenceRace},
		{"Spaces", testSpaces},
		{"BodiesAndRanges", testBodiesAndRanges},
		{"LongRange", testLongRange},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Cleanup(func() {
				if t.Failed() {
					t.Log("What to change:", remedies[c.name])
				}
			})
			c.run(t, s)
		})
	}
}

type suite struct {
	open       func(t *testing.T, dir string) shoal.Storage
	persistent bool
}

// new returns an open Storage with an empty directory, and closes it at the end of the test.
func (s suite) new(t *testing.T) shoal.Storage {
	t.Helper()
	st := s.reopen(t, t.TempDir())
	t.Cleanup(func() {
		if err := st.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return st
}

// reopen returns an open Storage for an existing directory. The caller must close it.
func (s suite) reopen(t *testing.T, dir string) shoal.Storage {
	t.Helper()
	st := s.open(t, dir)
	require.NotNil(t, st, "open returned nil")
	if o, ok := st.(shoal.Opener); ok {
		require.NoError(t, o.Open(t.Context()), "Open")
	}
	return st
}

func put(space, key, value string) shoal.Op {
	return shoal.Op{Space: space, Key: []byte(key), Value: []byte(value)} // []byte("") is not nil
}

func del(space, key string) shoal.Op { return shoal.Op{Space: space, Key: []byte(key)} }

func drop(space string) shoal.Op { return shoal.Op{Space: space} }

func commit(t testing.TB, st shoal.Storage, ops ...shoal.Op) {
	t.Helper()
	require.NoError(t, st.Commit(t.Context(), ops), "Commit")
}

// pair is an entry that Scan has returned.
type pair struct{ key, value string }

func scan(t testing.TB, st shoal.Storage, space string, from []byte) []pair {
	t.Helper()
	return scanCtx(t.Context(), t, st, space, from)
}

func scanCtx(ctx context.Context, t require.TestingT, st shoal.Storage, space string,
	from []byte,
) []pair {
	pairs := []pair{}
	err := st.Scan(ctx, space, from, func(key, value []byte) error {
		require.NotNil(t, value, "Scan passed a nil value")
		pairs = append(pairs, pair{string(key), string(value)})
		return nil
	})
	require.NoError(t, err, "Scan")
	return pairs
}

// requirePairs compares entries. It does not print long values.
func requirePairs(t require.TestingT, want, got []pair, about string) {
	require.Len(t, brief(got), len(want), about)
	for i := range want {
		if want[i] != got[i] {
			require.Equal(t, brief(want[i:i+1]), brief(got[i:i+1]), "%s: entry %d", about, i)
			require.FailNow(t, "entries differ behind their beginning", "%s: entry %d", about, i)
		}
	}
}

func brief(pairs []pair) []pair {
	const most = 40
	out := make([]pair, len(pairs))
	for i, p := range pairs {
		out[i] = pair{p.key[:min(len(p.key), most)], p.value[:min(len(p.value), most)]}
	}
	return out
}
