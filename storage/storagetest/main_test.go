package storagetest_test

import (
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	longtest.NotShort()
	longtest.OverlapWaits()
	m.Run()
}
