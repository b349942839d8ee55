package program

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
)

// drainTime is how long brokers may take to stop, for programs that do not configure it.
const drainTime = 20 * time.Second

// Serve waits until the brokers, which must have been started, serve clients. Then it calls ready,
// waits until ctx ends, and shuts the brokers down.
func Serve(ctx context.Context, log *slog.Logger, ready func(), brokers ...*shoal.Broker) error {
	return serve(ctx, log, drainTime, ready, brokers...)
}

func serve(ctx context.Context, log *slog.Logger, drain time.Duration, ready func(),
	brokers ...*shoal.Broker,
) error {
	for _, b := range brokers {
		// A broker that is drained or full has started nevertheless.
		if err := b.Ready(ctx); err != nil && ctx.Err() == nil && !refusesClients(err) {
			return errors.Join(err, stop(ctx, drain, brokers...))
		}
	}
	if ctx.Err() == nil {
		ready()
	}
	<-ctx.Done()
	notify(daemon.SdNotifyStopping)
	log.Info("draining; a second signal stops at once")
	return stop(ctx, drain, brokers...)
}

func refusesClients(err error) bool {
	_, hasCode := errors.AsType[*shoal.Error](err)
	return hasCode && !errors.Is(err, shoal.ErrClosed)
}

// Serve is like the function Serve for the broker of a program. It also runs the info listener, and
// reloads the configuration.
func (a *App) Serve(ctx context.Context, b *shoal.Broker, info admin.Config, ready func()) error {
	info.Broker = b
	info.Delayed = a.topics.later
	if !a.Cluster.Witness {
		info.Rules = shownRules{a.rules.engine, &a.rules.file}
		info.Tenants = a.tenants
	}
	defer a.rules.stop()
	if err := a.startInfo(ctx, info); err != nil {
		a.Log.Error("no info listener", "error", err)
	}
	defer a.info.stop(ctx)
	a.auth.start(ctx, b)
	wait := a.watch(ctx, b)
	defer wait()
	return serve(ctx, a.Log, a.DrainTimeout, func() {
		ready()
		notify(daemon.SdNotifyReady)
	}, b)
}

// Stop shuts brokers down, even if ctx has ended. It waits up to 20 seconds.
func Stop(ctx context.Context, brokers ...*shoal.Broker) error {
	return stop(ctx, drainTime, brokers...)
}

func stop(ctx context.Context, drain time.Duration, brokers ...*shoal.Broker) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drain)
	defer cancel()
	errs := make([]error, len(brokers))
	var wg sync.WaitGroup
	for i, b := range brokers {
		wg.Go(func() {
			if err := b.Shutdown(ctx); err != nil {
				errs[i] = fmt.Errorf("the broker did not stop completely: %w", err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
