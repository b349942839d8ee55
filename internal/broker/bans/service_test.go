package bans

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/lifecycle"
)

func TestABanIsListedBeforeItsClientsAreDisconnected(t *testing.T) {
	ctx, control := t.Context(), lifecycle.New()
	require.NoError(t, control.Start(ctx, 0, func() {}, func(context.Context) error {
		control.BecomeRunning()
		return nil
	}, nil))
	var s *Service
	var listed []int
	s = New(Config{
		List: new(List), Stage: control.Stage,
		Disconnect: func(Ban) { listed = append(listed, len(s.InEffect())) },
	})
	_, err := s.Change(ctx, Ban{ClientID: "$shoal/own"}, false)
	require.ErrorIs(t, err, errs.ErrInvalidArgument)
	for _, step := range []struct{ lift, found bool }{{false, false}, {true, true}, {true, false}} {
		found, err := s.Change(ctx, Ban{ClientID: "a"}, step.lift)
		require.NoError(t, err)
		require.Equal(t, step.found, found)
	}
	require.Equal(t, []int{1}, listed)
}
