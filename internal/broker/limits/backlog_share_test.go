package limits

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestShortQueuesCountOnlyWithWhatTheyUse(t *testing.T) {
	require.EqualValues(t, 250, equalShare(1000, nil))
	require.EqualValues(t, 200, equalShare(750, []BacklogQueue{{Bytes: 250}}))
	require.EqualValues(t, 100, equalShare(100, []BacklogQueue{{Bytes: 1}, {Bytes: 300}, {Bytes: 99}, {Bytes: 200}}))
}

// stubborn is a disk with the queue of one offline client. A dropped message frees no space.
type stubborn struct {
	disks
	mu               sync.Mutex
	queue, takenBack int64
}

func (s *stubborn) Survey(context.Context, int64) (BacklogSurvey, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	const others = 97 << 20 // in queues that cannot be shortened
	return BacklogSurvey{
		Long: []BacklogQueue{{Bytes: s.queue}}, Bytes: s.queue + others, TakenBack: s.takenBack,
	}, nil
}

func (s *stubborn) Shorten(_ context.Context, _ BacklogQueue, to int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.takenBack += s.queue - to
	s.queue = to
	return true
}

func (s *stubborn) takenAfter(d time.Duration) int64 {
	time.Sleep(d)
	survey, _ := s.Survey(context.Background(), 0)
	return survey.TakenBack
}

func (*stubborn) Grown()                                  {}
func (*stubborn) LoadRoom(context.Context) (int64, error) { return 0, nil }
func (*stubborn) SaveRoom(context.Context, int64) error   { return nil }

func TestSpaceIsTakenAgainOnlyIfTheStoreStaysFull(t *testing.T) {
	const most = 200 << 20
	synctest.Test(t, func(t *testing.T) {
		s := &stubborn{queue: 100 << 20}
		l := NewBacklog(s, most)
		l.AddPaged(most-3<<20, 0)
		go l.Run(t.Context(), s, s)
		require.Zero(t, s.takenAfter(time.Minute), "no queue has borrowed")

		l.Grew("", 4<<20)
		first := s.takenAfter(time.Second)
		require.InDelta(t, 10<<20, first, 1<<20)
		l.Grew("", 4<<20)
		require.Equal(t, first, s.takenAfter(time.Minute), "the store may still free the space")

		l.AddPaged(3<<20, 0)
		require.Greater(t, s.takenAfter(2*returnTimeout), first)
	})
}

// Something else has filled the store at once, and a queue still takes a message that was on its way.
func TestNoSpaceIsTakenForAQueueThatGrowsInAFullStore(t *testing.T) {
	const most = 200 << 20
	synctest.Test(t, func(t *testing.T) {
		s := &stubborn{queue: 100 << 20}
		l := NewBacklog(s, most)
		l.AddPaged(most, 0)
		go l.Run(t.Context(), s, s)
		synctest.Wait()
		l.Grew("", 4<<20)
		require.Zero(t, s.takenAfter(time.Minute))
	})
}
