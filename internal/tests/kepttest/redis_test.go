//go:build integration

package kepttest

import (
	"slices"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/storage/redis"
)

// This is TestFullQueueRecoversWithoutAnySetting in real time, with a Redis that has little memory.
func TestFullQueueRecoversOnRedis(t *testing.T) {
	for _, o := range longtest.Some(t, 1, outages()) {
		for _, setUp := range longtest.Or(t, []string{"single"}, []string{"single", "three nodes"}) {
			t.Run(o.name+" "+setUp, func(t *testing.T) {
				t.Parallel()
				server := testservers.Redis(t, "--appendonly", "yes", "--maxmemory", "48mb")
				store := func() shoal.Storage { return redis.Open("redis://" + server.Addr()) }
				k := new(sink)
				options := o.brokerOptions(k)
				var s *system
				if setUp == "single" {
					s = startSingle(t, options, store)
				} else {
					s = startCluster(t, func() []shoal.Option {
						return append(slices.Clone(options()), shoal.WithStorage(store()))
					})
				}
				o.run(t, s, k, 40<<10, 4*time.Second)
			})
		}
	}
}
