package raftlog

import (
	"testing"

	"github.com/stretchr/testify/require"

	state "github.com/shoalmq/shoal/internal/state/fsm"
)

// A log without space refuses new work. It still takes the end of a session or of a QoS 2 exchange,
// which the other nodes would otherwise remember.
func TestFullLogTakesWhatHasHappened(t *testing.T) {
	b := &batcher{bytes: pendingBytes}
	claim := state.Claim{ClientID: "c"}
	for _, cmd := range [][]byte{state.RetainCommand(), state.TableCommand(), claim.Command()} {
		require.ErrorIs(t, b.enqueue(proposal{cmd: cmd}), errPending)
	}
	var forget state.Encoder
	forget.Add(&state.Changes{ClientID: "c", Over: 1})
	for _, cmd := range [][]byte{
		forget.Take(),
		state.ReleaseCommand("c", 1),
		append(state.DedupRecordsCommand(), state.RecordReleased("c", 1, 1)...),
	} {
		require.NoError(t, b.enqueue(proposal{cmd: cmd}))
	}
}
