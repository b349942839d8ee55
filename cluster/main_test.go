package cluster

import (
	"os"
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	if os.Getenv(envNode) != "" {
		os.Exit(runAsNode())
	}
	longtest.CollectLess()
	longtest.OneCore()
	leaktest.Main(m)
}
