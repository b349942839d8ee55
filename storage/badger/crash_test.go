//go:build integration

package badger_test

import (
	"os"
	"testing"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/storage/badger"
	"github.com/shoalmq/shoal/storage/storagetest"
)

func TestKilledProcessLosesNothing(t *testing.T) {
	if os.Getenv(storagetest.Kills) == "" && !longtest.Enabled(t) {
		t.Setenv(storagetest.Kills, "2")
	}
	storagetest.Crash(t, func(dir string) shoal.Storage { return badger.Open(dir) })
}

func TestFullDisk(t *testing.T) {
	storagetest.FullDisk(t, 64, func(dir string) shoal.Storage { return badger.Open(dir) })
}
