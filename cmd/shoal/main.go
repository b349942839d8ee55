// Command shoal is the Shoal server: a single MQTT broker, or a node of a cluster.
//
//	go install github.com/shoalmq/shoal/cmd/shoal@latest
//
// It reads flags, environment variables and a YAML file, which may be one of comqtt. With any
// setting of a node, such as -node-name, it is a node. -h lists the flags.
package main

import (
	"os"

	"github.com/shoalmq/shoal/internal/server/program"
)

func main() { os.Exit(program.Shoal(os.Args[1:])) }
