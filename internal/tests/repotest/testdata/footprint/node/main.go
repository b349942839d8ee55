// Command node is a node with its data on the disk, for TestFootprint.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
)

// The arguments are the name of the node, and the addresses of the nodes that run already.
func main() {
	node := cluster.New(cluster.Config{
		Name: os.Args[1], Join: os.Args[2:], Bootstrap: len(os.Args) == 2,
		Dir: "raft", GossipPort: cluster.AnyPort,
	})
	b, err := shoal.New(
		shoal.WithListen("tcp://127.0.0.1:0"),
		shoal.WithAnonymous(),
		shoal.WithCluster(node),
	)
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := b.Start(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(node.Addr())
	if err := b.Ready(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println("ready")
	select {}
}
