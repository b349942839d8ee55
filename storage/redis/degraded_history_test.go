package redis

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAReplicaIsMissedForAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Open("")
		l := &layout{ranges: []slotRange{{0, slots - 1, ""}}, shards: map[string]shard{"": {}}}
		after := func(d time.Duration, lags ...string) (hadReplicas bool) {
			time.Sleep(d)
			info := make(map[string]string)
			for _, lag := range lags {
				info["replica"+lag] = "ip=::1,port=1,state=online,offset=7,lag=" + lag
			}
			hadReplicas = s.census.noteListed(l, "", promptReplicas(info))
			s.census.review(l)
			return hadReplicas
		}
		after(0, "0", "1")
		require.Empty(t, s.Degraded())
		after(30*time.Minute, "0", "9")
		require.Contains(t, s.Degraded(), "1 of the 2")
		require.True(t, after(29*time.Minute))
		require.Contains(t, s.Degraded(), "0 of the 2")
		require.True(t, after(2*time.Minute))
		require.Contains(t, s.Degraded(), "0 of the 1")
		require.False(t, after(30*time.Minute))
		require.Empty(t, s.Degraded())
	})
}
