//go:build integration

package redis_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/redis"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// After each kind of failover, a user who is written to the new primary can log in. The limit is
// below the ten seconds after which the library gives up a silent connection.
func TestFailovers(t *testing.T) {
	t.Parallel()
	for name, start := range longtest.Cases(t, testservers.Failovers(), "one address, demoted") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := start(t)
			cfg := redis.Config{URL: f.URL, Source: source.Config{Passwords: plain, NegativeTTL: -1}}
			a := open(t, cfg)
			defer func() { require.NoError(t, a.Close()) }()
			e, err := redis.NewEditor(cfg)
			require.NoError(t, err)
			defer func() { require.NoError(t, e.Close()) }()
			require.NoError(t, e.AddUser(t.Context(), "before", "secret", true))
			_, err = a.Authenticate(t.Context(), user("before", "secret"))
			require.NoError(t, err)

			f.Happen()
			began := time.Now()
			answer, err := f.Next.Redis("HSET", "comqtt:auth", "after", `'{"password":"secret","allow":true}'`)
			require.NoError(t, err)
			require.Equal(t, ":1", answer)
			require.Eventually(t, func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err := a.Authenticate(ctx, user("after", "secret"))
				return err == nil && e.SetRule(ctx, "after", "t", 1) == nil
			}, timelimit.Of(8*time.Second), 50*time.Millisecond)
			t.Logf("it has taken %v", time.Since(began))
		})
	}
}
