package dedup

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRecentIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Recent[int]
		for i := range recentLimit + 10 {
			r.Add(i)
			r.Add(i)
		}
		require.Len(t, r.until, recentLimit)
		require.False(t, r.Has(9))
		require.True(t, r.Has(10))
		time.Sleep(RerouteTimeout)
		require.False(t, r.Has(10))
		r.Add(0)
		time.Sleep(time.Second)
		r.Add(1)
		require.Equal(t, []int{0, 1}, r.order, "those that are too old are gone")
	})
}
