package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/internal/base/secrets"
)

// demo is a cluster in one process, with a dashboard. Its nodes talk through sockets, like nodes on
// different machines. This file uses only the public API, so you can copy it.
type demo struct {
	addresses []string     // for MQTT clients, one for each node, such as "127.0.0.1:1883"
	dir       string       // for the data
	dashboard net.Listener // for HTTP
	token     admin.Token  // logs an operator in to the dashboard
	tokenFile string       // where shoalctl finds the token; it may be empty

	log *slog.Logger
	// quietLog is for the cluster's events on all nodes but the first, which tells the same.
	quietLog *slog.Logger
}

// run serves clients until ctx ends. It calls ready when they can connect.
func (d demo) run(ctx context.Context, ready func()) (err error) {
	var brokers []*shoal.Broker
	defer func() { err = errors.Join(err, shutDown(ctx, brokers)) }()

	// The first node creates the cluster, and the others join it.
	var join []string
	secret := secrets.New() // so that no other process can join
	clusterLog := d.log
	for i, address := range d.addresses {
		name := nodeName(i)
		dir := filepath.Join(d.dir, name)
		node := cluster.New(cluster.Config{
			Name:            name,
			Dir:             filepath.Join(dir, "raft"),
			Bootstrap:       i == 0,
			Join:            join,
			GossipPort:      cluster.AnyPort,
			Secrets:         []string{secret},
			ServerReference: address,
			Logger:          clusterLog,
		})
		b, err := shoal.New(
			shoal.WithCluster(node),
			shoal.WithListen("tcp://"+address),
			shoal.WithAnonymous(),
			shoal.WithLogger(d.log),
		)
		if err != nil {
			return err
		}
		if err := b.Start(ctx); err != nil {
			return fmt.Errorf("node %s, data in %s: %w", name, dir, err)
		}
		brokers = append(brokers, b)
		join = append(join, node.Addr())
		clusterLog = d.quietLog
	}

	// The dashboard of any node shows the whole cluster.
	handler, err := admin.New(admin.Config{
		Broker:    brokers[0],
		Tokens:    []admin.Token{d.token},
		TokenFile: d.tokenFile,
		Logger:    d.log,
	})
	if err != nil {
		return err
	}
	server := &http.Server{Handler: handler, ReadTimeout: 10 * time.Second}
	go func() { _ = server.Serve(d.dashboard) }() // until Close
	defer func() { _ = server.Close() }()

	// Start does not wait for the other nodes. Ready does.
	for _, b := range brokers {
		if err := b.Ready(ctx); err != nil && ctx.Err() == nil {
			return err
		}
	}
	if ctx.Err() == nil {
		ready()
	}
	<-ctx.Done()
	d.log.Info("draining; a second signal stops at once")
	return nil
}

// shutDown stops all nodes together, even if ctx has ended. They store their sessions first.
func shutDown(ctx context.Context, brokers []*shoal.Broker) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	errs := make([]error, len(brokers))
	var wg sync.WaitGroup
	for i, b := range brokers {
		wg.Go(func() { errs[i] = b.Shutdown(ctx) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func nodeName(i int) string { return fmt.Sprintf("c%02d", i+1) }
