package lifecycle

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/errs"
)

func TestStagesFollowEachOther(t *testing.T) {
	c, ctx, failure := New(), t.Context(), errors.New("the disk fails")
	require.ErrorIs(t, c.startingOrRunning(), errs.ErrNotStarted)
	require.NoError(t, c.Start(ctx, 0, func() {}, func(context.Context) error {
		defer c.BecomeRunning()
		return c.startingOrRunning()
	}, nil))
	require.NoError(t, c.AwaitRunning(ctx))
	require.ErrorIs(t, c.Start(ctx, 0, nil, nil, nil), errs.ErrStarted)
	require.ErrorIs(t, c.Stop(ctx, 0, nil, func() error { return failure }), failure)
	require.ErrorIs(t, c.Stop(ctx, 0, nil, nil), failure)
	require.ErrorIs(t, c.IfRunning(nil), errs.ErrClosed)
	require.True(t, c.HasRun())
}

func TestStartThatHangsIsUndone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New()
		ctx, cancel := context.WithCancel(t.Context())
		err := c.Start(ctx, time.Second, cancel, func(context.Context) error {
			<-c.Stopping()
			c.BecomeRunning()
			return nil
		}, func(reason error, returned bool) {
			require.False(t, returned)
			c.NoteFailedStart(reason)
			require.NoError(t, c.Stop(t.Context(), 0, nil, func() error { return nil }))
		})
		require.ErrorIs(t, err, context.Canceled)
		<-c.Begun()
		require.False(t, c.HasRun())
		require.ErrorContains(t, c.Start(ctx, 0, nil, nil, nil), "has not answered")
	})
}
