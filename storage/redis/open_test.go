package redis_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/storage/redis"
)

func TestOpenErrors(t *testing.T) {
	for url, want := range map[string]string{
		"http://x":            "write it as redis://",
		"redis://127.0.0.1:1": "connect to 127.0.0.1:1",
	} {
		require.ErrorContains(t, redis.Open(url).Open(t.Context()), want)
	}
	st := redis.Open("redis://127.0.0.1:1")
	require.ErrorIs(t, st.Commit(t.Context(), nil), redis.ErrNotOpen)
	require.ErrorIs(t, st.Scan(t.Context(), "s", nil, nil), redis.ErrNotOpen)
	require.NoError(t, st.Close())
	require.NoError(t, st.Close())
}

func TestURLErrorsHaveNoPassword(t *testing.T) {
	for _, url := range []string{
		"redis://u:Sesame/Sesame@host", "redis://u:1/Sesame@host", "redis://u:Sesame%@host",
	} {
		err := redis.Open(url).Open(t.Context())
		require.ErrorContains(t, err, "%2F")
		require.NotContains(t, err.Error(), "Sesame")
	}
}
