package storagetest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/shoalmq/shoal"
)

// pagedAndFenced returns a PagedFencedStorage. If the driver has none, it skips the test.
func (s suite) pagedAndFenced(t *testing.T) shoal.PagedFencedStorage {
	t.Helper()
	st, ok := s.fenced(t).(shoal.PagedFencedStorage)
	if !ok || !st.Paged(st) {
		t.Skip("no PagedFencedStorage")
	}
	return st
}

func paged(op shoal.Op) shoal.PagedOp { return shoal.PagedOps([]shoal.Op{op})[0] }

func withBody(op shoal.Op, body string) shoal.PagedOp {
	return shoal.PagedOp{Space: op.Space, Key: op.Key, Value: op.Value, Body: []byte(body)}
}

func delRange(space, from, end string) shoal.PagedOp {
	return shoal.PagedOp{Space: space, Key: []byte(from), End: []byte(end)}
}

// testBodiesAndRanges commits random batches with few different bodies, some of them twice, and
// compares the Storage with a model after each of them.
func testBodiesAndRanges(t *testing.T, s suite) {
	st := s.pagedAndFenced(t)
	ctx := t.Context()
	spaces := []string{"a", "b", "c"}
	keys := rapid.StringMatching(`[a-c]{1,2}`)
	bodies := rapid.SampledFrom([]string{"", "one", "two", strings.Repeat("three", 1000)})
	op := rapid.Custom(func(t *rapid.T) shoal.PagedOp {
		space, key := rapid.SampledFrom(spaces).Draw(t, "space"), keys.Draw(t, "key")
		switch n := rapid.IntRange(0, 19).Draw(t, "kind"); {
		case n < 12:
			return withBody(put(space, key, fmt.Sprint(n)), bodies.Draw(t, "body"))
		case n < 16:
			return paged(del(space, key))
		case n < 19:
			return delRange(space, key, keys.Draw(t, "end"))
		}
		return paged(drop(space))
	})
	rapid.Check(t, func(t *rapid.T) {
		m := model{}
		require.NoError(t, st.Commit(ctx, []shoal.Op{drop("a"), drop("b"), drop("c")}))
		for _, ops := range rapid.SliceOfN(rapid.SliceOfN(op, 1, 12), 1, 6).Draw(t, "batches") {
			for _, op := range ops {
				m.applyPaged(op)
			}
			for range rapid.IntRange(1, 2).Draw(t, "times") {
				_, err := st.CommitPaged(ctx, ops, nil)
				require.NoError(t, err)
			}
			for _, space := range spaces {
				requirePairs(t, m.scan(space, ""), scanCtx(ctx, t, st, space, nil), space)
			}
		}
	})
}

// testLongRange deletes ranges of many entries that share a body, and checks that a stale owner
// can delete neither entries nor the body.
func testLongRange(t *testing.T, s suite) {
	st := s.pagedAndFenced(t)
	commit := func(f shoal.Fence, ops ...shoal.PagedOp) []string {
		stale, err := st.CommitPaged(t.Context(), ops, map[string]shoal.Fence{"s": f, "other": f})
		require.NoError(t, err, "CommitPaged")
		return stale
	}
	ops := []shoal.PagedOp{withBody(put("other", "k", "a "), "body")}
	for i := range 10_000 {
		ops = append(ops, withBody(put("s", fmt.Sprintf("%05d", i), "a "), "body"))
	}
	require.Empty(t, commit(fence(2, 0), ops...))
	require.Len(t, commit(fence(1, 0), delRange("s", "0", "1"), paged(drop("other"))), 2)
	require.Len(t, scan(t, st, "s", nil), 10_000)
	require.Empty(t, commit(fence(2, 0), delRange("s", "00001", "08000")))
	left := scan(t, st, "s", nil)
	require.Len(t, left, 2001)
	require.Equal(t, []pair{{"00000", "a body"}, {"08000", "a body"}}, left[:2])
	require.Empty(t, commit(fence(2, 0), paged(drop("s"))))
	require.Equal(t, []pair{{"k", "a body"}}, scan(t, st, "other", nil))
}
