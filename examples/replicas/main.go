// Command replicas is a service with a broker inside, which runs as any number of stateless
// replicas without disks. It confirms each reading of a sensor. docs/redis.md explains it.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/storage/redis"
)

func main() {
	if err := serve(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func serve(args []string) error {
	flags := flag.NewFlagSet("replicas", flag.ExitOnError)
	mqttAddress := flags.String("mqtt", "127.0.0.1:1883", "the address for MQTT clients")
	httpAddress := flags.String("http", "127.0.0.1:8080", "the address of /readyz")
	usersFile := flags.String("users", "", "a file of users (default: only clients on 127.0.0.1)")
	_ = flags.Parse(args) // it exits after a mistake
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()

	// The broker refuses work before the kernel would kill the replica. Go's memory limit is lower,
	// so garbage alone never makes the broker refuse work.
	container, _ := shoal.ContainerMemoryLimit() // 0 means no limit
	memoryLimit := container / 10 * 9
	if memoryLimit > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(memoryLimit / 10 * 8)
	}

	users := auth.Local()
	if *usersFile != "" {
		var err error
		users, err = file.New(file.Config{Path: *usersFile})
		if err != nil {
			return err
		}
	}
	confirm := func(ctx context.Context, m shoal.Message) error {
		reply := shoal.Message{TopicName: "confirmed/" + m.TopicName, Payload: m.Payload, QoS: 1}
		return shoal.BrokerOf(ctx).Publish(ctx, reply)
	}
	b, err := shoal.New(
		shoal.WithListen("tcp://"+*mqttAddress),
		shoal.WithAuthenticator(users),
		shoal.WithStorage(redis.Open(cmp.Or(os.Getenv("REDIS_URL"), "redis://127.0.0.1:6379"))),
		shoal.WithClusterName(cmp.Or(os.Getenv("CLUSTER_NAME"), "development")),
		shoal.WithCluster(cluster.New(cluster.Config{
			Disposable: true,
			BindIP:     os.Getenv("POD_IP"),
			Secrets:    strings.Fields(os.Getenv("CLUSTER_SECRET")),
		})),
		shoal.WithSubscription("readings", []string{"$share/service/sensors/#"}, confirm),
		shoal.WithMemoryLimit(memoryLimit),
		shoal.WithLogger(slog.Default()),
	)
	if err != nil {
		return err
	}

	web := &http.Server{Addr: *httpAddress, Handler: readiness(b), ReadTimeout: 10 * time.Second}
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

// readiness answers /readyz with 200 while clients can connect, and otherwise with the reason.
func readiness(b *shoal.Broker) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 500*time.Millisecond)
		defer cancel()
		if err := b.Ready(ctx); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return mux
}
