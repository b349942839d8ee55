package program

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/listen/certs"
)

// certificateInterval is the interval at which the files of certificates are checked for changes.
const certificateInterval = time.Second

// watch starts goroutines that run until ctx ends: they reload certificates when their files
// change, reload the configuration at each SIGHUP, follow the memory limit of the container, and
// notify the watchdog of systemd. wait waits until they have ended.
func (a *App) watch(ctx context.Context, b *shoal.Broker) (wait func()) {
	var wg sync.WaitGroup
	a.listeners.watchAll(func(used context.Context, c *certs.Certificates) {
		both, cancel := context.WithCancel(ctx)
		context.AfterFunc(used, cancel)
		wg.Go(func() { c.Watch(both, certificateInterval, a.Log) })
	})
	wg.Go(func() {
		for tick := time.Tick(containerInterval); ; {
			select {
			case <-ctx.Done():
				return
			case <-tick:
				a.followContainer(b)
			case <-a.hangups:
				a.reloadAndNotify(ctx, b)
			}
		}
	})
	if interval, err := daemon.SdWatchdogEnabled(false); err == nil && interval > 0 {
		wg.Go(func() { feedWatchdog(ctx, interval/2, func() { b.Metrics() }, a.Log) })
	}
	return wg.Wait
}

// reloadAndNotify tells systemd of a reload, unless the server is still starting. The end of a
// reload is the same message as the end of the start.
func (a *App) reloadAndNotify(ctx context.Context, b *shoal.Broker) {
	if a.started.Load() {
		notify(daemon.SdNotifyReloading + "\n" + daemon.SdNotifyMonotonicUsec())
		defer notify(daemon.SdNotifyReady)
	}
	a.reload(ctx, b)
}

// reload reads the configuration and all its files again, and applies the changes. It logs which
// keys were applied and which need a restart. If a file has a mistake, its previous contents remain
// in force. Only clients that are no longer allowed to connect are disconnected.
func (a *App) reload(ctx context.Context, b *shoal.Broker) {
	fresh, err := config.Load(a.args, os.Environ(), a.Err)
	if err != nil {
		a.Log.Error("the configuration has a mistake and was not reloaded; the previous one "+
			"remains in force", "error", err)
		return
	}
	a.logging.masks.learn(fresh)
	applied, restart, err := a.changeParts(ctx, b, fresh)
	a.logging.masks.learn(fresh) // with the files of datasources and bridges
	if err != nil {
		a.Log.Error("the configuration has a mistake and was not reloaded; the previous one "+
			"remains in force", "error", err)
		return
	}
	applied = append(applied, a.reloadFiles()...)
	if err := a.info.reloadTokens(fresh); err != nil {
		a.Log.Error("tokens were not reloaded; the previous ones remain in force", "error", err)
	} else if path := fresh.MQTT.Info.TokensFile; path != "" {
		applied = append(applied, path)
	}
	rotated, kept := a.reloadSecret(fresh)
	applied = append(applied, rotated...)
	restart = append(restart, kept...)
	rewritten, waiting := a.reloadTopics(fresh)
	applied = append(applied, rewritten...)
	restart = append(restart, waiting...)
	limitsErr := a.setLimits(b, fresh)
	if limitsErr != nil {
		a.Log.Error("limits not changed", "error", limitsErr)
	}
	if level, err := fresh.LogLevel(); err == nil {
		a.logging.level.Set(level)
	}
	for _, key := range config.Changed(a.inForce, fresh) {
		if isLogLevel(key) || isToken(key) || limitsErr == nil && a.isLimit(key, fresh) {
			applied = append(applied, key)
		}
	}
	// Each reload logs all changes since the start that need a restart.
	for _, key := range config.Changed(a.Loaded, fresh) {
		if !isLogLevel(key) && !isToken(key) && !isSecret(key) && !isDeviceTopic(key) &&
			!isPart(key) && !a.isLimit(key, fresh) {
			restart = append(restart, key)
		}
	}
	for _, n := range fresh.Notes {
		if !slices.Contains(a.inForce.Notes, n) {
			a.Log.Warn(n) //nolint:sloglint // the message is a whole sentence
		}
	}
	a.inForce = fresh
	a.showSettings(b, restart)
	inventory.Of(b).InvalidateHere()
	a.Log.Info("reloaded", "applied", each(applied), "needs_restart", each(restart))
}

// changeParts applies the sources, the listeners and the bridges of fresh. If one of them has a
// mistake, it changes nothing. It returns the keys that it has applied, and those that need a
// restart.
func (a *App) changeParts(ctx context.Context, b *shoal.Broker, fresh *config.Loaded,
) (applied, restart []string, err error) {
	bridges, err := createBridges(fresh, a.bridges.all())
	if err != nil {
		return nil, nil, err
	}
	rules, err := fixedRules(fresh, bridges)
	if err != nil {
		return nil, nil, err
	}
	all, err := places(fresh, a.sockets.exist())
	if err != nil {
		return nil, nil, err
	}
	old := a.auth.now.Load()
	next, err := newAccess(fresh, a.sockets, old, a.auth.limiter, a.Log)
	if err != nil {
		return nil, nil, err
	}
	applied, restart = a.bridges.change(ctx, b, bridges, a.Log)
	applied = append(applied, a.changeRules(ctx, fresh, rules)...)
	changed, err := a.auth.replace(ctx, b, next, all)
	if err != nil {
		a.Log.Warn("a source of users that was replaced did not close", "error", err)
	}
	opened, later := a.listeners.change(ctx, b, fresh, a.Log)
	return slices.Concat(applied, changed, opened), append(restart, later...), nil
}

// each returns the keys sorted and without duplicates.
func each(keys []string) []string { return slices.Compact(slices.Sorted(slices.Values(keys))) }

func isLogLevel(key string) bool {
	return key == "log.level" || key == "log.zerolog-level" || key == "log.enable"
}

// isToken reports whether info.reloadTokens applies a key.
func isToken(key string) bool {
	return strings.HasPrefix(key, "mqtt.info.operator-token") || key == "mqtt.info.tokens-file"
}

// isPart reports whether changeParts applies a key.
func isPart(key string) bool {
	return strings.HasPrefix(key, "mqtt.tls.") || strings.HasPrefix(key, "auth.") ||
		slices.Contains([]string{
			"mqtt.tcp", "mqtt.ws", "mqtt.quic", "mqtt.sources", "listeners", "bridge-way", "bridge-path",
		}, key)
}

// reloadFiles reads certificates, users and rules again, and returns the names of those that were
// reloaded.
func (a *App) reloadFiles() (applied []string) {
	for _, c := range a.listeners.certs {
		if renewed, err := c.Reload(); err != nil {
			a.Log.Error("certificates were not reloaded; the previous ones remain in use",
				"error", err)
		} else if renewed {
			applied = append(applied, "certificates")
		}
	}
	for _, s := range a.auth.now.Load().sources {
		for _, path := range slices.Sorted(maps.Keys(s.reload)) {
			if err := s.reload[path](); err != nil {
				a.Log.Error("a file was not reloaded; its previous contents remain in force",
					"file", path, "error", err)
				continue
			}
			applied = append(applied, path)
		}
	}
	return applied
}

// notify sends a state to systemd, if systemd has started the program.
func notify(state string) { _, _ = daemon.SdNotify(false, state) }
