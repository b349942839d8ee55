package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Only so many sessions move from one node at the same time. The next ones wait for a while. Those
// from other nodes do not.
func TestSessionsMoveInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m moveLimiter
		var release func()
		for range maxConcurrentMoves {
			var err error
			release, err = m.take(t.Context(), "busy")
			require.NoError(t, err)
		}
		_, err := m.take(t.Context(), "other")
		require.NoError(t, err)
		began := time.Now()
		_, err = m.take(t.Context(), "busy")
		require.ErrorIs(t, err, errTooManyMoves)
		require.Equal(t, moveQueueTimeout, time.Since(began))
		time.AfterFunc(time.Second, release)
		_, err = m.take(t.Context(), "busy")
		require.NoError(t, err)
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		_, err = m.take(gone, "busy")
		require.Error(t, err)
	})
}
