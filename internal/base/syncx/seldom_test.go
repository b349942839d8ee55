package syncx

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSeldomIsDueOnceInAnInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Seldom
		require.True(t, s.Due(time.Minute))
		time.Sleep(time.Minute - time.Second)
		require.False(t, s.Due(time.Minute))
		time.Sleep(time.Second)
		require.True(t, s.Due(time.Minute))
		require.False(t, s.Due(time.Minute))
	})
}
