package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
)

// mapSpool is a Spool in memory.
type mapSpool map[uint64][]session.Entry

func (mapSpool) Relieve()   {}
func (mapSpool) Now() int64 { return 0 }

func (m mapSpool) Read(run Run, within Range, fn func(session.Entry) bool) (uint64, error) {
	before := run.From - 1
	for _, e := range m[run.ID] {
		if e.Seq < within.From {
			before = e.Seq
		} else if e.Seq > within.Through || !fn(e) {
			break
		}
	}
	return before, nil
}

func (m mapSpool) round(s *State) {
	for id, seen := range s.TakeWaiting() {
		if st, ok := s.NextStretch(id, seen, 1<<20); ok {
			m[st.Run] = append(m[st.Run], st.Entries...)
			s.Spooled([]Stretch{st}, true)
		}
	}
}

func snapshotBytes(t *testing.T, s *State) *bytes.Buffer {
	t.Helper()
	var b bytes.Buffer
	require.NoError(t, s.Snapshot(nil)(&b))
	return &b
}

func TestBroadcastsAreKeptOnce(t *testing.T) {
	const devices, messages, size = 1000, 100, 20_000
	s, _ := fleetState(devices, "a")
	s.UseSpool(mapSpool{}, 0)
	empty := snapshotBytes(t, s).Len()
	broadcast := func(seq uint64) {
		m := &session.Message{ID: session.ID{Number: seq}, TopicName: "all", Payload: make([]byte, size)}
		for some := range slices.Chunk(s.ClientIDs(true), 300) {
			var e Encoder
			for _, id := range some {
				e.Add(&Changes{ClientID: id, Epoch: 1, Entries: []session.Entry{{Seq: seq, Msg: m, Broadcast: true}}})
			}
			require.Nil(t, s.Apply(seq, "a", e.Take()))
		}
	}
	for seq := range uint64(messages) {
		broadcast(seq + 1)
	}
	require.Empty(t, s.TakeWaiting())
	require.Len(t, s.links.byKey, messages)
	require.Less(t, snapshotBytes(t, s).Len()-empty, messages*(size+100)+devices*10)

	s.LimitBroadcasts(messages * size)
	broadcast(messages + 1)
	require.Len(t, s.TakeWaiting(), devices, "beyond the limit, entries go to the Spool")
}

// Two States get the same random commands. Only one shares broadcasts, has a Spool, and restarts.
func TestSharingChangesTheEffectOfNoCommand(t *testing.T) {
	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 0))
		plain, _ := fleetState(3, "a")
		sharing, _ := fleetState(3, "a")
		spool := mapSpool{}
		sharing.UseSpool(spool, 0)
		ids := slices.Sorted(slices.Values(plain.ClientIDs(true)))
		apply := func(c Changes, broadcast bool) {
			c.Epoch = 1
			for _, s := range []*State{plain, sharing} {
				for i := range c.Entries {
					c.Entries[i].Broadcast = broadcast && s == sharing
				}
				var e Encoder
				e.Add(&c)
				require.Nil(t, s.Apply(1, "a", e.Take()))
			}
		}
		tops, sent := make(map[string]uint64), make(map[string]uint64)
		for step := range uint64(80) {
			m := &session.Message{ID: session.ID{Number: step}, TopicName: fmt.Sprint(step)}
			push := func(id string, broadcast bool) {
				tops[id]++
				apply(Changes{ClientID: id, Entries: []session.Entry{{Seq: tops[id], QoS: 1, Msg: m}}}, broadcast)
			}
			id := ids[random.IntN(len(ids))]
			seq := 1 + random.Uint64N(tops[id]+1)
			switch random.IntN(14) {
			case 0, 1, 2:
				push(id, false)
			case 3, 4:
				apply(Changes{ClientID: id, Ended: []uint64{seq}}, false)
			case 5:
				sent[id] = min(tops[id], sent[id]+2)
				apply(Changes{ClientID: id, Sent: sent[id]}, false)
			case 6:
				keep := Range{1 + seq/2, max(seq, tops[id])}
				apply(Changes{ClientID: id, Forget: true, Keep: keep, Meta: &Meta{Expiry: 9, DisconnectedAt: 1}}, false)
			case 7, 8:
				spool.round(sharing)
			case 9:
				require.NoError(t, sharing.Restore(snapshotBytes(t, sharing), nil))
			default:
				for _, id := range ids[random.IntN(2):] {
					push(id, true)
				}
			}
			for _, id := range ids {
				require.Equal(t, describeQueue(t, plain, id), describeQueue(t, sharing, id), "seed %d, step %d", seed, step)
			}
		}
		for _, id := range ids {
			apply(Changes{ClientID: id, Over: 1}, false)
		}
		require.Zero(t, sharing.links.bytes, "seed %d", seed)
		require.Empty(t, sharing.links.byKey)
	}
}

// describeQueue also checks that a successor would count the same entries.
func describeQueue(t *testing.T, s *State, id string) (list []string) {
	t.Helper()
	numbers := s.Numbers(id, none, Range{})
	require.NoError(t, s.EachEntry("a", id, Range{1, 1000}, func(e session.Entry) bool {
		list = append(list, fmt.Sprint(e.Seq, e.State, " ", e.Msg.TopicName))
		require.True(t, slices.Contains(numbers, e.Seq))
		return true
	}))
	in := s.Stored("a", id)
	require.NoError(t, s.ReadBacklog("a", in, false))
	n := 0
	if in.Paged != nil {
		n = in.Paged.Len
	}
	for _, e := range in.Stored.Entries {
		if e.State != session.Done {
			n++
		}
	}
	require.Len(t, list, n)
	return list
}
