//go:build integration

package clustertest_test

import (
	"os"
	"os/exec"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

const waitsForEver = "SHOAL_TEST_WAITS_FOR_EVER"

// TestWaitsForEver is run by TestWaitingForEverFails in another process, because it must fail.
func TestWaitsForEver(t *testing.T) {
	if os.Getenv(waitsForEver) == "" {
		t.Skip("is run by TestWaitingForEverFails")
	}
	synctest.Test(t, func(t *testing.T) {
		var opts []clustertest.Option
		if os.Getenv(waitsForEver) != clustertest.DefaultTimeLimit.String() {
			opts = append(opts, clustertest.WithTimeLimit(time.Minute))
		}
		c := clustertest.New(t, 3, opts...)
		sub, err := c.Node(0).Broker().Subscribe(t.Context(), []string{"never"},
			shoal.SubscribeOptions{})
		require.NoError(t, err)
		_, err = sub.Next(t.Context())
		require.ErrorIs(t, err, shoal.ErrClosed)
	})
}

// A test that waits for something that never happens fails within seconds, with a message.
func TestWaitingForEverFails(t *testing.T) {
	limit := longtest.Or(t, "1m0s", "30m0s")
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestWaitsForEver$",
		"-test.timeout=5m")
	cmd.Env = append(os.Environ(), waitsForEver+"="+limit)
	out, err := cmd.CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(out), "the test has not ended after "+limit+" of its own clock")
	require.NotContains(t, string(out), "panic:")
}
