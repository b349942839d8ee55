package kv

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/testkit/growth"
	"github.com/shoalmq/shoal/packets"
)

// While the store fails, each new waiter wakes Run, which takes those that do not survive that.
func TestWaitersArriveInLinearTimeWhileTheStoreFails(t *testing.T) {
	growth.Linear(t, 50, func(n int) func() {
		w := NewWriter(nil, slog.New(slog.DiscardHandler))
		a := ack.NewPending(func(packets.ReasonCode) {})
		return func() {
			for range n {
				w.EnqueueDespiteFailure(a)
				w.Enqueue(a)
				if taken := w.takeWaiters(false); len(taken) != 1 || taken[0].survivesFailure {
					t.Fatal(taken)
				}
			}
			done, _ := w.committed(nil)
			require.Len(t, done, n)
			w.Enqueue(a)
			w.EnqueueDespiteFailure(a)
			require.Len(t, w.takeWaiters(false), 1, "in the next failure")
			require.Len(t, w.takeWaiters(true), 1)
		}
	})
}
