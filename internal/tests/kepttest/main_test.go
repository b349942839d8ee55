package kepttest

import (
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	longtest.CollectLess()
	longtest.OneCore()
	leaktest.Main(m)
}
