package unittest

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// broadcastOf returns b with a number, and with a message whose ID has the number message.
func broadcastOf(number, message uint64, b fanout.Broadcast) *fanout.Broadcast {
	b.Number = number
	b.Msg = &session.Message{ID: session.ID{Origin: 1, Number: message}, TopicName: "all"}
	return &b
}

func missedMessages(l *fanout.Log, r fanout.Reader) (messages []uint64) {
	r.Filters = append(r.Filters, "all", "#")
	r.Through = cmp.Or(r.Through, math.MaxUint64)
	for _, b := range l.Missed(&r) {
		messages = append(messages, b.Msg.ID.Number)
	}
	return messages
}

// Node f fails at the index 10, and s at 20. Each node has stored the messages 1 and 2 for its own
// sessions, except that f has not got 2.
func TestSessionTakesTheBroadcastsOfEachNodeThatItHasHad(t *testing.T) {
	var f, s, last fanout.Log
	f.Add(broadcastOf(7, 1, fanout.Broadcast{Index: 5}))
	for _, l := range []*fanout.Log{&s, &last} {
		l.Add(broadcastOf(2, 1, fanout.Broadcast{Index: 5}))
		l.Inherit(&f, 10)
		l.Add(broadcastOf(8, 2, fanout.Broadcast{Index: 5})) // its sender has not known of the failure
		l.Add(broadcastOf(9, 3, fanout.Broadcast{Index: 10}))
	}
	s.Add(broadcastOf(10, 2, fanout.Broadcast{Index: 10, ReroutedAt: 10, SentAt: 5}))
	s.Add(broadcastOf(11, 4, fanout.Broadcast{Index: 10}))
	last.Inherit(&s, 20)
	last.Add(broadcastOf(12, 5, fanout.Broadcast{Index: 20}))
	require.Equal(t, 5, last.Len())

	for name, c := range map[string]struct {
		position  uint64
		failovers []uint64
		want      []uint64
	}{
		"own":                   {1, nil, []uint64{1, 2, 3, 5}},
		"from f":                {1, []uint64{10}, []uint64{1, 3, 5}},
		"from s":                {1, []uint64{20}, []uint64{1, 2, 3, 4, 5}},
		"from f through s":      {1, []uint64{10, 20}, []uint64{1, 2, 3, 4, 5}},
		"it has woken on f":     {7, []uint64{10, 20}, []uint64{2, 3, 4, 5}},
		"it has woken on s":     {11, []uint64{10, 20}, []uint64{5}},
		"from a node with none": {1, []uint64{15}, []uint64{5}},
	} {
		r := fanout.Reader{Position: c.position, Queued: c.position, Failovers: c.failovers}
		require.Equal(t, c.want, missedMessages(&last, r), name)
	}
}

func TestSessionGetsOneCopyOfABroadcast(t *testing.T) {
	var l fanout.Log
	l.Add(broadcastOf(2, 1, fanout.Broadcast{Key: fanout.Key{FailedAt: 10}}))
	l.Add(broadcastOf(3, 1, fanout.Broadcast{Index: 10, ReroutedAt: 10}))
	l.Add(broadcastOf(4, 2, fanout.Broadcast{
		Index: 10, Repeats: session.ID{Origin: 1, Number: 1}, Except: []string{"has had it"},
	}))
	missed := func(id string, position, queued uint64) []uint64 {
		return missedMessages(&l, fanout.Reader{
			ClientID: id, Position: position, Queued: queued, Failovers: []uint64{10},
		})
	}
	require.Equal(t, []uint64{1}, missed("asleep", 1, 1))
	require.Empty(t, missed("has had it", 2, 2))
	require.Equal(t, []uint64{2}, missed("has moved here", 3, 3))
	require.Equal(t, []uint64{1}, missed("collects", 2, 1))
}

func TestListFindsTheTopicsOfEachFilter(t *testing.T) {
	names := []string{"a", "a/", "a/b", "a/b/c", "a-b", "ab", "/a", "$a/b", "b/b"}
	filters := append([]string{"#", "+", "a/#", "a/+", "+/b", "/#", "a/b/#", "$a/#", "+/+/c"}, names...)
	random := rand.New(rand.NewPCG(1, 2))
	var l fanout.Log
	var all []*fanout.Broadcast
	for number := range uint64(300) {
		b := broadcastOf(2+number, number, fanout.Broadcast{})
		b.Msg.TopicName = names[random.IntN(len(names))]
		l.Add(b)
		l.Add(b)
		all = append(all, b)
		for len(all) > 0 && random.IntN(5) < 2 {
			i := random.IntN(len(all))
			l.Remove(all[i].Msg.ID, all[i].Key)
			all = slices.Delete(all, i, i+1)
		}
		require.Equal(t, len(all), l.Len())
		position := 1 + random.Uint64N(number+1)
		for _, filter := range filters {
			var want []*fanout.Broadcast
			for _, b := range all {
				if b.Number > position && topics.Match(filter, b.Msg.TopicName) {
					want = append(want, b)
				}
			}
			r := fanout.Reader{
				Filters: []string{filter}, Position: position, Queued: position, Through: math.MaxUint64,
			}
			require.Equal(t, want, l.Missed(&r), filter)
		}
	}
}

func TestPagesOfAListHaveTheMessagesOfTheWholeInTheirOrder(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var l fanout.Log
		for n := uint64(2); n < 40; n++ {
			var b fanout.Broadcast
			message := n
			switch random.IntN(40) {
			case 0:
				b.Repeats = session.ID{Origin: 1, Number: n - 1}
			case 1:
				b = fanout.Broadcast{Index: 10, ReroutedAt: 10, SentAt: 5}
				message = n - random.Uint64N(3)
			}
			b.Index = 10
			l.Add(broadcastOf(n, message, b))
		}
		r := fanout.Reader{Position: fanout.First, Failovers: []uint64{10}}
		whole := missedMessages(&l, r)
		var paged []uint64
		for ; r.Position < 40; r.Position, r.Queued = r.Through, r.Through {
			r.Through = l.Cut(r.Position, r.Position+1+random.Uint64N(5))
			paged = append(paged, missedMessages(&l, r)...)
		}
		require.Equal(t, whole, paged)
	}
}
