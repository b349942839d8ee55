// Command history shows a dashboard that connects late, and reads what it has missed from a stream.
//
//	go run ./examples/history
//
// It runs three nodes in one process. A pump publishes a reading five times a second at the first
// node. Two seconds later, a dashboard at the last node asks for the last minute, and then follows
// the pump until Ctrl-C.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/streams"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Stdout, 200*time.Millisecond)
	stop()
	if err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

// node is a broker with its streams.
type node struct {
	*shoal.Broker
	history *streams.Streams
	gossip  string // the address at which the next node joins
}

func run(ctx context.Context, out io.Writer, interval time.Duration) (err error) {
	dir, err := os.MkdirTemp("", "shoal-history")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	var nodes []*node
	defer func() {
		for _, n := range slices.Backward(nodes) {
			err = errors.Join(err, n.stop(ctx))
		}
	}()
	var join []string
	for i := range 3 {
		n, failed := start(ctx, fmt.Sprint("c0", i+1), dir, join)
		if n != nil {
			nodes = append(nodes, n)
		}
		if failed != nil {
			return failed
		}
		join = append(join, n.gossip)
	}
	_, _ = fmt.Fprintf(out, "Any MQTT client can do the same:\n  mosquitto_sub -L "+
		"'mqtt://%s/$stream/readings/$last=10/devices/#' -v\n\n", nodes[1].Addrs()[0])

	late := make(chan struct{})
	group, running := errgroup.WithContext(ctx)
	group.Go(func() error { return pump(running, nodes[0], interval, late) })
	group.Go(func() error {
		select {
		case <-late:
			return dashboard(running, nodes[2], out)
		case <-running.Done():
			return nil
		}
	})
	return group.Wait()
}

// start starts a node. The first one creates the cluster.
func start(ctx context.Context, name, dir string, join []string) (*node, error) {
	history, err := streams.New(streams.Config{Streams: []streams.Stream{
		{Name: "readings", Filters: []string{"devices/#"}, MaxAge: 48 * time.Hour},
	}})
	if err != nil {
		return nil, err
	}
	member := cluster.New(cluster.Config{
		Name: name, Dir: filepath.Join(dir, name), Bootstrap: join == nil, Join: join,
		GossipPort: cluster.AnyPort,
	})
	b, err := shoal.New(shoal.WithCluster(member), shoal.WithHook(history),
		shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithAnonymous())
	if err != nil {
		return nil, err
	}
	if err := b.Start(ctx); err != nil {
		return nil, err
	}
	return &node{b, history, member.Addr()}, b.Ready(ctx)
}

func (n *node) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return n.Shutdown(ctx)
}

// pump publishes as any device would. It closes late after ten readings.
func pump(ctx context.Context, n *node, interval time.Duration, late chan<- struct{}) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for i := 1; ; i++ {
		bar := strconv.AppendFloat(nil, 3+math.Sin(float64(i)/5), 'f', 2, 64)
		err := n.Publish(ctx, shoal.Message{TopicName: "devices/pump/pressure", Payload: bar, QoS: 1})
		if err != nil {
			return err
		}
		if i == 10 {
			close(late)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// dashboard prints the last minute of the pump, and then each new reading.
func dashboard(ctx context.Context, n *node, out io.Writer) error {
	q := streams.Query{Filter: "devices/pump/#", Since: time.Now().Add(-time.Minute), Follow: true}
	for m, err := range n.history.Read(ctx, "readings", q) {
		if err != nil {
			return err
		}
		_, _ = fmt.Fprintf(out, "%d  %s  %s  %s bar\n", m.Position, m.Time().Format("15:04:05.0"),
			m.TopicName, m.Payload)
	}
	return nil
}
