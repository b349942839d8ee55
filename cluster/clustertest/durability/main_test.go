package durability_test

import (
	"testing"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	engine.PageSmallSharedBacklogs.Store(true)
	longtest.NotShort()
	longtest.CollectLess()
	longtest.OneCore()
	leaktest.Main(m)
}
