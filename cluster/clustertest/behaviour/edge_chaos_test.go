package behaviour_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// forSeeds runs a test with n seeds from 1, or with CHAOS_SEEDS seeds from CHAOS_SEED. A seed fixes
// the faults, but not the order in which goroutines run.
func forSeeds(t *testing.T, n int, test func(t *testing.T, seed uint64)) {
	setting := func(name string, otherwise int) int {
		if os.Getenv(name) == "" {
			return otherwise
		}
		value, err := strconv.Atoi(os.Getenv(name))
		require.NoError(t, err, name)
		return value
	}
	for i := range setting("CHAOS_SEEDS", n) {
		seed := setting("CHAOS_SEED", 1) + i
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { test(t, uint64(seed)) })
	}
}

// addRegionsAndSites builds this, with a sink that stores rows:
//
//	site-1 → east ⇄ west ← site-2
//	          ↓
//	         sink
func (w *edgeWorld) addRegionsAndSites(sink func() shoal.Option) {
	east := w.addRegion("east", func() []shoal.Option { return []shoal.Option{sink()} })
	between := east.Link()
	west := w.addRegion("west", func() []shoal.Option {
		return []shoal.Option{uplink("west", between)}
	})
	w.addLink("west", between)
	w.addSite("site-1", east.Link(), "site-1")
	w.addSite("site-2", west.Link(), "west")
}

// Only the link fails here. If a node fails too, the regions may differ: see regions-differ in
// docs/edge.md.
func TestRegionsEndWithEqualRetainedMessages(t *testing.T) {
	forSeeds(t, longtest.Or(t, 1, 10), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			w := newEdgeWorld(t, seed)
			east := w.addRegion("east", func() []shoal.Option { return nil })
			between := east.Link()
			west := w.addRegion("west", func() []shoal.Option {
				return []shoal.Option{uplink("west", between, mqtt.Rule{Filter: "settings/#"})}
			})
			w.faults = nil
			w.addLink("west", between)
			w.loads = append(w.loads, changeSettings("east", east), changeSettings("west", west))
			w.run(3*len(w.faults), 8*time.Second)
			settle(t, func() error { return compareSettings(east, west) })
		})
	})
}

func compareSettings(east, west *clustertest.Cluster) error {
	inEast, err := settingsOf(east)
	if err != nil {
		return err
	}
	inWest, err := settingsOf(west)
	if err == nil && (len(inEast) == 0 || !maps.Equal(inEast, inWest)) {
		err = fmt.Errorf("the retained messages differ:\neast has %v\nwest has %v", inEast, inWest)
	}
	return err
}

// changeSettings replaces and deletes retained messages. The topics change as time passes, so that
// later messages do not repair what a fault has left.
func changeSettings(region string, c *clustertest.Cluster) func(context.Context, *rand.Rand) {
	return func(ctx context.Context, rng *rand.Rand) {
		for start := time.Now(); ctx.Err() == nil; {
			time.Sleep(time.Duration(rng.IntN(1000)) * time.Millisecond)
			now := time.Since(start)
			topic := fmt.Sprint("settings/", int(now/time.Second)/4+rng.IntN(3))
			m := shoal.Message{TopicName: topic, QoS: 1, Retain: true}
			if rng.IntN(5) > 0 {
				m.Payload = fmt.Append(nil, region, "@", now)
			}
			if b := c.Node(rng.IntN(3)).Broker(); b != nil {
				_ = b.Publish(ctx, m) // the regions must agree even on a message that has failed
			}
		}
	}
}

func settingsOf(c *clustertest.Cluster) (map[string]string, error) {
	list, err := c.Node(0).Broker().Retained("settings/#")
	values := make(map[string]string)
	for i := range list {
		values[list[i].TopicName] = string(list[i].Payload)
	}
	return values, err
}

func TestChaosOfSitesAndRegions(t *testing.T) {
	forSeeds(t, longtest.Or(t, 1, 10), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			w, table := newEdgeWorld(t, seed), new(rowTable)
			w.addRegionsAndSites(table.option)
			w.run(longtest.Or(t, 1, 3)*len(w.faults), longtest.Or(t, 3*time.Second, 8*time.Second))
			w.expectRows(table.all)
			t.Log(len(table.all()), "rows;", table.repeats, "repeats were recognised")
		})
	})
}
