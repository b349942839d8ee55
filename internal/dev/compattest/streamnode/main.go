// Command streamnode is a node with a stream and a Handler, for the tests of upgrades. They build it
// with a release and with this version, so it uses only the public API. It takes the flags of
// cmd/shoal that these tests use.
//
// The Handler posts the payload of each message to the URL in -handler.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"log"
	"log/slog"
	"net/http"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/storage/redis"
	"github.com/shoalmq/shoal/streams"
)

type settings struct {
	node                                 cluster.Config
	dir, members, tcp, http, storage, to string
}

func main() {
	var s settings
	flag.StringVar(&s.node.Name, "node-name", "", "the name of the node")
	flag.IntVar(&s.node.ExpectNodes, "raft-expect", 0, "the number of nodes")
	flag.IntVar(&s.node.GossipPort, "gossip-port", 0, "the port for gossip")
	flag.IntVar(&s.node.RaftPort, "raft-port", 0, "the port for raft")
	flag.IntVar(&s.node.PeerPort, "grpc-port", 0, "the port for requests of other nodes")
	flag.Uint64Var(&s.node.SnapshotBytes, "raft-snapshot-bytes", 0, "the size of the log for a snapshot")
	flag.StringVar(&s.dir, "data-dir", "", "the directory in which each node has its own")
	flag.StringVar(&s.members, "members", "", "the addresses of the nodes")
	flag.StringVar(&s.tcp, "tcp", "", "the address for MQTT")
	flag.StringVar(&s.http, "http", "", "the address for /readyz")
	flag.StringVar(&s.storage, "storage", "", "the URL of Redis")
	flag.StringVar(&s.to, "handler", "", "the URL to which the Handler posts")
	flag.String("ws", "", "ignored")
	flag.Parse()
	if err := run(&s); err != nil {
		log.Fatal(err)
	}
}

func run(s *settings) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	b, err := newBroker(s)
	if err != nil {
		return err
	}
	if err := b.Start(ctx); err != nil {
		return err
	}
	server := &http.Server{Addr: s.http, Handler: readiness(b), ReadTimeout: time.Minute}
	go func() { log.Print(server.ListenAndServe()) }() // until Close
	<-ctx.Done()
	return errors.Join(server.Close(), b.Shutdown(context.WithoutCancel(ctx)))
}

func newBroker(s *settings) (*shoal.Broker, error) {
	history, err := streams.New(streams.Config{Streams: []streams.Stream{
		{Name: "readings", Filters: []string{"devices/#"}},
	}})
	if err != nil {
		return nil, err
	}
	s.node.Dir = filepath.Join(s.dir, s.node.Name)
	s.node.Join = strings.Split(s.members, ",")
	s.node.BindIP = "127.0.0.1"
	s.node.Logger = slog.Default()
	opts := []shoal.Option{
		shoal.WithCluster(cluster.New(s.node)), shoal.WithListen("tcp://" + s.tcp), shoal.WithAnonymous(),
		shoal.WithLogger(slog.Default()), shoal.WithHook(history),
		shoal.WithService(history.Handler("poster", "readings", streams.Query{}, s.post)),
	}
	if s.storage != "" {
		opts = append(opts, shoal.WithStorage(redis.Open(s.storage)))
	}
	return shoal.New(opts...)
}

func (s *settings) post(ctx context.Context, m streams.Message) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.to, bytes.NewReader(m.Payload))
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func readiness(b *shoal.Broker) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		if err := b.Ready(ctx); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}
}
