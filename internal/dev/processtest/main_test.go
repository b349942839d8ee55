//go:build integration

package processtest

import (
	"testing"

	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/server/program"
	ctl "github.com/shoalmq/shoal/internal/server/shoalctl"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

var (
	shoal    = programtest.Binary{Name: "shoal", Main: program.Shoal}
	shoalctl = programtest.Binary{Name: "shoalctl", Main: ctl.Main}
	single   = programtest.Binary{Name: "single", Main: program.Single}
	// binary is examples/cluster as one node, without its demonstration.
	binary = programtest.Binary{Name: "cluster", Main: func(args []string) int {
		p := config.Program{Name: "cluster", Cluster: true}
		return program.Main(p, args, program.StandardStreams(), program.CreateNode, program.RunNode)
	}}
)

func TestMain(m *testing.M) {
	longtest.OverlapWaits()
	programtest.Main(m, &shoal, &shoalctl, &single, &binary)
}

const started = "shoal server started"
