package chunks

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/topics"
)

func requireSame(t *testing.T, want map[string]string, m *Map) {
	t.Helper()
	var keys []string
	for key, value := range m.From("") {
		keys = append(keys, key)
		require.Equal(t, want[key], value)
	}
	require.Equal(t, slices.Sorted(maps.Keys(want)), keys)
	require.Equal(t, len(want), m.Len())
	bytes := 0
	for _, b := range m.blocks {
		for _, chunk := range b.chunks {
			_, _, rest := next(chunk)
			require.True(t, len(chunk) <= maxChunk || rest == "", "a large entry has neighbours")
			bytes += len(chunk)
		}
	}
	require.Equal(t, bytes, m.Bytes())
}

func TestMapIsLikeAMapAndItsSnapshotsStay(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var m Map
	want := make(map[string]string)
	var snapshots []*Map
	var wanted []map[string]string
	for i := range 60_000 {
		key := fmt.Sprint(random.IntN(8000))
		value := strings.Repeat("v", random.IntN([]int{3, 60, 200, 2 * maxChunk}[random.IntN(4)]))
		wantOld, wantHad := want[key]
		var old string
		var had bool
		switch choice := random.IntN(8); {
		case choice == 0:
			old, had = m.Get(key)
		case choice < 3 || i > 40_000:
			old, had = m.Delete(key)
			delete(want, key)
		default:
			old, had = m.Put(key, value)
			want[key] = value
		}
		require.True(t, old == wantOld && had == wantHad, "step %d", i)
		if i%10_000 == 0 {
			snapshots = append(snapshots, m.Snapshot())
			wanted = append(wanted, maps.Clone(want))
		}
	}
	requireSame(t, want, &m)
	for key := range m.From("") {
		m.Delete(key)
	}
	requireSame(t, nil, &m)
	for i, snapshot := range snapshots {
		requireSame(t, wanted[i], snapshot)
	}
}

// The keys share prefixes of any length, differ only in zeros at their end, and come and go in
// ranges, so that whole blocks appear and vanish.
func TestSeekIsLikeASearchOfSortedKeys(t *testing.T) {
	random := rand.New(rand.NewPCG(7, 8))
	parts := []string{"", "\x00", "a", "b", "\xff", "a-long-level/"}
	randomKey := func() (key string) {
		for range random.IntN(9) {
			key += parts[random.IntN(len(parts))]
		}
		return key
	}
	var m Map
	var keys []string
	for step := range 60_000 {
		key := randomKey()
		i, has := slices.BinarySearch(keys, key)
		next, _, ok := m.Seek(key)
		require.True(t, ok == (i < len(keys)) && (!ok || next == keys[i]), "step %d", step)
		switch {
		case random.IntN(2000) == 0:
			end := min(len(keys), i+random.IntN(1000))
			for _, key := range keys[i:end] {
				m.Delete(key)
			}
			keys = slices.Delete(keys, i, end)
		case !has:
			m.Put(key, strings.Repeat("v", 200))
			keys = slices.Insert(keys, i, key)
		}
	}
	require.Equal(t, len(keys), m.Len())
	require.Greater(t, len(m.blocks), 10)
}

func TestLoadIsLikePut(t *testing.T) {
	random := rand.New(rand.NewPCG(5, 6))
	for _, n := range []int{0, 1, 10_000} {
		want := make(map[string]string)
		for i := range n {
			padding := random.IntN([]int{3, 60, 200, 2 * maxChunk}[random.IntN(4)])
			want[fmt.Sprint(i, strings.Repeat("k", padding))] = ""
		}
		var m Map
		m.Load(slices.Values(slices.Sorted(maps.Keys(want))))
		requireSame(t, want, &m)
		for i := range 1000 {
			want[fmt.Sprint(i, "+")] = "value"
			m.Put(fmt.Sprint(i, "+"), "value")
		}
		requireSame(t, want, &m)
	}
}

func TestSeekFindsTheNextKey(t *testing.T) {
	var m Map
	for i := range 20_000 {
		m.Put(fmt.Sprintf("%05d", 2*i), "value")
	}
	for i := range 39_999 {
		key, _, _ := m.Seek(fmt.Sprintf("%05d", i))
		require.Equal(t, fmt.Sprintf("%05d", i+i%2), key)
	}
	_, _, ok := m.Seek("39999")
	require.False(t, ok)
}

func TestIndexMatchesLikeTopics(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	name := func(levels ...string) string {
		var list []string
		if random.IntN(3) == 0 {
			list = slices.Repeat([]string{"a"}, countedLevels-3)
		}
		for range 1 + random.IntN(4) {
			list = append(list, levels[random.IntN(len(levels))])
		}
		return strings.Join(list, "/")
	}
	var x Index
	pairs := make(map[Pair]bool)
	for range 3000 {
		p := Pair{name("a", "b", "", "$s", "+", "#"), fmt.Sprint(random.IntN(2)), "value"}
		switch {
		case topics.ValidateFilter(p.Filter) != nil:
		case pairs[p]:
			require.True(t, x.Remove(p.Filter, p.Member))
			delete(pairs, p)
		default:
			require.True(t, x.Add(p.Filter, p.Member, p.Value))
			require.False(t, x.Add(p.Filter, p.Member, p.Value))
			require.True(t, x.HasFilter(p.Filter))
			pairs[p] = true
		}
		require.Equal(t, pairs[p], x.Has(p.Filter, p.Member))
		topic := name("a", "b", "", "$s", "!")
		if topic == "" {
			continue
		}
		missing := 0
		for p := range pairs {
			if topics.Match(p.Filter, topic) {
				missing++
			}
		}
		x.Match(topic, func(p Pair) bool {
			require.True(t, pairs[p] && topics.Match(p.Filter, topic), "%q for %q", p, topic)
			missing--
			return true
		})
		require.Zero(t, missing, topic)
	}
	require.Len(t, slices.Collect(x.Snapshot()), len(pairs))
}

func BenchmarkIndex(b *testing.B) {
	for _, n := range []int{100, 1_000_000} {
		var x Index
		device := func(i int) string { return fmt.Sprintf("dev/%08x", uint32(i%n)*2654435761) }
		var names []string
		for i := range n {
			x.Add(device(i)+"/cmd/#", "n", "")
			names = append(names, device(i)+"/cmd/x")
		}
		b.Run(fmt.Sprint("match/", n), func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				x.Match(names[i%n], func(Pair) bool { return true })
			}
		})
		b.Run(fmt.Sprint("change/", n), func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				x.Add(names[i%n], "m", "")
				x.Remove(names[i%n], "m")
			}
		})
	}
}

func TestScheduleGivesWhatIsDueInOrder(t *testing.T) {
	var s Schedule
	require.Equal(t, int64(math.MaxInt64), s.Next())
	s.Add(256, "late")
	s.Add(2, "b")
	s.Add(1, "b")
	s.Add(3, "removed")
	s.Remove(3, "removed")
	require.Equal(t, int64(1), s.Next())
	require.Equal(t, map[int64]string{1: "b", 2: "b"}, maps.Collect(s.Due(255)))
}

func TestRecentFollowsTheIndex(t *testing.T) {
	var x Index
	var r Recent
	x.Add("#", "b", "")
	x.Add("t", "a", "")
	require.Len(t, r.Matches(&x, "t", 1), 1)
	require.Equal(t, []Pair{{"t", "a", ""}, {"#", "b", ""}}, r.Matches(&x, "t", 9))
	x.Add("t", "c", "")
	require.Len(t, r.Matches(&x, "t", 9), 3)
	require.Equal(t, []string{"#", "t"}, slices.Collect(x.Filters()))
	filter, members := x.NextFilter("$")
	require.Equal(t, []any{"t", 2}, []any{filter, members})
}
