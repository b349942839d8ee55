package discovery_test

import (
	"context"
	"fmt"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/discovery"
)

// announced is a Discovery that gets the list of nodes from a channel.
type announced chan []string

func (a announced) Run(ctx context.Context, _ shoal.Node, update func([]shoal.Node)) error {
	for {
		select {
		case addrs := <-a:
			nodes := make([]shoal.Node, len(addrs))
			for i, addr := range addrs {
				nodes[i] = discovery.At(addr)
			}
			update(nodes)
		case <-ctx.Done():
			return nil
		}
	}
}

// Two nodes become a cluster. One has its own Discovery, and the other a static list.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	addrs := []string{"10.0.0.1:17946", "10.0.0.2:17946"}
	own := make(announced, 1)
	own <- addrs
	net := memnet.New(1) // instead of two machines
	var brokers []*shoal.Broker
	for i, d := range []shoal.Discovery{own, discovery.Static(addrs)} {
		name := fmt.Sprintf("c%02d", i+1)
		b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithCluster(cluster.New(cluster.Config{
			Name: name, Discovery: d, ExpectNodes: 2, Network: net.Host(name),
		})))
		if err == nil {
			err = b.Start(ctx)
		}
		if err != nil {
			panic(err)
		}
		brokers = append(brokers, b)
	}
	for _, b := range brokers {
		fmt.Println("serves:", b.Ready(ctx) == nil)
	}
	for _, b := range brokers {
		_ = b.Shutdown(ctx)
	}
	// Output:
	// serves: true
	// serves: true
}
