package unittest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

func TestSetBatcherHasEachItemOnce(t *testing.T) {
	b := syncx.NewSetBatcher[string]()
	b.Add("a")
	b.Add("b")
	b.Add("a")
	require.True(t, b.Wait(t.Context()))
	require.ElementsMatch(t, []string{"a", "b"}, b.Take())
	require.Empty(t, b.Take())

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.False(t, b.Wait(ctx))
}
