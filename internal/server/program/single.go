package program

import (
	"context"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
)

// createSingle creates the broker that runSingle would start, without its store.
func createSingle(a *App) (*shoal.Broker, error) {
	opts, err := a.Options()
	if err != nil {
		return nil, err
	}
	return shoal.New(append(opts, shoal.WithMemoryOnly())...)
}

// runSingle runs a single broker until ctx ends, and then shuts it down.
func runSingle(ctx context.Context, a *App) error {
	dir, err := a.Directory()
	if err != nil {
		return err
	}
	if err := a.checkIgnored(ctx, dir); err != nil {
		return err
	}
	store, where := singleStorage(a.Loaded, dir)
	a.greet(where)
	if a.AcceptLoss {
		a.Log.Warn("the store is opened even if data is missing; remove -accept-loss after this " +
			"start, so that further damage is noticed")
	}
	if err := a.restore(ctx, func() ([]shoal.Option, error) {
		store, _ := singleStorage(a.Loaded, dir)
		return []shoal.Option{shoal.WithStorage(store)}, nil
	}); err != nil {
		return err
	}
	if err := a.forgetTaken(dir); err != nil {
		return err
	}
	opts, err := a.Options()
	if store != nil {
		opts = append(opts, shoal.WithStorage(store))
	} else {
		opts = append(opts, shoal.WithMemoryOnly())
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
		if address := a.tcpAddress(); address != "" && a.AcceptsAll() {
			howToTry(a.Err, address)
		}
	})
}
