//go:build integration

package nemesis_test

import (
	"testing"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	longtest.NotShort()
	longtest.CollectLess()
	engine.PageSmallSharedBacklogs.Store(true) // see BacklogWindow
	leaktest.Main(m)
}
