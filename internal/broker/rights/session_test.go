package rights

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
	const wrap = math.MaxUint16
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
}

func TestPublishCacheExpires(t *testing.T) {
	for after, want := range map[time.Duration]Validity{
		time.Minute: Valid, time.Minute + 1: Expired, 61 * time.Minute: Expired, 62 * time.Minute: Unknown,
	} {
		var c PublishCache
		p := Publish{Topic: "t"}
		c.Add(p, Answer{}, 0, false)
		_, got := c.Get(p, int64(after))
		require.Equal(t, want, got, after)
	}
}

func TestPublishCacheShrinksWhenMemoryIsScarce(t *testing.T) {
	var c PublishCache
	for i := range 100_000 {
		c.Add(Publish{Topic: strconv.Itoa(i)}, Answer{}, 0, false)
	}
	require.InDelta(t, cacheBytes-60, c.bytes, 60)
	c.Add(Publish{Topic: "t"}, Answer{}, 0, true)
	require.LessOrEqual(t, c.bytes, scarceCacheBytes)
}

func TestPublishCacheKeepsFewTopicsThatAreNeverRepeated(t *testing.T) {
	var c PublishCache
	for i := range 3600 {
		c.Add(Publish{Topic: strconv.Itoa(i)}, Answer{}, int64(i)*int64(time.Second), false)
	}
	require.Less(t, len(c.answers), 500)
}
