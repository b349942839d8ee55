//go:build integration

package testservers

import (
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	longtest.OverlapWaits()
	m.Run()
}
