package retain

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/broker/limits"
	core "github.com/shoalmq/shoal/internal/state/session"
)

func newStore(t *testing.T) *Store {
	s, totals := new(Store), new(limits.Accounts)
	totals.Init()
	s.Init(totals, func() int64 { return time.Now().UnixNano() }, func() bool { return true })
	t.Cleanup(s.Stop)
	return s
}

func TestWastefulSearchesGetAnIndexWhileTheyLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(t)
		for i := range 2000 {
			s.Set(&core.Message{TopicName: fmt.Sprintf("site/%d/dev%[1]d/state", i), Payload: []byte{1}})
		}
		search := func(filter string) (found int) {
			for range 5 {
				found = 0
				for c := s.Cursor(filter, s.LastNumber(), nil); c.Peek() != nil; c.Pass() {
					found++
				}
			}
			synctest.Wait()
			return found
		}
		require.Equal(t, 2000, search("site/+/+/state"))
		require.Empty(t, s.indexes.all())
		require.Equal(t, 1, search("site/+/dev17/state"))
		require.Len(t, s.indexes.all(), 1)
		for range 4 {
			time.Sleep(indexIdleTime)
			require.Equal(t, 1, search("site/+/dev18/state"))
			require.Empty(t, s.indexes.waste)
		}
		time.Sleep(3 * indexIdleTime)
		require.Empty(t, s.indexes.all())
	})
}

// Many devices that subscribe at once would each scan, and leave the builder no processor.
func TestCursorAwaitsTheIndexThatIsBeingBuilt(t *testing.T) {
	s := newStore(t)
	for i := range 20_000 {
		s.Set(&core.Message{TopicName: fmt.Sprintf("site/%d/dev%[1]d", i), Payload: []byte{1}})
	}
	sh, _ := shapeOf(keyOf("site/+/dev1"))
	s.mu.Lock() // holds up the builder
	s.noteWaste(sh, 1<<20)
	require.Nil(t, s.Cursor("other/+/dev1", s.LastNumber(), nil).Peek(), "a short search does not wait")
	s.mu.Unlock()
	require.Equal(t, "site/999/dev999", s.Cursor("site/+/dev999", s.LastNumber(), nil).Peek().TopicName)
	require.NotNil(t, s.indexes.of(sh))
}

func TestIndexFindsWhatMatchFinds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rand.New(rand.NewPCG(1, 2))
		path := func(levels ...string) string {
			path := make([]string, 1+r.IntN(4))
			for i := range path {
				path[i] = levels[r.IntN(len(levels))]
			}
			return strings.Join(path, "/")
		}
		topic := func() string { return path("a", "b", "a!", "$c", "", "d") }
		s := newStore(t)
		change := func() {
			for range 50 {
				m := &core.Message{TopicName: topic(), Payload: make([]byte, r.IntN(3))}
				if r.IntN(4) == 0 {
					m.Expires = time.Now().Add(time.Second).UnixNano()
				}
				s.Set(m)
			}
		}
		for round := range 300 {
			filter := keyOf(path("a", "b", "$c", "", "+", "+", "+") + []string{"", "/#"}[r.IntN(2)])
			if sh, ok := shapeOf(filter); ok {
				s.noteWaste(sh, 1<<20)
			}
			change() // while the index is built
			time.Sleep(time.Second / 3)
			if round%100 == 99 {
				s.Clear()
			}
			change()
			for _, first := range []string{"", keyOf(topic())} {
				var want, got []string
				into := func(list *[]string) func(key, rec string) bool {
					return func(key, rec string) bool {
						*list = append(*list, key+rec)
						return true
					}
				}
				synctest.Wait()
				match(&s.records, filter, first, into(&want))
				s.search(&s.records, filter, first, into(&got))
				require.Equal(t, want, got, topicOf(filter))
			}
			require.LessOrEqual(t, len(s.indexes.all()), maxIndexes)
			for _, x := range s.indexes.all() {
				fresh := index{shape: x.shape}
				fresh.fill(&s.records)
				require.Equal(t, fresh.entries.Len(), x.entries.Len())
			}
		}
	})
}

func BenchmarkFill(b *testing.B) {
	var records chunks.Map
	for i := range 100_000 {
		records.Put(keyOf(fmt.Sprintf("site/%d/dev%d/state", i/20, i%1000)), strings.Repeat("v", 80))
	}
	sh, _ := shapeOf(keyOf("site/+/dev17/state"))
	for b.Loop() {
		x := index{shape: sh}
		x.fill(&records)
	}
}
