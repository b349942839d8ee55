// Command shoal is the Shoal server: a single MQTT broker, or a node of a cluster.
//
//	go install github.com/shoalmq/shoal/cmd/shoal@latest
//
// It reads flags, environment variables and a YAML file, which may be one of comqtt. With any
// setting of a node, such as -node-name, it is a node. -h lists the flags.
package main

import (
	"context"
	"os"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/server/program"
)

const usage = `Shoal, an MQTT broker: alone, or as a node of a cluster.
All clients are accepted, unless -password-file or a file says otherwise.

  shoal -data-dir data
        A single broker on 127.0.0.1:1883, with its dashboard on http://127.0.0.1:8080.

  shoal -data-dir data -node-name c01 -raft-bootstrap
  shoal -data-dir data -node-name c02 -gossip-port 7947 -members localhost:7946 \
        -tcp :1885 -ws :1886 -http :8081
  shoal -data-dir data -node-name c03 -gossip-port 7948 -members localhost:7946 \
        -tcp :1887 -ws :1888 -http :8082
        Three nodes on one machine. Any setting of the cluster makes the program a node.

  shoal -conf shoal.yml
        The settings are in a file, which may be one of comqtt.

shoalctl and the dashboard use the token that the first start writes to DATA-DIR/operator.token.

Anybody who can reach the ports of the nodes can join the cluster, unless all nodes have the same
secret: "shoalctl secret FILE" makes one for -secret-file.
`

func main() {
	os.Exit(program.Main(config.Program{Name: "shoal", Either: true, Usage: usage}, os.Args[1:],
		program.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}, create, run))
}

func create(a *program.App) (*shoal.Broker, error) {
	if a.Program.Cluster {
		return program.CreateNode(a)
	}
	return program.CreateSingle(a)
}

func run(ctx context.Context, a *program.App) error {
	if a.Program.Cluster {
		return program.RunNode(ctx, a)
	}
	return program.RunSingle(ctx, a)
}
