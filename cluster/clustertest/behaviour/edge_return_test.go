package behaviour_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

const backlogTopics, backlogOfATopic = 4, 25

// returnAtOnce lets sites with a backlog return to a hub of three nodes with disks. It checks that
// each reading is stored once and in order, and returns how long that has taken. The sites keep
// their queues in memory, because a thousand stores on disk would take gigabytes.
func returnAtOnce(t testing.TB, sites int) (took time.Duration, repeats int) {
	t.Helper()
	table := new(rowTable)
	hub := clustertest.New(t, 3, clustertest.WithDisk(), clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAuthenticator(siteUsers{}), table.option()}
	}))
	var links []*clustertest.Link
	var gateways []*shoal.Broker
	for i := range sites {
		name, link := fmt.Sprint("site-", i), hub.Link()
		link.Narrow(1_000_000, 100*time.Millisecond)
		link.Cut()
		b, err := shoal.New(shoal.WithAnonymous(), shoal.WithMemoryOnly(), uplink(name, link))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
		for n := range backlogTopics * backlogOfATopic {
			require.NoError(t, b.Publish(t.Context(), shoal.Message{
				TopicName: fmt.Sprint("readings/", name, "/", n%backlogTopics), QoS: 1,
				Payload: fmt.Appendf(nil, "%0200d", n/backlogTopics),
			}))
		}
		links, gateways = append(links, link), append(gateways, b)
	}

	start := time.Now()
	for _, link := range links {
		link.Heal()
	}
	await := func(what string, done func() bool) {
		for ; !done(); time.Sleep(100 * time.Millisecond) {
			require.Less(t, time.Since(start), 10*time.Minute, "%s; there are %d rows", what, len(table.all()))
		}
	}
	total := sites * backlogTopics * backlogOfATopic
	await("rows are missing", func() bool { return len(table.all()) >= total })
	took = time.Since(start)
	for _, b := range gateways {
		await("a site keeps messages", func() bool { return b.Bridges()[0].Queued == 0 })
		require.Zero(t, b.Bridges()[0].DeadLetters)
	}

	require.Len(t, table.all(), total)
	next := make(map[string]int)
	for _, r := range table.all() {
		number, err := strconv.Atoi(r.Payload)
		require.NoError(t, err)
		require.Equal(t, next[r.Topic], number, r.Topic)
		next[r.Topic]++
	}
	table.mu.Lock()
	defer table.mu.Unlock()
	return took, table.repeats
}

func TestSitesReturnAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		took, repeats := returnAtOnce(t, longtest.Or(t, 20, 1000))
		t.Log(took, "of virtual time, with", repeats, "repeats")
		require.Zero(t, repeats)
	})
}

// BenchmarkSitesReturnAtOnce runs in real time, so the hub can be overloaded. The sites share its
// processors. Use -benchtime 1x.
func BenchmarkSitesReturnAtOnce(b *testing.B) {
	const sites = 1000
	for b.Loop() {
		took, repeats := returnAtOnce(b, sites)
		b.ReportMetric(took.Seconds(), "s/drain")
		b.ReportMetric(sites*backlogTopics*backlogOfATopic/took.Seconds(), "readings/s")
		b.ReportMetric(float64(repeats), "repeats")
	}
}
