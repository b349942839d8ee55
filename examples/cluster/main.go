// Command cluster is Shoal as a clustered broker.
//
//	go run ./examples/cluster
//
// runs three nodes in one process that act as one broker (demo.go). With flags or a file, the
// program is one node of a cluster, like cmd/shoal. It also reads the files of comqtt. By default
// it admits only clients on this machine. -h lists the flags.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"syscall"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/server/program"
)

const usage = `Shoal: many nodes, one broker.
Only clients on this machine get in, unless -password-file, -allow-anonymous or a file says more.

  cluster
        Three nodes in one process, for MQTT clients on 127.0.0.1:1883, :1885 and :1887.

  cluster -node-name c01 -raft-bootstrap
  cluster -node-name c02 -gossip-port 7947 -raft-port 8947 -members localhost:7946 \
          -tcp :1885 -ws :1886
  cluster -node-name c03 -gossip-port 7948 -raft-port 8948 -members localhost:7946 \
          -tcp :1887 -ws :1888
        One node for each process. This mode needs -node-name, and begins with any flag for a
        single node.

  cluster -conf node1.yml
        One node with the settings in a file, which may be one of comqtt.

Nodes on several machines need the same secret: "shoalctl secret FILE" makes one for -secret-file.
`

func main() {
	os.Exit(program.Main(config.Program{Name: "cluster", Cluster: true, Usage: usage}, os.Args[1:],
		program.StandardStreams(), create, run))
}

// create creates the node that run would start. For the demonstration, it creates a single broker.
func create(a *program.App) (*shoal.Broker, error) {
	if !a.IsNode() {
		return program.CreateSingle(a)
	}
	return program.CreateNode(a)
}

func run(ctx context.Context, a *program.App) error {
	if a.IsNode() {
		return program.RunNode(ctx, a)
	}
	return runDemo(ctx, demoAddresses, demoDashboard, a.Loaded.DataDir, a.Log, a.Err)
}

// demoAddresses are the addresses for clients of the nodes c01, c02 and c03.
var demoAddresses = []string{"127.0.0.1:1883", "127.0.0.1:1885", "127.0.0.1:1887"}

// demoDashboard is the address of the dashboard, unless it is in use.
const demoDashboard = "127.0.0.1:8080"

// runDemo checks the ports, prepares the directory and the token, and runs the demonstration.
func runDemo(ctx context.Context, addresses []string, dashboard, dataDir string,
	log *slog.Logger, stderr io.Writer,
) (err error) {
	var ports []program.Port
	for i, a := range addresses {
		ports = append(ports, program.Port{
			Flag: "node " + nodeName(i) +
				" of the demonstration; to choose, run one node per process with -node-name and -tcp", Address: a,
		})
	}
	if err := program.CheckPorts(ctx, ports); err != nil {
		return err
	}
	dir, remove, err := program.DataDir(dataDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, remove()) }()
	log.Info("shoal initializing: three nodes in one process")
	log.Info("all clients on this machine are accepted: there is no authentication in this example")
	program.SayStorage(log, dataDir, dir)

	d := demo{addresses: addresses, dir: dir, log: log}
	d.quietLog = program.AtLeast(log, slog.LevelWarn)
	d.token, d.tokenFile, err = program.OwnToken(dir, log)
	if err != nil {
		return err
	}
	d.dashboard, err = net.Listen("tcp", dashboard)
	if errors.Is(err, syscall.EADDRINUSE) {
		d.dashboard, err = net.Listen("tcp", "127.0.0.1:0")
	}
	if err != nil {
		return err
	}
	defer func() { _ = d.dashboard.Close() }() // the server may have closed it
	return d.run(ctx, func() {
		log.Info("shoal server started")
		_, _ = fmt.Fprintf(stderr, "\nThe dashboard: http://%s/#token=%s\n", d.dashboard.Addr(), d.token.Secret)
		program.HowToTry(stderr, "One broker, three nodes. Subscribe at one node, publish at another:",
			addresses[0], addresses[len(addresses)-1])
	})
}
