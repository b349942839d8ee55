// Command single is a single broker on 127.0.0.1:1883. It has flags, which -h lists, and reads a
// file, which may be comqtt's single.yml.
package main

import (
	"context"
	"errors"
	"os"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/internal/config"
	"github.com/shoalmq/shoal/internal/program"
)

const usage = `Shoal as one broker. All clients are accepted, unless -auth-way, -password-file or a file says otherwise.

  single -data-dir data
        MQTT on 127.0.0.1:1883, with sessions and retained messages in data/mqtt.db.

  single -conf single.yml
        The settings are in a file, which may be one of comqtt.
`

func main() {
	os.Exit(program.Main(config.Program{Name: "single", Usage: usage}, os.Args[1:],
		program.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}, create, run))
}

// create creates the broker that run would start, without its store.
func create(a *program.App) (*shoal.Broker, error) {
	opts, err := a.Options()
	if err != nil {
		return nil, err
	}
	return shoal.New(opts...)
}

func run(ctx context.Context, a *program.App) (err error) {
	dir, remove, err := a.Directory()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, remove()) }()
	store, where := program.SingleStorage(a.Loaded, dir)
	a.Greet(where)
	opts, err := a.Options()
	if err == nil && store != nil {
		opts = append(opts, shoal.WithStorage(store))
	}
	var b *shoal.Broker
	if err == nil {
		b, err = shoal.New(opts...)
	}
	if err == nil {
		err = a.Start(ctx, b)
	}
	if err != nil {
		return err
	}
	return a.Serve(ctx, b, admin.Config{}, func() {
		a.Log.Info("shoal server started")
		if address := a.TCPAddress(); address != "" && a.Auth.AcceptsAll() {
			program.HowToTry(a.Err, "Subscribe and publish:", address, address)
		}
	})
}
