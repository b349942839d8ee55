package history_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/history"
)

func TestEndlessCopies(t *testing.T) {
	// repeat lets the publisher lose its connection before each acknowledgement.
	repeat := func(s *script, n int) {
		k := s.persistent("k", "t")
		p := s.as("p", "n1").open(keep).sends("m", 1, id(1))
		k.got("m", 1)
		for range n - 1 {
			p.lost().open(keep, present).sends("m", 1, dup, id(1))
			k.got("m", 1)
		}
	}
	run(t, []scenario{
		{"a few", func(s *script) { repeat(s, 7) }, nil},
		{"many", func(s *script) { repeat(s, 8) }, one(history.EndlessCopies)},
		{"a session that stores nothing has fewer", func(s *script) {
			s.transient("guest", "t")
			repeat(s, 8)
		}, one(history.EndlessCopies)},
	}, history.Options{})

	s := &script{}
	s.persistent("refuses", "t")
	repeat(s, 8)
	r := history.Check(s.h, history.Options{})
	require.Empty(t, r.Violations)
	require.Contains(t, r.Summary.String(), "refused-by-some 1")
}
