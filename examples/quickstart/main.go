// Command quickstart is the cluster of the README: the smallest application, with the one option
// that makes it a node. Run it three times, with the arguments 127.0.0.1, 127.0.0.2 and 127.0.0.3.
package main

import (
	"context"
	"log"
	"os"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("pass the address of this node: 127.0.0.1, 127.0.0.2 or 127.0.0.3")
	}
	ip := os.Args[1]
	b, err := shoal.New(shoal.WithListen("tcp://"+ip+":1883"), shoal.WithAnonymous(),
		shoal.WithCluster(cluster.New(cluster.Config{
			Name: ip, BindIP: ip, Dir: "data/" + ip, ExpectNodes: 3,
			Join: []string{"127.0.0.1:7946", "127.0.0.2:7946", "127.0.0.3:7946"},
		})))
	if err != nil {
		log.Fatal(err)
	}
	if err := b.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
