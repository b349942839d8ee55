package program

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster"
)

// The answer of /readyz names the missing voters, also before the cluster has found the reason.
func TestNodeWithoutALeaseNamesTheMissingVoters(t *testing.T) {
	for want, s := range map[string]cluster.Status{
		"no lease from the leader": {},
		"are missing: [c02 c03]":   {Missing: []string{"c02", "c03"}},
		"no lease: start c02":      {Missing: []string{"c02"}, Reason: "start c02"},
	} {
		require.ErrorContains(t, noLease(s), want)
	}
}
