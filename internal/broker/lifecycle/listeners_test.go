package lifecycle

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/errs"
)

func TestOnlyAnUndoableDrainKeepsTheProgramsListener(t *testing.T) {
	for _, undoable := range []bool{true, false} {
		ctx, control := t.Context(), New()
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
		require.NoError(t, err)
		var wg sync.WaitGroup
		s := NewListeners(ListenersConfig{
			Foreign: []net.Listener{l}, Stage: control.Stage, Log: slog.New(slog.DiscardHandler),
			Go: wg.Go, Serve: func(nc net.Conn, _ string, _ bool) { _ = nc.Close() },
		})
		require.ErrorIs(t, s.Accepting(), errs.ErrNotStarted)
		require.NoError(t, control.Start(ctx, 0, func() {}, func(ctx context.Context) error {
			defer control.BecomeRunning()
			return s.Bind(ctx, ctx)
		}, nil))
		s.Accept()
		require.NoError(t, s.Accepting())

		require.NoError(t, s.Drain(ctx, undoable, func(context.Context) error { return nil }))
		require.ErrorIs(t, s.Admit(false, nil), errs.ErrClosed)
		require.Equal(t, []string{l.Addr().String()}, s.Names())
		require.Equal(t, undoable, s.Undrain(ctx) == nil)
		require.Equal(t, undoable, s.Accepting() == nil)
		s.Close()
		wg.Wait()
	}
}
