package engine

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// allPhases are all phases, in their order.
func allPhases() (all []phase.Phase) {
	for p := phase.Owned; p <= phase.Ended; p++ {
		all = append(all, p)
	}
	return all
}

// A session may change only from certain phases to certain others. A session that has ended, or has
// moved to another node, stays in that phase.
func TestPhasesFollow(t *testing.T) {
	follow := map[phase.Phase][]phase.Phase{
		phase.Owned: {
			phase.Owned, phase.Fetching, phase.Restoring, phase.Transferring, phase.Moved,
			phase.Evicted, phase.Ended,
		},
		phase.Fetching:     {phase.Committing, phase.Moved, phase.Evicted, phase.Ended},
		phase.Committing:   {phase.Owned, phase.Moved, phase.Evicted, phase.Ended},
		phase.Restoring:    {phase.Owned, phase.Moved, phase.Evicted, phase.Ended},
		phase.Transferring: {phase.Owned, phase.Transferring, phase.Moved, phase.Evicted, phase.Ended},
		phase.Moved:        {},
		phase.Evicted:      {},
		phase.Ended:        {},
	}
	b := New(Config{})
	for _, from := range allPhases() {
		for _, to := range allPhases() {
			s := b.newSession("client")
			s.phase = from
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
			s.phase = from
			s.ensureExtras().PhaseData = PhaseData{
				Collected: make([]Collected, 1), Early: make([]Collected, 1), Rewrite: true,
				History: new(dedup.History),
			}
			if s.enter(to) {
				data := s.readExtras().PhaseData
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
