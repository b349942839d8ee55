package stream

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The directory leads to all parts that have a match, even if topics are longer than their bounds.
func TestPartsHaveAllMatches(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, prefix := range []string{"", strings.Repeat("x", boundBytes-2) + "/"} {
		level := func() string { return []string{"", "!", fmt.Sprint(random.IntN(40))}[min(2, random.IntN(20))] }
		name := func() string {
			return prefix + strings.Join([]string{"t" + level(), level(), level()}[:1+random.IntN(3)], "/")
		}
		ps := newPostings(1)
		var names []string
		for ps.through < 8000 {
			ps.through++
			names = append(names, name())
			ps.add(ps.through, names[len(names)-1])
		}
		parts, d := ps.encode()
		require.Greater(t, len(parts), 3)
		for i := range d.parts {
			d.parts[i].position = uint64(i)
		}
		for range 100 {
			filter := []string{name(), name() + "/#", name() + "/+", prefix + "+/" + level(), "#", ""}[random.IntN(6)]
			var want, got []uint64
			for i, topic := range names {
				if matches(filter, topic) {
					want = append(want, uint64(i+1))
				}
			}
			for _, at := range d.partsFor(filter) {
				var err error
				got, err = findInPart(got, parts[at], ps.span, filter)
				require.NoError(t, err)
			}
			require.Equal(t, want, slices.Sorted(slices.Values(got)), filter)
			require.Equal(t, want, slices.Sorted(slices.Values(ps.find(filter))), filter)
			if prefix == "" && isTopic(filter) {
				require.LessOrEqual(t, len(d.partsFor(filter)), 2)
			}
		}
	}
}

// A damaged record of the index, or a damaged answer, is refused without a panic.
func FuzzDecode(f *testing.F) {
	ps := newPostings(1)
	ps.add(1, "a")
	ps.through = 1
	parts, d := ps.encode()
	for _, seed := range [][]byte{parts[0], d.encode(), new(Request).encode()} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if d := decodeDirectory(data); d != nil {
			require.LessOrEqual(t, len(d.partsFor("a/#")), len(d.parts))
		}
		_, _ = findInPart(nil, data, span{1, 1}, "#")
		_, _ = decodeRequest(data)
		_, _ = decodeAnswer(data)
	})
}
