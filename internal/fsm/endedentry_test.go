package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/session"
)

// An entry that has ended has no message. If a late change revived it, the next snapshot would
// panic.
func TestEndedEntryStaysEnded(t *testing.T) {
	var k Session
	for seq := range uint64(3) {
		k.Add(session.Entry{Seq: seq + 1, QoS: 2, Msg: new(session.Message)})
	}
	k.progress(&Changes{Ended: []uint64{2}})
	k.progress(&Changes{Released: []uint64{2}})
	require.Equal(t, session.Done, k.Entries[1].State)
}
