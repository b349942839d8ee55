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
	for _, tc := range []struct {
		epoch uint32
		after time.Duration
		stays bool
	}{{1, time.Minute, true}, {1, time.Minute + 1, false}, {2, 0, false}} {
		var c PublishCache
		began, p := time.Now(), Publish{Topic: "t"}
		c.Expire(1, began, time.Minute)
		c.Add(p, Answer{}, false)
		c.Expire(tc.epoch, began.Add(tc.after), time.Minute)
		_, isKnown := c.Get(p)
		require.Equal(t, tc.stays, isKnown, tc)
	}
}

func TestPublishCacheShrinksWhenMemoryIsScarce(t *testing.T) {
	var c PublishCache
	c.Expire(1, time.Now(), time.Minute)
	for i := range 100_000 {
		c.Add(Publish{Topic: strconv.Itoa(i)}, Answer{}, false)
	}
	require.InDelta(t, cacheBytes-50, c.bytes, 50)
	c.Add(Publish{Topic: "t"}, Answer{}, true)
	require.LessOrEqual(t, c.bytes, scarceCacheBytes)
}
