//go:build integration

package processtest

import (
	"testing"

	"github.com/shoalmq/shoal/internal/server/program"
	ctl "github.com/shoalmq/shoal/internal/server/shoalctl"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

var (
	shoal    = programtest.Binary{Name: "shoal", Main: program.Shoal}
	shoalctl = programtest.Binary{Name: "shoalctl", Main: ctl.Main}
)

func TestMain(m *testing.M) {
	longtest.OverlapWaits()
	programtest.Main(m, &shoal, &shoalctl)
}

const started = "shoal server started"
