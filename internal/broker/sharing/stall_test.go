package sharing

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
)

func TestMemberStallsAndRecovers(t *testing.T) {
	w := NewStallWatch(5)
	for range silentChecks - 1 {
		require.False(t, w.Check(false, 5, 0))
	}
	require.True(t, w.Check(false, 5, 0))
	require.True(t, w.Check(true, 6, recoveredRate-1))
	require.True(t, w.Check(true, 6, recoveredRate))
	require.False(t, w.Check(true, 7, recoveredRate))
}

type silent struct{ session.Log }

func (silent) Enqueued(*session.Entry) {}

func TestStepsDoubleAndAStandbyKeepsLaterMessages(t *testing.T) {
	for share, want := range map[Handover][]int{HandOverEarlier: {64, 36, 0}, HandOverAll: {64, 128, 108}} {
		limits := &session.Limits{QueuedMessages: 1000, QueuedBytes: 1 << 20}
		q := session.New(limits, silent{}, new(session.Rings))
		w := NewStallWatch(0)
		for _, n := range want {
			for range 100 {
				q.Push(session.Entry{Msg: new(session.Message), QoS: 1, Share: "g"})
			}
			got := w.Reserve(q, map[string]Handover{"g": share}, func(*session.Entry) bool { return true })
			require.Len(t, got, n)
		}
	}
}
