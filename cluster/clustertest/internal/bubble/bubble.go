// Package bubble runs a test in virtual time against a cluster, for the packages that test
// clusters.
package bubble

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// Of runs a test inside of a bubble, in virtual time, against a cluster of so many.
func Of(t *testing.T, nodes int, fn func(t *testing.T, c *clustertest.Cluster),
	opts ...clustertest.Option,
) {
	t.Helper()
	opts = append([]clustertest.Option{LocalFirst()}, opts...)
	synctest.Test(t, func(t *testing.T) { fn(t, clustertest.New(t, nodes, opts...)) })
}

// In runs a test inside of a bubble, in virtual time, against a cluster of three.
func In(t *testing.T, fn func(t *testing.T, c *clustertest.Cluster), opts ...clustertest.Option) {
	t.Helper()
	Of(t, 3, fn, opts...)
}

// Both is In, once with sessions in the replicated log, and once in a store that all nodes share.
// A quick test runs only one of the two; see Stores.
func Both(t *testing.T, fn func(t *testing.T, c *clustertest.Cluster), opts ...clustertest.Option) {
	t.Helper()
	BothOf(t, 3, fn, opts...)
}

// BothOf is Both against a cluster of so many.
func BothOf(t *testing.T, nodes int, fn func(t *testing.T, c *clustertest.Cluster),
	opts ...clustertest.Option,
) {
	t.Helper()
	for name, shared := range Stores(t) {
		t.Run(name, func(t *testing.T) {
			opts := slices.Clone(opts)
			if shared {
				opts = append(opts, clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
			}
			Of(t, nodes, fn, opts...)
		})
	}
}

// Stores returns the places of sessions that a test tries, by their names, and whether each is a
// shared store. A quick test gets one of the two.
func Stores(t *testing.T) map[string]bool {
	t.Helper()
	return longtest.SomeOf(t, 1, map[string]bool{"replicated log": false, "shared store": true})
}

// LocalFirst lets a test choose the member of a shared group by the node on which it publishes. The
// functions of this package use it, unless the test has options of its own for the brokers.
func LocalFirst() clustertest.Option {
	return clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithSharedStrategy(shoal.SharedLocalFirst)}
	})
}
