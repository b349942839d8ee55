package syncx

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTimeoutEndsWhetherOrNotItWasUsedBefore(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(*Contexts, *Timeout)
		want error
	}{
		"deadline": {func(*Contexts, *Timeout) { time.Sleep(time.Minute) }, context.DeadlineExceeded},
		"Cancel":   {func(_ *Contexts, ctx *Timeout) { ctx.Cancel() }, context.Canceled},
		"End":      {func(l *Contexts, _ *Timeout) { l.End() }, context.Canceled},
	} {
		for _, isUsed := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				var l Contexts
				ctx := l.NewTimeout(t.Context(), time.Now().Add(time.Second), nil)
				require.NoError(t, ctx.Err())
				if isUsed {
					require.NotNil(t, ctx.Done())
				}
				c.end(&l, ctx)
				require.ErrorIs(t, ctx.Err(), c.want, name)
				require.Error(t, WaitInLine(ctx, nil), name)
				derived, cancel := context.WithCancel(ctx)
				defer cancel()
				require.ErrorIs(t, derived.Err(), c.want, name)
				ctx.Cancel()
				require.Nil(t, l.first, name)
			})
		}
	}
}
