// Command fleet is a service for the devices of several tenants, with a node of a cluster inside.
// It checks their logins, knows who is online, stores each reading once in PostgreSQL, replays the
// last day from a stream, and passes commands on. Run it once for each node; docs/embedding.md
// explains it.
package main

import (
	"context"
	"crypto/subtle"
	"errors"
	"flag"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
)

func main() {
	if err := serve(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func serve(args []string) error {
	flags := flag.NewFlagSet("fleet", flag.ExitOnError)
	address := flags.String("address", "127.0.0.1", "this node's address")
	nodes := flags.String("nodes", "127.0.0.1", "the addresses of all nodes, with commas")
	database := flags.String("database", "postgres:///fleet", "the URL of PostgreSQL")
	_ = flags.Parse(args) // it exits after a mistake
	token := os.Getenv("FLEET_TOKEN")
	if len(token) < 32 {
		return errors.New(`the HTTP API needs a token; set FLEET_TOKEN to "$(openssl rand -hex 16)"`)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()

	f, err := newFleet(ctx, *database)
	if err != nil {
		return err
	}
	defer f.db.Close()
	config := cluster.Config{Name: *address, BindIP: *address, Dir: "data/" + *address}
	for node := range strings.SplitSeq(*nodes, ",") {
		config.Join = append(config.Join, net.JoinHostPort(node, "7946"))
		config.ExpectNodes++
	}
	if secret := os.Getenv("SHOAL_CLUSTER_SECRET"); secret != "" {
		config.Secrets = []string{secret}
	}
	b, err := shoal.New(append(f.options(),
		shoal.WithListen("tcp://"+net.JoinHostPort(*address, "1883")),
		shoal.WithCluster(cluster.New(config)),
		shoal.WithLogger(slog.Default()),
	)...)
	if err != nil {
		return err
	}
	web := &http.Server{
		Addr: net.JoinHostPort(*address, "8080"), Handler: withLogin(token, f.api(b)),
		ReadTimeout: 10 * time.Second,
	}
	group, running := errgroup.WithContext(ctx)
	group.Go(func() error {
		if err := web.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	group.Go(func() error {
		defer web.Close()
		return b.Run(running) // until a signal comes, or the web server fails
	})
	return group.Wait()
}

// withLogin passes on the requests that have the operator's token.
func withLogin(token string, next http.Handler) http.Handler {
	want := []byte("Bearer " + token)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), want) != 1 {
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, "send the header Authorization: Bearer FLEET_TOKEN", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}
