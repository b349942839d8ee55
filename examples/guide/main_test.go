package guide

import (
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	longtest.CollectLess()
	longtest.NotShort()
	m.Run()
}
