// Command discovery is a node of a cluster whose nodes find each other through a file instead of
// gossip. The Discovery is in file.go. In main_test.go, it passes the test suite for all
// Discoveries.
//
//	printf '127.0.0.1:17001\n127.0.0.1:17002\n127.0.0.1:17003\n' > nodes.txt
//	go run ./examples/discovery -name c01 -port 17001 -mqtt 127.0.0.1:1883 &
//	go run ./examples/discovery -name c02 -port 17002 -mqtt 127.0.0.1:1885 &
//	go run ./examples/discovery -name c03 -port 17003 -mqtt 127.0.0.1:1887 &
//
// A node that is added later needs a line in the file, which all nodes read every second.
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"
	"os/signal"
	"syscall"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/cluster"
)

func main() {
	name := flag.String("name", "", "this node's name")
	port := flag.Int("port", 17001, "where the other nodes reach this one")
	mqtt := flag.String("mqtt", "127.0.0.1:1883", "where MQTT clients reach this node")
	nodes := flag.String("nodes", "nodes.txt", "the file with the addresses of all nodes")
	flag.Parse()

	b, err := shoal.New(
		shoal.WithListen("tcp://"+*mqtt),
		shoal.WithAuthenticator(auth.Local()), // only clients on this machine may connect
		shoal.WithLogger(slog.Default()),
		shoal.WithCluster(cluster.New(cluster.Config{
			Name:         *name,
			Dir:          "data/" + *name,
			Discovery:    file(*nodes),
			PeerPort:     *port,
			RaftOverGRPC: true, // so that this port is the only one
			ExpectNodes:  3,    // three nodes begin the cluster together
			Logger:       slog.Default(),
		})),
	)
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err = b.Run(ctx)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}
