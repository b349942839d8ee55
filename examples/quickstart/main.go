// Command quickstart is the service of the README: a node of a cluster with its own Authenticator,
// which handles the readings of its devices.
package main

import (
	"context"
	"crypto/subtle"
	"errors"
	"flag"
	"log"
	"log/slog"
	"os/signal"
	"syscall"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
)

// tokens is a shoal.Authenticator. It has the token of each device.
type tokens map[string]string

func (t tokens) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	token, known := t[c.UserName]
	if !known || subtle.ConstantTimeCompare([]byte(token), c.Password) != 1 {
		return nil, errors.New("wrong name or token")
	}
	return &shoal.Principal{Name: c.UserName}, nil
}

// Authorize makes tokens a shoal.Authorizer too. It keeps each device to its own topic.
func (tokens) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.Topic != "readings/"+r.Principal.Name {
		return errors.New("not the topic of this device")
	}
	return nil
}

// service returns the options of each node. The cluster keeps a reading until save returns nil.
func service(save func(context.Context, shoal.Message) error) []shoal.Option {
	return []shoal.Option{
		shoal.WithAuthenticator(tokens{"door": "secret"}),
		// Nodes that use the same name share the subscription.
		shoal.WithSubscription("readings", []string{"readings/#"}, save),
	}
}

func logReading(_ context.Context, m shoal.Message) error {
	log.Printf("%q: %q", m.TopicName, m.Payload)
	return nil
}

func main() {
	ip := flag.String("ip", "127.0.0.1", "the address of this node")
	flag.Parse()
	b, err := shoal.New(append(service(logReading),
		shoal.WithListen("tcp://"+*ip+":1883"),
		shoal.WithLogger(slog.Default()),
		shoal.WithCluster(cluster.New(cluster.Config{
			Name: *ip, BindIP: *ip, Dir: "data/" + *ip, ExpectNodes: 3,
			Join: []string{"127.0.0.1:7946", "127.0.0.2:7946", "127.0.0.3:7946"},
		})),
	)...)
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
