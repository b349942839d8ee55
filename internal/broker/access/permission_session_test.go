package access

import (
	"math"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRestrictionsAreNilWhenNothingIsRestricted(t *testing.T) {
	var r *Restrictions
	require.Nil(t, r.With("a", Restriction{}))
	r = r.With("a", Suspension)
	require.True(t, r.Suspends("a"))
	require.False(t, r.Suspends("b"))
	require.NotSame(t, r, r.Checked())

	copied := r.Clone()
	r = r.With("a", Restriction{})
	require.False(t, r.SuspendsAny())
	require.True(t, copied.SuspendsAny())
	require.Nil(t, r.Checked())
}

func TestStampIsSince(t *testing.T) {
	const wrap = stamps
	for _, tc := range []struct {
		checked, epoch, now uint32
		want                bool
	}{
		{5, 5, 5, true},
		{5, 4, 9, true},
		{5, 6, 9, false},
		{wrap - 1, wrap - 1, wrap + 3, true},
		{wrap - 1, wrap + 1, wrap + 3, false},
	} {
		require.Equal(t, tc.want, StampOf(tc.checked).IsSince(tc.epoch, tc.now), tc)
	}
	require.False(t, Stamp(0).IsSince(0, 1<<20))
	require.True(t, AnyEpoch.IsSince(1<<20, 1<<20))
	require.NotEqual(t, AnyEpoch, StampOf(math.MaxUint16-1))
}

func TestPublishCacheExpires(t *testing.T) {
	for after, want := range map[time.Duration]Validity{
		time.Minute: CacheValid, time.Minute + 1: CacheExpired, 61 * time.Minute: CacheExpired, 62 * time.Minute: NotCached,
	} {
		var c PublishCache
		p := PublishKey{Topic: "t"}
		c.Add(p, PublishAnswer{}, 0, false)
		_, got := c.Get(p, int64(after))
		require.Equal(t, want, got, after)
	}
}

func TestPublishCacheShrinksWhenMemoryIsScarce(t *testing.T) {
	var c PublishCache
	for i := range 100_000 {
		c.Add(PublishKey{Topic: strconv.Itoa(i)}, PublishAnswer{}, 0, false)
	}
	require.InDelta(t, cacheBytes-60, c.bytes, 60)
	c.Add(PublishKey{Topic: "t"}, PublishAnswer{}, 0, true)
	require.LessOrEqual(t, c.bytes, scarceCacheBytes)
}

func TestPublishCacheKeepsFewTopicsThatAreNeverRepeated(t *testing.T) {
	var c PublishCache
	for i := range 3600 {
		c.Add(PublishKey{Topic: strconv.Itoa(i)}, PublishAnswer{}, int64(i)*int64(time.Second), false)
	}
	require.Less(t, len(c.answers), 500)
}
