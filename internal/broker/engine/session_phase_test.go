package engine

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// allPhases are all phases, in their order.
func allPhases() (all []Phase) {
	for p := PhaseOwned; p <= PhaseEnded; p++ {
		all = append(all, p)
	}
	return all
}

// A session may change only from certain phases to certain others. A session that has ended, or has
// moved to another node, stays in that phase.
func TestPhasesFollow(t *testing.T) {
	follow := map[Phase][]Phase{
		PhaseOwned: {
			PhaseOwned, PhaseFetching, PhaseRestoring, PhaseTransferring, PhaseMoved,
			PhaseEvicted, PhaseEnded,
		},
		PhaseFetching:     {PhaseCommitting, PhaseMoved, PhaseEvicted, PhaseEnded},
		PhaseCommitting:   {PhaseOwned, PhaseMoved, PhaseEvicted, PhaseEnded},
		PhaseRestoring:    {PhaseOwned, PhaseMoved, PhaseEvicted, PhaseEnded},
		PhaseTransferring: {PhaseOwned, PhaseTransferring, PhaseMoved, PhaseEvicted, PhaseEnded},
		PhaseMoved:        {},
		PhaseEvicted:      {},
		PhaseEnded:        {},
	}
	b := New(Config{})
	for _, from := range allPhases() {
		for _, to := range allPhases() {
			s := b.newSession("client")
			s.place, s.phase = &Place{s: s}, from
			require.Equal(t, s.enter(to), slices.Contains(follow[from], to), "%v to %v", from, to)
		}
	}
}

// No phase finds the data of the one before it.
func TestDataEndsWithItsPhase(t *testing.T) {
	b := New(Config{})
	for _, from := range allPhases() {
		for _, to := range allPhases() {
			s := b.newSession("client")
			s.place, s.phase = &Place{s: s}, from
			s.place.ensureTransit().PhaseData = PhaseData{
				Collected: make([]Collected, 1), Early: make([]Collected, 1), Rewrite: true,
				History: new(dedup.History),
			}
			if s.enter(to) {
				data := s.place.transit().PhaseData
				require.Equal(t, PhaseData{Since: data.Since}, data, "%v to %v", from, to)
			}
		}
	}
}

// A queued message from a publisher that may repeat it stays marked as such. The mark is written
// again when the session moves.
func TestEntryStaysFresh(t *testing.T) {
	b := New(Config{})
	s := b.newSession("x")
	s.Queue().Push(core.Entry{Fresh: true, Msg: &core.Message{
		Publisher: "pub", Origin: &core.Origin{PacketID: 7, At: 10},
	}})
	s.Queue().Entries(func(e *core.Entry) { require.True(t, e.Fresh) })
}
