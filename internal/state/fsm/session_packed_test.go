package fsm

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
)

// This fails for a new field of Session until it has a sample, and packing keeps or refuses it.
func TestPackingLosesNoField(t *testing.T) {
	const id = "device-0"
	user := Creator{Known: true, Name: "user"}
	samples := map[string]struct {
		change func(*Session)
		packs  bool
	}{
		"Expiry":         {func(s *Session) { s.Expiry = 7 }, true},
		"creator":        {func(s *Session) { s.SetCreator(user) }, true},
		"DisconnectedAt": {func(s *Session) { s.DisconnectedAt = 7 }, true},
		"Subscriptions":  {func(s *Session) { s.SetSubscription("t", []byte{1}) }, true},
		"broadcasts":     {func(s *Session) { s.broadcasts = new(Broadcasts) }, true},
		"Top":            {func(s *Session) { s.Top = 7 }, true},
		"MaybeSentUpTo":  {func(s *Session) { s.MaybeSentUpTo = 7 }, true},
		"Recorded":       {func(s *Session) { s.Recorded = 7 }, true},
		"Entries":        {func(s *Session) { s.Add(session.Entry{Seq: 1}) }, false},
		"spooled":        {func(s *Session) { s.spooled = new(spooled) }, false},
		"claimed":        {func(s *Session) { s.claimed = 7 }, false},
		"Received":       {func(s *Session) { s.SetReceived(7, true) }, false},
		"has ended":      {func(s *Session) { s.Expiry = 0 }, false},
		"other creator":  {func(s *Session) { s.SetCreator(Creator{Known: true}) }, false},
		"large number":   {func(s *Session) { s.Top = 1 << 32 }, false},
		"before 1970":    {func(s *Session) { s.DisconnectedAt = -1 }, false},
		"long filter":    {func(s *Session) { s.SetSubscription("t", make([]byte, 600)) }, false},
	}
	for field := range reflect.TypeFor[Session]().Fields() {
		// ended counts Entries, and no session in a State has an Epoch.
		if name := field.Name; name != "version" && name != "ended" && name != "Epoch" &&
			name != "served" && name != "servedAt" {
			require.Contains(t, samples, name)
		}
	}
	for name, sample := range samples {
		s, _ := fleetState(1, "a")
		sample.change(s.mutableSession(id))
		want := *s.mutableSession(id)
		for _, next := range []Placement{{Owner: "b"}, {Owner: "a", Will: []byte{1}}, {}} {
			s.setPlacement(id, &Placement{Owner: "a", Creator: user})
			require.Equal(t, sample.packs, len(s.unpacked) == 0, name)
			s.setPlacement(id, &next)
			require.Equal(t, &want, s.mutableSession(id), name)
		}
	}
}

// A snapshot has each session once and as it was, although sessions are packed and unpacked before
// it is written.
func TestSnapshotIgnoresLaterPacking(t *testing.T) {
	s, _ := fleetState(1000, "a")
	s.unpack("device-0")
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
	require.Empty(t, s.unpacked)
}

// Nodes may differ in which sessions they have packed, and must reach the same state.
func TestRestartIsTheSameForPackedSessions(t *testing.T) {
	packed, _ := fleetState(300, "a", "b")
	unpacked, _ := fleetState(300, "a", "b")
	for i, node := range []string{"a", "b", "b"} {
		for _, id := range unpacked.placements.ids() {
			unpacked.unpack(id)
		}
		want, got := unpacked.PlanFailover(node, node), packed.PlanFailover(node, node)
		unpacked.ReassignSessions(uint64(2+i), want, "b")
		packed.ReassignSessions(uint64(2+i), got, "b")
		require.Equal(t, unpacked.Checksums(), packed.Checksums())
		require.ElementsMatch(t, want.Sessions, got.Sessions)
		require.Equal(t, want.Routes["b"], got.Routes["b"])
	}
}
