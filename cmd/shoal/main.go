// Command shoal is the Shoal server: a single MQTT broker, or a node of a cluster.
//
//	go install github.com/shoalmq/shoal/cmd/shoal@latest
//
// It reads flags, environment variables and a YAML file, which may be a comqtt configuration. Any
// cluster setting, such as -node-name, makes it a cluster node. -h lists the flags.
package main

import (
	"os"

	"github.com/shoalmq/shoal/internal/server/program"
)

func main() { os.Exit(program.Shoal(os.Args[1:])) }
