package compattest_test

import (
	"testing"

	"github.com/shoalmq/shoal/internal/leaktest"
	"github.com/shoalmq/shoal/internal/longtest"
)

func TestMain(m *testing.M) {
	longtest.OverlapWaits()
	leaktest.Main(m)
}
