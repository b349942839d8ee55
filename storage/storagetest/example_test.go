package storagetest_test

import (
	"path/filepath"
	"testing"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/storagetest"
)

// The test of a driver that stores its entries in a file in the given directory.
func ExampleRun() {
	_ = func(t *testing.T) { // in a real test: func TestContract(t *testing.T)
		storagetest.Run(t, func(_ *testing.T, dir string) shoal.Storage {
			return disk.Open(filepath.Join(dir, "mqtt.db"))
		}, storagetest.Persistent())
	}
}
