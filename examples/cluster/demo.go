package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/internal/base/secrets"
	"github.com/shoalmq/shoal/internal/server/program"
)

// demoAddresses are the addresses for clients of the nodes c01, c02 and c03.
var demoAddresses = []string{"127.0.0.1:1883", "127.0.0.1:1885", "127.0.0.1:1887"}

// demoDashboard is the address of the dashboard, which node c01 serves.
const demoDashboard = "127.0.0.1:8080"

// runDemo runs one node for each address in this process until ctx ends, and then shuts them down.
// The nodes communicate through sockets on free ports, like nodes on different machines.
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
	log.Warn("all clients are accepted: there is no authentication in this example")
	program.SayStorage(log, dataDir, dir)
	brokers, err := startDemo(ctx, addresses, dir, log)
	if err != nil {
		return errors.Join(err, program.Stop(ctx, brokers...))
	}
	link, stop, err := program.ServeDashboard(ctx, brokers[0], dashboard, dir, log)
	if err != nil {
		return errors.Join(err, program.Stop(ctx, brokers...))
	}
	defer stop()
	return program.Serve(ctx, log, func() {
		log.Info("shoal server started")
		_, _ = fmt.Fprintf(stderr, "\nThe dashboard: %s\n", link)
		program.HowToTry(stderr, "One broker, three nodes. Subscribe at one node, publish at another:", addresses[0], addresses[len(addresses)-1])
	}, brokers...)
}

// startDemo starts the nodes. If there is an error, it returns the nodes that were started.
func startDemo(ctx context.Context, addresses []string, dir string,
	log *slog.Logger,
) (brokers []*shoal.Broker, err error) {
	var join []string
	secret := secrets.New() // so that no other process can join
	for i, address := range addresses {
		said := log
		if i > 0 { // one node is enough to tell what happens in the cluster
			said = program.AtLeast(log, slog.LevelWarn)
		}
		b, c, err := newBroker(cluster.Config{
			Name: nodeName(i), Bootstrap: i == 0, GossipPort: cluster.AnyPort, Join: join,
			ServerReference: address, Secrets: []string{secret}, Logger: said,
		}, []string{"tcp://" + address}, dir, log)
		if err != nil {
			return brokers, err
		}
		if err := b.Start(ctx); err != nil {
			return brokers, fmt.Errorf("node %s, data in %s: %w", nodeName(i),
				filepath.Join(dir, nodeName(i)), err)
		}
		brokers = append(brokers, b)
		join = append(join, c.Addr())
	}
	return brokers, nil
}

func nodeName(i int) string { return fmt.Sprintf("c%02d", i+1) }

// newBroker creates a node of the demonstration, whose log is in its own directory in dir.
func newBroker(cfg cluster.Config, listeners []string, dir string,
	log *slog.Logger,
) (*shoal.Broker, *cluster.Cluster, error) {
	cfg.Dir = filepath.Join(dir, cfg.Name, "raft")
	c := cluster.New(cfg)
	b, err := shoal.New(shoal.WithListen(listeners...), shoal.WithAnonymous(), shoal.WithCluster(c),
		shoal.WithLogger(log))
	return b, c, err
}
