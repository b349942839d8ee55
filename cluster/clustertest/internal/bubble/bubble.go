// Package bubble runs a test in virtual time against a cluster, for the packages that test
// clusters.
package bubble

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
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
func Both(t *testing.T, fn func(t *testing.T, c *clustertest.Cluster), opts ...clustertest.Option) {
	t.Helper()
	BothOf(t, 3, fn, opts...)
}

// BothOf is Both against a cluster of so many.
func BothOf(t *testing.T, nodes int, fn func(t *testing.T, c *clustertest.Cluster),
	opts ...clustertest.Option,
) {
	t.Helper()
	t.Run("replicated log", func(t *testing.T) { Of(t, nodes, fn, opts...) })
	t.Run("shared store", func(t *testing.T) {
		Of(t, nodes, fn, append(slices.Clone(opts),
			clustertest.WithSharedStorage(clustertest.NewSharedStorage()))...)
	})
}

// LocalFirst lets a test choose the member of a shared group by the node on which it publishes. The
// functions of this package use it, unless the test has options of its own for the brokers.
func LocalFirst() clustertest.Option {
	return clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithSharedStrategy(shoal.SharedLocalFirst)}
	})
}
