package unittest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Callers that arrive during a call share the next one, unless that fails.
func TestShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s syncx.Shared
		var wg sync.WaitGroup
		calls := 0
		failed := errors.New("failed")
		fn := func(context.Context) error {
			time.Sleep(time.Second)
			calls++
			if calls == 2 {
				return failed
			}
			return nil
		}
		for i := range 10 {
			wg.Go(func() { assert.Equal(t, i == 1, errors.Is(s.Do(t.Context(), fn), failed)) })
			synctest.Wait()
		}
		wg.Wait()
		require.Equal(t, 3, calls)
	})
}
