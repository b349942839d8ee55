package engine

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A caller of pass gives up while an operation is still in progress. The next callers must wait for
// this operation as well.
func TestGateWaitsAfterACallerGaveUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g inFlight
		g.init()
		first := g.enter()
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			require.ErrorIs(t, g.wait(ctx), context.DeadlineExceeded)
			cancel()
		}
		g.leave(g.enter())
		time.AfterFunc(time.Second, func() { g.leave(first) })
		began := time.Now()
		require.NoError(t, g.wait(t.Context()))
		require.Equal(t, time.Second, time.Since(began))
	})
}
