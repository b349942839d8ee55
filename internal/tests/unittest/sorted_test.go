package unittest

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/sorted"
)

type pair struct {
	key   string
	value int
}

func (p pair) Key() string { return p.key }

func filled(n int) *sorted.Set[pair] {
	var s sorted.Set[pair]
	for i := range n {
		s.Put(pair{strconv.Itoa(i), i})
	}
	return &s
}

func TestSetIsLikeAMap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var s sorted.Set[pair]
	model := make(map[string]pair)
	for _, putPercent := range []int{90, 50, 10, 0, 70} {
		for step := range 10_000 {
			key := strconv.Itoa(random.IntN(1500))
			if random.IntN(100) < putPercent {
				model[key] = pair{key, step}
				s.Put(model[key])
			} else {
				delete(model, key)
				s.Delete(key)
			}
			key = strconv.Itoa(random.IntN(1500))
			require.Equal(t, model[key], s.Get(key))
			require.Equal(t, len(model), s.Len())
		}
		for _, first := range []string{"", "5", "50x", "x"} {
			var want []pair
			for _, key := range slices.Sorted(maps.Keys(model)) {
				if key >= first {
					want = append(want, model[key])
				}
			}
			require.Equal(t, want, slices.Collect(s.From(first)))
		}
	}
}

func TestCountsAreLikeAMap(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	var counts sorted.Counts
	want := make(map[string]int)
	for range 20_000 {
		name, n := strconv.Itoa(random.IntN(1000)), random.IntN(5)-2
		counts.Add(name, n)
		want[name] = max(0, want[name]+n)
		if next := counts.Next(name); want[name] > 0 {
			require.Equal(t, sorted.Count{Name: name, N: want[name]}, next)
		} else {
			require.NotEqual(t, name, next.Name)
		}
	}
}

func TestLoopMayChangeTheSet(t *testing.T) {
	for name, change := range map[string]func(*sorted.Set[pair], pair){
		"delete":     func(s *sorted.Set[pair], p pair) { s.Delete(p.key) },
		"replace":    func(s *sorted.Set[pair], p pair) { s.Put(pair{key: p.key}) },
		"add before": func(s *sorted.Set[pair], p pair) { s.Put(pair{key: "!" + p.key}) },
	} {
		s := filled(1000)
		want := slices.Collect(s.All())
		var got []pair
		for p := range s.All() {
			got = append(got, p)
			change(s, p)
		}
		require.Equal(t, want, got, name)
	}
}

func TestEmptiedSetHasNoMemory(t *testing.T) {
	s := filled(200)
	for p := range s.All() {
		s.Delete(p.key)
	}
	require.Zero(t, *s, "an empty Set has no memory")
}

func TestCloneIsIndependent(t *testing.T) {
	s := filled(1000)
	want := slices.Collect(s.All())
	clone := s.Clone()
	for _, p := range want {
		s.Delete(p.key)
	}
	require.Equal(t, want, slices.Collect(clone.All()))
}
