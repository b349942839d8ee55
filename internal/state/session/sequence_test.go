package session

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func numbered(n uint64) SequenceID { return SequenceID{Origin: 1, Number: n} }

func TestMarkHidesSequencesThatFailLater(t *testing.T) {
	var b FailedSequences
	b.Add(SequenceID{Origin: 1})
	require.False(t, b.Has(SequenceID{Origin: 1}), "no publish sequence")
	b.Add(numbered(1))
	mark := b.Now()
	b.Add(numbered(2))
	b.Add(numbered(1))
	require.True(t, b.HadAt(numbered(1), mark))
	require.False(t, b.HadAt(numbered(2), mark))
	require.True(t, b.Has(numbered(2)))
	require.False(t, b.Has(numbered(3)))
}

func TestFailedSequencesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b FailedSequences
		for n := range uint64(limit + 1) {
			b.Add(numbered(n + 1))
		}
		require.False(t, b.Has(numbered(1)))
		time.Sleep(SequenceRetention)
		require.True(t, b.Has(numbered(2)))
		time.Sleep(time.Second)
		require.False(t, b.Has(numbered(2)))
		require.Empty(t, b.marks)
		require.NoError(t, b.Tell(t.Context(), func([]SequenceID) error { return errors.New("none") }))
	})
}

func TestEachSequenceIsReportedUntilThatSucceeds(t *testing.T) {
	var b FailedSequences
	tell := func(result error) (told []SequenceID) {
		send := func(ids []SequenceID) error { told = ids; return result }
		require.Equal(t, result, b.Tell(t.Context(), send))
		return told
	}
	b.Add(numbered(1))
	require.Equal(t, []SequenceID{numbered(1)}, tell(errors.New("no answer")))
	b.Add(numbered(2))
	require.Equal(t, []SequenceID{numbered(1), numbered(2)}, tell(nil))
	require.Empty(t, tell(nil))
	b.Add(numbered(3))
	require.Equal(t, []SequenceID{numbered(3)}, tell(nil))
}

func TestManyCallersSendEachSequenceOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b FailedSequences
		var sent atomic.Int64
		var callers sync.WaitGroup
		b.Add(numbered(1))
		for range 10 {
			callers.Go(func() {
				_ = b.Tell(t.Context(), func([]SequenceID) error {
					time.Sleep(time.Second)
					b.Add(numbered(uint64(sent.Add(1)) + 1)) // nobody waits for this one
					return nil
				})
				if sent.Load() == 0 {
					t.Error("Tell has returned before the publish sequence was sent")
				}
			})
		}
		callers.Wait()
		require.EqualValues(t, 1, sent.Load())
	})
}
