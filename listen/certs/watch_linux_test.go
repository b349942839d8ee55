package certs_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/listen/certs"
)

// watched loads files, and watches them until the test ends.
func watched(t *testing.T, files certs.Files) *certs.Certificates {
	t.Helper()
	c, err := certs.Load(files)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { c.Watch(ctx, 10*time.Millisecond, slog.New(slog.DiscardHandler)) })
	t.Cleanup(func() {
		cancel()
		wg.Wait()
	})
	return c
}

func newAuthority(t *testing.T, name string) []byte {
	t.Helper()
	text, err := os.ReadFile(write(t, t.TempDir(), name).Cert)
	require.NoError(t, err)
	return text
}

// The first half of the file is valid, and lacks an authority.
func TestHalfWrittenFileIsNotApplied(t *testing.T) {
	t.Parallel() // it waits
	files := write(t, t.TempDir(), "server")
	files.ClientCA = write(t, t.TempDir(), "old").Cert
	c := watched(t, files)
	before := c.Current().ClientCAs
	hasChanged := func() bool { return !before.Equal(c.Current().ClientCAs) }

	f, err := os.Create(files.ClientCA)
	require.NoError(t, err)
	_, err = f.Write(newAuthority(t, "first"))
	require.NoError(t, err)
	require.Never(t, hasChanged, 2*time.Second, 100*time.Millisecond)
	_, err = c.Reload()
	require.ErrorContains(t, err, "still being written")

	_, err = f.Write(newAuthority(t, "second"))
	require.NoError(t, err)
	require.NoError(t, f.Close())
	require.Eventually(t, hasChanged, timelimit.Of(10*time.Second), 10*time.Millisecond)
}

// Reproducible builds give all files the same time, and certificates often have the same size.
func TestChangeWithTheSameSizeAndTimeIsApplied(t *testing.T) {
	t.Parallel() // it waits
	files := write(t, t.TempDir(), "server")
	files.ClientCA = filepath.Join(t.TempDir(), "ca.pem")
	replace := func(name string) {
		text := newAuthority(t, name)
		for len(text) < 2000 {
			text = append(text, '\n')
		}
		next := files.ClientCA + ".new"
		require.NoError(t, os.WriteFile(next, text, 0o600))
		require.NoError(t, os.Chtimes(next, time.Unix(1, 0), time.Unix(1, 0)))
		require.NoError(t, os.Rename(next, files.ClientCA))
	}
	replace("old")
	c := watched(t, files)
	for _, name := range []string{"new", "newer"} {
		before := c.Current().ClientCAs
		replace(name)
		require.Eventually(t, func() bool { return !before.Equal(c.Current().ClientCAs) },
			timelimit.Of(10*time.Second), 10*time.Millisecond)
	}
}
