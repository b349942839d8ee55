package fsm

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/alone"
)

// This fails for a new field of Session until it has a sample, and packing keeps or refuses it.
func TestPackingLosesNoFieldOfASession(t *testing.T) {
	const id = "device-0"
	user := Creator{Known: true, Name: "user"}
	var s *State
	spool := func(sess *Session) {
		sess.spooled = &spooled{
			runs: []Run{{1, Range{2, 3}}, {4, Range{5, 6}}}, open: true, lockable: 7, streamed: 8,
			sums: session.Paged{From: 9, FirstExpiry: 10}, newest: [2]uint64{11, none}, period: 12,
		}
	}
	inStore := func(sess *Session) {
		s.store.Sessions = SharedStore
		sess.claimed = 7
		sess.claim(8, 9)
	}
	samples := map[string]struct {
		change func(*Session)
		packs  bool
	}{
		"Expiry":         {func(s *Session) { s.Expiry = 7 }, true},
		"creator":        {func(s *Session) { s.SetCreator(user) }, true},
		"DisconnectedAt": {func(s *Session) { s.DisconnectedAt = 7 }, true},
		"Subscriptions":  {func(s *Session) { s.SetSubscription("t", []byte{1}) }, true},
		"LastBroadcast":  {func(s *Session) { s.LastBroadcast = 7 }, true},
		"Top":            {func(s *Session) { s.Top = 7 }, true},
		"MaybeSentUpTo":  {func(s *Session) { s.MaybeSentUpTo = 7 }, true},
		"Recorded":       {func(s *Session) { s.Recorded = 7 }, true},
		"Entries":        {func(s *Session) { s.Add(session.Entry{Seq: 1}) }, false},
		"spooled":        {spool, true},
		"claimed":        {func(s *Session) { s.claimed = 7 }, true},
		"served":         {inStore, true},
		"servedAt":       {inStore, true},
		"Received":       {func(s *Session) { s.SetReceived(7, true) }, false},
		"has ended":      {func(s *Session) { s.Expiry = 0 }, false},
		"other creator":  {func(s *Session) { s.SetCreator(Creator{Known: true}) }, true},
		"large number":   {func(s *Session) { s.Top = 1 << 32 }, true},
		"before 1970":    {func(s *Session) { s.DisconnectedAt = -1 }, true},
		"long filter":    {func(s *Session) { s.SetSubscription("t", make([]byte, 70_000)) }, true},
	}
	for field := range reflect.TypeFor[Session]().Fields() {
		// ended counts Entries, and no session in a State has an Epoch.
		if name := field.Name; name != "version" && name != "ended" && name != "Epoch" {
			require.Contains(t, samples, name)
		}
	}
	contents := func() Session {
		sess := *s.mutableSession(id)
		sess.Subscriptions = Subscriptions{packed: sess.Subscriptions.pack()}
		return sess
	}
	for name, sample := range samples {
		s, _ = fleetState(1, "a")
		sample.change(s.mutableSession(id))
		want := contents()
		for _, next := range []Placement{{Owner: "b"}, {Owner: "a", Will: []byte{1}}, {}} {
			s.setPlacement(id, &Placement{Owner: "a", Creator: user})
			s.packRestored()
			require.Equal(t, sample.packs, len(s.sessions) == 0, name)
			s.setPlacement(id, &next)
			s.packRestored()
			require.Equal(t, want, contents(), name)
		}
	}
}

// This fails for a new field of Placement until it has a sample, and packing keeps or refuses it.
func TestPackingLosesNoFieldOfAPlacement(t *testing.T) {
	const id = "device-0"
	samples := map[string]Placement{
		"Node": {Node: "a"}, "Owner": {}, "Epoch": {Epoch: 1}, "MovedEpoch": {MovedEpoch: 1},
		"Creator": {Creator: sampleCreator()}, "own name": {Creator: Creator{Name: id}},
		"Will": {Will: []byte{}}, "Successor": {Successor: "a"}, "Due": {Due: []DueWill{{}}},
		"FailoverIndex": {FailoverIndex: 1}, "EarlierFailovers": {EarlierFailovers: []uint64{1}},
		"two nodes": {Node: "b"}, "own topic": {Will: []byte("to " + id + id + "/" + id)},
		"other topic": {Will: []byte("device-1")}, "only the ClientID": {Will: []byte(id)},
	}
	for field := range reflect.TypeFor[Placement]().Fields() {
		require.Contains(t, samples, field.Name)
	}
	s, _ := fleetState(1, "a")
	for name, p := range samples {
		p.Owner = "a"
		s.setPlacement(id, new(p))
		s.packChanged()
		require.Equal(t, &p, s.Placement(id), name)
	}
	s.deleteSession(id)
	s.setPlacement(id, new(Placement))
	require.Nil(t, s.Placement(id))
	require.Zero(t, s.records.byID.Len())
	require.Empty(t, s.roleNumbers)
}

func TestReadingAPlacementAllocatesNothing(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	if testing.CoverMode() != "" {
		t.Skip("the counters prevent inlining")
	}
	s, _ := fleetState(1, "a")
	require.Zero(t, alone.AllocsPerRun(t, 10, func() {
		if s.placement("device-0").Owner != s.Placement("device-0").Node {
			t.Error("they differ")
		}
	}))
}

// A snapshot has each session once and as it was, although sessions are packed and unpacked before
// it is written.
func TestSnapshotIgnoresLaterPacking(t *testing.T) {
	s, _ := fleetState(1000, "a")
	s.mutableSession("device-0").Top = 6
	want := s.Checksums()
	write := s.Snapshot(nil)
	for _, id := range []string{"device-0", "device-1", "device-2"} {
		s.mutableSession(id).Top = 7
	}
	s.pack("device-0")
	s.pack("device-1")
	s.deleteSession("device-3")
	require.Nil(t, s.session("device-3"))
	evict(s, 2, "a", true)

	var snapshot bytes.Buffer
	require.NoError(t, write(&snapshot))
	require.NoError(t, s.Restore(&snapshot, nil))
	require.Equal(t, want, s.Checksums())
	require.Empty(t, s.sessions)
}

func applyChange(t *testing.T, s *State, c Changes) {
	t.Helper()
	c.Epoch = 1
	var e Encoder
	e.Add(&c)
	require.Nil(t, s.Apply(1, "a", e.Take()))
}

func TestSessionWithABacklogIsARecord(t *testing.T) {
	const id = "device-0"
	s, _ := fleetState(1, "a")
	spool := mapSpool{}
	s.UseSpool(spool, 0)
	m := &session.Message{TopicName: "t", Expires: 9}
	for seq := range uint64(3) {
		entry := session.Entry{Seq: seq + 1, Msg: m, QoS: 1}
		applyChange(t, s, Changes{ClientID: id, Entries: []session.Entry{entry}})
		spool.round(s)
		require.Empty(t, s.sessions)
	}
	applyChange(t, s, Changes{ClientID: id, Entries: []session.Entry{{Seq: 4, Msg: m}}})
	size, firstExpiry := s.Stored("a", id).Stored.Queued()
	require.Equal(t, session.Size{Len: 4, Bytes: 4 * m.Cost()}, size)
	require.EqualValues(t, 9, firstExpiry)
	spool.round(s)

	require.NoError(t, s.Restore(snapshotBytes(t, s), nil))
	require.Empty(t, s.sessions)
	require.Equal(t, []Run{{1, Range{1, none}}}, s.TakeNeeded().Runs)
	require.True(t, s.Refers(Run{1, Range{1, 2}}))
	require.Len(t, describeQueue(t, s, id), 4)
}

// With a shared store, a client that subscribes to much is packed only after many others have.
func TestLongListIsNotPackedForEachSubscription(t *testing.T) {
	s, _ := fleetState(1+maxRecent, "a")
	s.store.Sessions = SharedStore
	subscribe := func(id, filter string) {
		applyChange(t, s, Changes{
			ClientID: id, Meta: &Meta{Expiry: 60},
			Subscriptions: map[string][]byte{filter: make([]byte, maxPackedBytes)},
		})
	}
	for i := range 3 {
		subscribe("device-0", fmt.Sprint(i))
		require.Contains(t, s.sessions, "device-0")
	}
	for i := range maxRecent {
		subscribe(fmt.Sprint("device-", 1+i), "t")
	}
	require.NotContains(t, s.sessions, "device-0")
	require.Equal(t, []string{"0", "1", "2", "all", "device-0/#"},
		slices.Collect(s.session("device-0").Subscriptions.Filters()))
}

// An operator may subscribe an offline client to one filter after another.
func TestLongListOfAnAbsentClientIsNotPackedForEachSubscription(t *testing.T) {
	s, _ := fleetState(1, "a")
	subscribe := func(filter string, size int) {
		applyChange(t, s, Changes{
			ClientID: "device-0", Meta: &Meta{Expiry: 60, DisconnectedAt: 1},
			Subscriptions: map[string][]byte{filter: make([]byte, size)},
		})
	}
	subscribe("short", maxPackedBytes)
	require.NotContains(t, s.sessions, "device-0")
	subscribe("long", 20_000)
	require.Contains(t, s.sessions, "device-0")
	s.packRecentOf("a")
	require.NotContains(t, s.sessions, "device-0")
	require.Equal(t, 4, s.session("device-0").Subscriptions.Len())
}

// RecordBytes is counted with each change, and anew in Restore.
func TestRecordBytesFollowTheSessions(t *testing.T) {
	fleetHistory(4, BucketLevel, false, "a", func(s *State) {
		for _, id := range s.ClientIDs(true)[:20] {
			p := s.Placement(id)
			var e Encoder
			e.Add(&Changes{ClientID: id, Epoch: p.Epoch, Forget: true, Keep: Range{1, p.Epoch}})
			s.Apply(1, p.Owner, e.Take())
		}
		counted := s.RecordBytes()
		require.Positive(t, counted)
		require.NoError(t, s.Restore(snapshotBytes(t, s), nil))
		require.Equal(t, counted, s.RecordBytes())
	})
}
