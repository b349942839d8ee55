//go:build integration

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/storagetest"
)

func TestKilledProcessLosesNothing(t *testing.T) {
	if os.Getenv(storagetest.Kills) == "" {
		t.Setenv(storagetest.Kills, "4") // each process reads the whole log again, which only grows
	}
	storagetest.Crash(t, func(dir string) shoal.Storage {
		return openLog(filepath.Join(dir, "mqtt.log"))
	})
}

func TestFullDisk(t *testing.T) {
	storagetest.FullDisk(t, 32, func(dir string) shoal.Storage {
		require.NoError(t, os.MkdirAll(dir, 0o700))
		return openLog(filepath.Join(dir, "mqtt.log"))
	})
}
