//go:build integration

package backlogtest

import (
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	longtest.NotShort()
	m.Run()
}
