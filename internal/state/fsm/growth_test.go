package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/growth"
)

// The client leaves its first message unanswered, and acknowledges each of the others at once.
func TestBacklogBehindAnUnansweredEntryIsAppliedInLinearTime(t *testing.T) {
	growth.Linear(t, 300, func(n int) func() {
		sess := new(Session)
		last := uint64(n)
		for seq := range last + 1 {
			sess.Add(session.Entry{Seq: seq + 1, QoS: 1, Msg: new(session.Message)})
		}
		return func() {
			for seq := uint64(2); seq <= last; seq++ {
				sess.progress(&Changes{Sent: seq, Ended: []uint64{seq}})
			}
			size, _ := sess.Queued()
			require.Equal(t, 2, size.Len)
			require.Len(t, sess.Entries, 2+int(sess.ended))
			require.Equal(t, session.Sent, sess.Entries[0].State)
			require.Equal(t, session.Queued, sess.Entries[len(sess.Entries)-1].State)
		}
	})
}
