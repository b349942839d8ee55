package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
)

// demo is a cluster in one process. Its nodes talk through sockets, like nodes on different
// machines.
type demo struct {
	addresses []string // for MQTT clients, one for each node
	dashboard string   // the address of the dashboard, unless it is in use
	dir       string   // for the data; empty for a temporary directory
	log       slog.Handler
	out       io.Writer // for the hints to the user
}

const hints = `
The dashboard: %s

One broker, three nodes. Subscribe at one node, publish at another:

    mosquitto_sub -h %s -t 'hello/#' -q 1 -v
    mosquitto_pub -h %s -t hello/shoal -m 'hello' -q 1

Ctrl-C ends it.

`

// run serves clients until ctx ends.
func (d demo) run(ctx context.Context) (err error) {
	if err := checkFree(d.addresses); err != nil {
		return err
	}
	log := newLogger(d.log, slog.LevelInfo)
	log.Info("shoal initializing: three nodes in one process")
	log.Info("all clients on this machine are accepted: there is no authentication in this example")
	if d.dir == "" {
		if d.dir, err = os.MkdirTemp("", "shoal-"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(d.dir)) }()
		log.Info("the data is temporary and is deleted when the program ends; -data-dir keeps it",
			"dir", d.dir)
	} else {
		log.Info("storage", "dir", d.dir)
	}

	brokers, err := d.startNodes(ctx, log)
	defer func() { err = errors.Join(err, shutDown(brokers)) }()
	if err != nil {
		return err
	}
	// The dashboard of any node shows the whole cluster.
	server, link, err := serveDashboard(brokers[0], d.dashboard, d.dir, log)
	if err != nil {
		return err
	}
	defer server.Close()

	// Start does not wait for the other nodes. Ready does.
	for _, b := range brokers {
		if err := b.Ready(ctx); err != nil && ctx.Err() == nil {
			return err
		}
	}
	if ctx.Err() == nil {
		log.Info("shoal server started")
		asFlags := strings.NewReplacer(":", " -p ").Replace
		first, last := d.addresses[0], d.addresses[len(d.addresses)-1]
		fmt.Fprintf(d.out, hints, link, asFlags(first), asFlags(last))
	}
	<-ctx.Done()
	log.Info("draining; a second signal stops at once")
	return nil
}

// startNodes starts a node for each address. It returns those that run, even if it returns an
// error.
func (d demo) startNodes(ctx context.Context, log *slog.Logger) ([]*shoal.Broker, error) {
	var (
		brokers    []*shoal.Broker
		join       []string // the nodes find each other by gossip, starting from these addresses
		secret     = newSecret()
		clusterLog = log
	)
	for i, address := range d.addresses {
		name := fmt.Sprintf("c%02d", i+1)
		node := cluster.New(cluster.Config{
			Name:            name,
			Dir:             filepath.Join(d.dir, name, "raft"),
			Bootstrap:       i == 0, // the first node creates the cluster, and the others join it
			Join:            join,
			GossipPort:      cluster.AnyPort,
			Secrets:         []string{secret}, // so that no other process can join
			ServerReference: address,
			Logger:          clusterLog,
		})
		b, err := shoal.New(
			shoal.WithCluster(node),
			shoal.WithListen("tcp://"+address),
			shoal.WithAnonymous(),
			shoal.WithLogger(log),
		)
		if err == nil {
			err = b.Start(ctx)
		}
		if err != nil {
			return brokers, fmt.Errorf("node %s, data in %s: %w", name, d.dir, err)
		}
		brokers = append(brokers, b)
		join = append(join, node.Addr())
		clusterLog = newLogger(d.log, slog.LevelWarn) // the first node reports the same events
	}
	return brokers, nil
}

// shutDown stops all nodes together. They store their sessions first.
func shutDown(brokers []*shoal.Broker) error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	errs := make([]error, len(brokers))
	var wg sync.WaitGroup
	for i, b := range brokers {
		wg.Go(func() { errs[i] = b.Shutdown(ctx) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func newSecret() string {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // it never fails
	return hex.EncodeToString(key)
}

// checkFree reports a port that is in use before any node has started, or has written data.
func checkFree(addresses []string) error {
	for _, address := range addresses {
		l, err := net.Listen("tcp", address)
		if errors.Is(err, syscall.EADDRINUSE) {
			return fmt.Errorf("%s is already in use by another program: stop it, or choose other "+
				"ports with cmd/shoal", address)
		}
		if err != nil {
			return err
		}
		_ = l.Close()
	}
	return nil
}
