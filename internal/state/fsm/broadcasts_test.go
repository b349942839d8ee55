package fsm

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/packets"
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

func sampleBroadcast(number uint64) *fanout.Broadcast {
	m := &session.Message{ID: session.ID{Origin: 1, Number: number}, TopicName: "all", Payload: make([]byte, 1000)}
	return &fanout.Broadcast{Key: fanout.Key{Number: number}, Msg: m, Index: 1}
}

// missedBy returns how many broadcasts of its owner a session would take.
func missedBy(s *State, id string) int {
	p := s.Placement(id)
	last := s.session(id).LastBroadcast
	return len(s.broadcasts[p.Owner].Missed(&fanout.Reader{
		Through: math.MaxUint64,
		Filters: []string{"all"}, Position: last, Queued: last,
		Failovers: append(slices.Clone(p.EarlierFailovers), p.FailoverIndex),
	}))
}

func TestEntryNamesABroadcastOfTheList(t *testing.T) {
	const id = "device-0"
	s, _ := fleetState(1, "a")
	listed, removed := sampleBroadcast(2), sampleBroadcast(3)
	require.Nil(t, s.Apply(1, "a", AddBroadcastCommand(listed)))
	e := Encoder{IsListed: func(*session.Message) bool { return true }}
	e.Add(&Changes{
		ClientID: id, Epoch: 1, LastBroadcast: packets.Some[uint64](9),
		Entries: []session.Entry{{Seq: 1, Msg: removed.Msg}, {Seq: 2, Msg: listed.Msg}, {Seq: 3, Msg: listed.Msg}},
	})
	require.Less(t, e.Len(), 100)
	require.Nil(t, s.Apply(2, "a", e.Take()))
	require.NoError(t, s.Restore(snapshotBytes(t, s), nil))
	require.Equal(t, []string{"2 0 all", "3 0 all"}, describeQueue(t, s, id))
	list, last := s.Broadcasts("a")
	require.Equal(t, []*fanout.Broadcast{listed}, list)
	require.EqualValues(t, 9, last)
}

// A session hibernates through more failovers than it remembers of rerouted messages.
func TestSessionsFindTheirBroadcastsAfterManyFailovers(t *testing.T) {
	names := []string{"a", "b", "c"}
	s, _ := fleetState(30, names...)
	for i := range 30 {
		var e Encoder
		e.Add(&Changes{ClientID: fmt.Sprint("device-", i), Epoch: 1, LastBroadcast: packets.Some[uint64](1)})
		require.Nil(t, s.Apply(1, names[i%3], e.Take()))
	}
	random := rand.New(rand.NewPCG(1, 2))
	messages := 0
	for index := uint64(10); index < 400; index += 2 {
		if index%100 == 10 {
			messages++
			for i, name := range names { // each has a message of its own, so that a wrong one shows
				_, last := s.Broadcasts(name)
				b := sampleBroadcast(last + 1)
				b.Index = s.MembershipIndex()
				b.Msg.ID.Origin = uint64(i)
				require.Nil(t, s.Apply(index, name, AddBroadcastCommand(b)))
			}
		}
		at := random.IntN(3)
		s.Leave(index, names[at])
		plan := s.PlanFailover(names[at], names[(at+1)%3])
		plan.Level = BucketLevel
		s.ReassignSessions(index, plan, "b")
		s.Enter(names[at], Member{Since: index + 1})
		require.NoError(t, s.Restore(snapshotBytes(t, s), nil))
		for _, id := range s.ClientIDs(true) {
			require.Equal(t, messages, missedBy(s, id), "%s at %d", id, index)
			require.LessOrEqual(t, len(s.Placement(id).EarlierFailovers), MaxFailures+2*len(names)*messages)
		}
	}
}

func TestInheritedBroadcastStaysIfTheMembersHaveChanged(t *testing.T) {
	s, _ := fleetState(3, "a", "b", "c")
	require.Nil(t, s.Apply(1, "a", AddBroadcastCommand(sampleBroadcast(2))))
	evict(s, 10, "a", true)
	require.Nil(t, s.Apply(11, "b", AddBroadcastCommand(sampleBroadcast(3))))
	list, _ := s.Broadcasts("b")
	require.Len(t, list, 2)
	evict(s, 12, "c", true)
	for _, c := range []struct{ index, left uint64 }{{10, 1}, {12, 0}} {
		require.Nil(t, s.Apply(13, "b", RemoveBroadcastsCommand(c.index, list)))
		left, _ := s.Broadcasts("b")
		require.Len(t, left, int(c.left))
	}
}

// The two samples are those of testdata/format/level-8.txt.
func TestBroadcastsOfLevel8BecomeEntries(t *testing.T) {
	fromLog := newScenario().state
	fromLog.Apply(1, "node", codec.AppendString(SessionsCommand(), "client"))
	require.Nil(t, fromLog.Apply(2, "node", level8Sample(t, "command, broadcasts")))
	fromSnapshot := newScenario().state
	require.NoError(t, fromSnapshot.Restore(bytes.NewReader(level8Sample(t, "snapshot with broadcasts")), nil))
	var want []session.Entry
	for _, seq := range []uint64{703, 704, 706} {
		want = append(want, session.Entry{Msg: formattest.Entry().Msg, Seq: seq, QoS: 1})
	}
	require.Equal(t, want, fromLog.session("client").Entries)
	require.Equal(t, want, fromSnapshot.session("client").Entries)
}

func level8Sample(t *testing.T, name string) []byte {
	t.Helper()
	text, err := os.ReadFile("testdata/format/level-8.txt")
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(text), "\n"+name+": ")
	sample, err := hex.DecodeString(strings.Fields(rest)[0])
	require.NoError(t, err)
	return sample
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

func TestSnapshotHasTheMessageOfSeveralListsOnce(t *testing.T) {
	s, _ := fleetState(0, "a")
	nodes := []string{"a", "b", "c"}
	for i, node := range nodes {
		require.Nil(t, s.Apply(uint64(1+i), node, AddBroadcastCommand(sampleBroadcast(2))))
	}
	snapshot := snapshotBytes(t, s)
	require.Less(t, snapshot.Len(), 2*len(sampleBroadcast(2).Msg.Payload))
	require.NoError(t, s.Restore(snapshot, nil))
	for _, node := range nodes {
		list, _ := s.Broadcasts(node)
		require.Equal(t, []*fanout.Broadcast{sampleBroadcast(2)}, list)
	}
}

// The entries of a client that is back leave soon, and a list has their messages in memory anyway.
func TestListedEntriesOfAClientThatIsBackBeginNoRound(t *testing.T) {
	s, _ := fleetState(2, "a")
	s.UseSpool(mapSpool{}, 0)
	listed := sampleBroadcast(2)
	require.Nil(t, s.Apply(1, "a", AddBroadcastCommand(listed)))
	s.unpack("device-1")
	s.mutableSession("device-1").claimed = 2
	waitingFor := func(id string) int {
		s.TakeWaiting()
		s.markWaiting(id, []session.Entry{{Seq: 1, Msg: s.listedMessage(listed.Msg.ID), Listed: true}}, 0)
		return int(s.WaitingBytes())
	}
	require.Equal(t, listed.Msg.Cost(), waitingFor("device-0"))
	require.Equal(t, listedCost, waitingFor("device-1"))
}
