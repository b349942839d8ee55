package brokertest

import (
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	longtest.OverlapWaits()
	leaktest.Main(m)
}
