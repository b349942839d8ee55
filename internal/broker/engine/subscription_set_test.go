package engine

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/topics"
)

func TestSubscriptionSetFindsWhatAScanFinds(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	filter := func() string {
		levels := []string{pick("a", "b", "$c", "$sharp", "+")}
		for range random.IntN(5) {
			levels = append(levels, pick("a", "b", "c", "d", "e", "f", "", "+"))
		}
		return strings.Join(levels, "/") + pick("", "", "", "/#")
	}
	var set subscriptionSet
	wasIndexed := false
	for range 4 {
		for range 1000 {
			set.Put(newSubscription(pick("", "$share/g/", "$share/h/")+filter(), 0, nil))
		}
		for set.Len() > 100 {
			asked, all := filter(), set.Values()
			var want, got []*Subscription
			for _, sub := range all {
				if topics.Overlap(asked, sub.match()) {
					want = append(want, sub)
				}
			}
			set.AnyOverlaps(asked, func(sub *Subscription) bool {
				got = append(got, sub)
				return false
			})
			require.True(t, slices.Equal(want, got), asked)
			wasIndexed = wasIndexed || set.search != nil && set.search.list != nil
			set.Delete(all[random.IntN(len(all))].filter)
		}
		shared := slices.DeleteFunc(set.Values(), func(sub *Subscription) bool { return !sub.shared })
		require.True(t, slices.Equal(shared, slices.Collect(set.Shared())))
	}
	require.True(t, wasIndexed)
}
