package lease

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func nodeOf(c Cluster, renewals, commits uint64) watched {
	return watched{Record: Record{Cluster: c, renewals: renewals, commits: commits}}
}

// The other clusters here do not tell their age, as before level 9.
func TestVerdict(t *testing.T) {
	own := Cluster{Generation: 5, ID: 1, Founded: 100}
	older := Cluster{Generation: 4, ID: 2, Founded: 50}
	younger := Cluster{Generation: 6, ID: 3, Founded: 150}
	onEmptyStore := Cluster{Generation: 1, ID: 4, Founded: 150}
	lives := func(n *watched) { n.hasRenewed = true }
	ended := func(n *watched) { n.unrenewed = Duration }
	unknown := func(*watched) {}
	for name, test := range map[string]struct {
		holder  Cluster
		seen    func(*watched)
		objects bool
		want    Verdict
	}{
		"a successor":                         {younger, lives, false, Succeed},
		"a successor that has ended":          {younger, ended, false, Succeed},
		"a younger stranger":                  {younger, lives, true, TakeBack},
		"a stranger on an empty store":        {onEmptyStore, lives, true, TakeBack},
		"an older stranger":                   {older, lives, true, GiveWay},
		"an older stranger, or an older copy": {older, unknown, true, Watch},
		"an older copy":                       {older, ended, true, TakeBack},
		"a stranger, just after a start":      {onEmptyStore, lives, false, GiveWay},
	} {
		n := nodeOf(test.holder, 1, 0)
		test.seen(&n)
		v := view{
			generation: test.holder.Generation, holder: Holder{Cluster: test.holder},
			nodes: map[string]watched{"run": n},
		}
		require.Equal(t, Displaced, v.standing(own, 0), name)
		require.Equal(t, test.want, v.verdict(own, 0, test.objects), name)
	}
}

// viewOf returns a store whose holder lives, and has written an age.
func viewOf(h Holder, age time.Duration) *view {
	n := nodeOf(h.Cluster, 1, 0)
	n.hasRenewed = true
	n.age = age
	n.hasAge = true
	return &view{generation: h.Cluster.Generation, holder: h, nodes: map[string]watched{"run": n}}
}

func TestClocksDoNotDecideBetweenStrangers(t *testing.T) {
	own := Cluster{Generation: 5, ID: 1, Founded: 100}
	for _, founded := range []uint64{50, 150} {
		v := viewOf(Holder{Cluster: Cluster{Generation: 1, ID: 2, Founded: founded}, First: 1}, time.Minute)
		require.Equal(t, TakeBack, v.verdict(own, time.Minute+time.Second, true))
		require.Equal(t, GiveWay, v.verdict(own, time.Minute-time.Second, true))
	}
}

// Each of two strangers reads an age of the other that is outdated by less than Duration.
func TestStrangersDoNotTakeTurns(t *testing.T) {
	a := Holder{Cluster: Cluster{Generation: 7, ID: 1}, First: 1}
	b := Holder{Cluster: Cluster{Generation: 7, ID: 2}, First: 1}
	const ageOfA, outdated = time.Hour, Duration - time.Second
	for ageOfB := ageOfA - 3*Duration; ageOfB < ageOfA+3*Duration; ageOfB += time.Second / 2 {
		aTakes := viewOf(b, ageOfB-outdated).verdict(a.Cluster, ageOfA, true) == TakeBack
		bTakes := viewOf(a, ageOfA-outdated).verdict(b.Cluster, ageOfB, true) == TakeBack
		require.False(t, aTakes && bTakes, ageOfB)
	}
}

// A cluster that has stood still knows its successor, however often a later node has crashed, and
// however many clusters there were before it. Those that are not listed are strangers.
func TestHolderRemembersEarlierClusters(t *testing.T) {
	h := Holder{Cluster: Cluster{Generation: 1, ID: 1, Founded: 10}}
	end := func(renewals uint64) (c Cluster, run string) {
		c = h.Cluster
		run = strconv.FormatUint(c.ID, 10)
		next := Cluster{Generation: c.Generation + 1, ID: c.ID + 1, Founded: c.Founded + 10}
		h = h.succeededBy(next, map[string]watched{
			run:        nodeOf(c, renewals, 9),
			"stranger": nodeOf(Cluster{Generation: 1, ID: 999}, 7, 9),
		})
		require.LessOrEqual(t, len(h.inherited), keptClusters)
		return c, run
	}
	for i := range uint64(3 * keptClusters) {
		end(1000 - i)
	}
	working, run := end(70)
	for i := range uint64(3 * keptClusters) {
		end(1 + i%5)
		require.True(t, h.beganWith(working, run, numbers{70, 9}), i)
		require.False(t, h.beganWith(working, run, numbers{71, 9}))
		require.False(t, h.beganWith(working, run, numbers{70, 10}))
		require.False(t, h.beganWith(Cluster{ID: 999, Founded: 5}, "stranger", numbers{7, 9}))
	}
}
