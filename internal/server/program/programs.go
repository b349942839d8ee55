package program

import (
	"context"
	"os"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/server/config"
)

// The main functions are here, and not in their commands, so that tests can link them.

const shoalUsage = `Shoal, an MQTT broker: alone, or as a node of a cluster.
Only clients on this machine get in, unless -password-file, -allow-anonymous or a file says more.

  shoal
        A single broker on port 1883, with its dashboard on http://127.0.0.1:8080.

  shoal -node-name c01 -raft-bootstrap
  shoal -node-name c02 -gossip-port 7947 -members localhost:7946 \
        -tcp :1885 -ws :1886 -http :8081
  shoal -node-name c03 -gossip-port 7948 -members localhost:7946 \
        -tcp :1887 -ws :1888 -http :8082
        Three nodes on one machine. Any setting of the cluster makes the program a node.

  shoal -conf shoal.yml
        The settings are in a file, which may be one of comqtt.

The data is in the directory "data", unless -data-dir names another or -storage says memory.
shoalctl and the dashboard use the token that the first start writes to DATA-DIR/operator.token.

Nodes on several machines need the same secret: "shoalctl secret FILE" makes one for -secret-file.
`

const singleUsage = `Shoal as one broker.
Only clients on this machine get in, unless -password-file, -allow-anonymous or a file says more.

  single
        MQTT on port 1883, with sessions and retained messages in data/mqtt.db.

  single -conf single.yml
        The settings are in a file, which may be one of comqtt.
`

// Shoal is the program cmd/shoal. It returns the exit status.
func Shoal(args []string) int {
	p := config.Program{Name: "shoal", Either: true, Usage: shoalUsage}
	return Main(p, args, StandardStreams(), createEither, runEither)
}

// Single is the program examples/single. It returns the exit status.
func Single(args []string) int {
	p := config.Program{Name: "single", Usage: singleUsage}
	return Main(p, args, StandardStreams(), CreateSingle, RunSingle)
}

// StandardStreams returns the streams of the process.
func StandardStreams() Streams { return Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr} }

func createEither(a *App) (*shoal.Broker, error) {
	if a.Program.Cluster {
		return CreateNode(a)
	}
	return CreateSingle(a)
}

func runEither(ctx context.Context, a *App) error {
	if a.Program.Cluster {
		return RunNode(ctx, a)
	}
	return RunSingle(ctx, a)
}
