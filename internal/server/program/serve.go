package program

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

func refusesClients(err error) bool {
	_, hasCode := errors.AsType[*shoal.Error](err)
	return hasCode && !errors.Is(err, shoal.ErrClosed)
}

// Serve waits until a broker that was started serves clients. Then it calls ready, waits until ctx
// ends, and shuts the broker down. It also runs the info listener, and reloads the configuration.
func (a *App) Serve(ctx context.Context, b *shoal.Broker, info admin.Config, ready func()) error {
	info.Broker = b
	info.Delayed = a.topics.later
	info.Streams = a.topics.streams
	if !a.Cluster.Witness {
		info.Rules = shownRules{a.rules.engine, &a.rules.file}
		info.Tenants = a.tenants
	}
	defer a.rules.stop()
	if err := a.startInfo(ctx, info); err != nil {
		a.Log.Error("no info listener", "error", err)
	}
	defer a.info.stop(ctx)
	a.auth.start(ctx)
	ctx, cancel := context.WithCancel(ctx)
	wait := a.watch(ctx, b)
	defer wait()
	defer cancel()
	// A broker that is drained or full has started nevertheless.
	if err := b.Ready(ctx); err != nil && ctx.Err() == nil && !refusesClients(err) {
		return errors.Join(err, stop(ctx, a.DrainTimeout, b))
	}
	if ctx.Err() == nil {
		a.started.Store(true)
		ready()
		notify(daemon.SdNotifyReady)
	}
	select {
	case <-ctx.Done():
	case <-inventory.Of(b).Stopped(): // Shutdown returns the reason
		return b.Shutdown(ctx)
	}
	notify(daemon.SdNotifyStopping)
	a.Log.Info("draining; a second signal stops at once")
	return stop(ctx, a.DrainTimeout, b)
}

// stop shuts a broker down, even if ctx has ended.
func stop(ctx context.Context, drain time.Duration, b *shoal.Broker) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drain)
	defer cancel()
	if err := b.Shutdown(ctx); err != nil {
		return fmt.Errorf("the broker did not stop completely: %w", err)
	}
	return nil
}
