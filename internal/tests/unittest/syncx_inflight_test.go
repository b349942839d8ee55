package unittest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A caller of Wait times out while an operation is still in progress. The next callers must wait
// for this operation as well.
func TestInFlightWaitsAfterACallerTimedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g syncx.InFlight
		g.Init()
		first := g.Enter()
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			require.ErrorIs(t, g.Wait(ctx), context.DeadlineExceeded)
			cancel()
		}
		g.Leave(g.Enter())
		time.AfterFunc(time.Second, func() { g.Leave(first) })
		began := time.Now()
		require.NoError(t, g.Wait(t.Context()))
		require.Equal(t, time.Second, time.Since(began))
	})
}
