package inproc

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/engine"
)

func TestBridgeSearchesOnlyWhileItHasOtherSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ids engine.SystemIDs
		var searches atomic.Int32
		var exists atomic.Bool
		go watchSessions(t.Context(), &ids, func() bool {
			searches.Add(1)
			return exists.Load()
		})
		searchesIn := func(d time.Duration) int {
			synctest.Sleep(d)
			return int(searches.Swap(0))
		}
		require.Equal(t, 1, searchesIn(time.Minute))
		exists.Store(true)
		ids.SessionBegan()
		require.Equal(t, 10, searchesIn(10*time.Second))
		exists.Store(false)
		require.Equal(t, 1, searchesIn(time.Minute))
		require.Equal(t, 1, searchesIn(leftoverPause))
	})
}
