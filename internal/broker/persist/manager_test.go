package persist

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/store/kv"
)

type unopened struct {
	kv.Storage
	err error
}

func (s unopened) Open(context.Context) error { return s.err }

func TestOnlyANodeStartsWithoutAStoreThatDoesNotAnswer(t *testing.T) {
	for _, c := range []struct {
		err               error
		inCluster, starts bool
	}{
		{io.EOF, true, true},
		{io.EOF, false, false},
		{errors.New("wrong password"), true, false},
	} {
		triesAgain := false
		k := NewManager(Config{
			Storage: unopened{err: c.err}, Log: slog.New(slog.DiscardHandler),
			Go: func(func()) { triesAgain = true },
		})
		if c.inCluster {
			k.JoinCluster()
		}
		require.Equal(t, c.starts, k.Open(t.Context(), t.Context()) == nil, c)
		require.Equal(t, c.starts, triesAgain, c)
	}
}

func TestStopWritingWaitsForTheLastCommit(t *testing.T) {
	k := NewManager(Config{})
	k.StopWriting()
	committed := false
	k.Run(func(ctx context.Context) {
		<-ctx.Done()
		committed = true
	})
	k.StopWriting()
	require.True(t, committed)
	require.NoError(t, k.Close())
}
