package program

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/hook/devicetopics"
	"github.com/shoalmq/shoal/hook/origin"
	"github.com/shoalmq/shoal/hook/sparkplug"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/presence"
	"github.com/shoalmq/shoal/streams"
)

// topicHooks has delayed publishing, presence, the streams, the origin of messages, Sparkplug
// awareness, and the rewrites and subscriptions for devices.
type topicHooks struct {
	later   *delayed.Publisher // nil unless it is enabled
	tracker *presence.Tracker  // nil unless it is enabled
	streams *streams.Streams   // nil if there are none
	devices *devicetopics.Hook // nil if the program has started without such rules
	births  *sparkplug.Hook    // nil unless it is enabled
	inForce devicetopics.Config
	origin  origin.Config
	auth    *authenticator
}

// prepareTopics creates the hooks that the configuration asks for.
func (a *App) prepareTopics() (err error) {
	t := &a.topics
	t.origin = origin.Config(a.Origin)
	if a.Presence {
		t.tracker = presence.New(presence.Config{Publish: true, Logger: a.Log})
	}
	if s := a.Sparkplug; s.Enabled {
		t.births, err = sparkplug.New(sparkplug.Config{
			Prefixes: s.Prefixes, AllTenants: s.AllTenants, StampDeaths: s.StampDeaths,
		})
		if err != nil {
			return &config.UsageError{Err: fmt.Errorf("%s: %w", a.GivenBy("sparkplug.prefixes"), err)}
		}
	}
	t.streams, err = a.newStreams()
	if err != nil {
		return err
	}
	if d := a.Delayed; d.Enabled {
		t.later, err = delayed.New(delayed.Config{
			MaxMessages: d.Messages, MaxBytes: int64(d.Bytes), MaxDelay: d.Longest, Logger: a.Log,
		})
	}
	if err != nil || len(a.Rewrites)+len(a.Subscriptions) == 0 {
		return err
	}
	t.inForce, err = a.deviceTopics(a.Loaded)
	if err != nil {
		return err
	}
	t.auth = a.auth
	t.devices, err = devicetopics.New(t.inForce)
	return err
}

// newStreams returns nil if there are no streams, or else their mistakes with the lines.
func (a *App) newStreams() (*streams.Streams, error) {
	cfg := streams.Config{MaxReaders: a.Limits.StreamReaders}
	var mistakes []error
	for _, n := range a.Loaded.Streams {
		keys, _ := n.Settings.(*config.Stream)
		s := streams.Stream{
			Name: n.Name, Filters: keys.Filters, MaxAge: keys.MaxAge,
			MaxBytes: int64(keys.MaxBytes),
		}
		if _, err := streams.New(streams.Config{Streams: []streams.Stream{s}}); err != nil {
			_, problem, _ := strings.Cut(err.Error(), `": `)
			mistakes = append(mistakes, fmt.Errorf("%s: %s", a.GivenBy("streams."+n.Name), problem))
		}
		cfg.Streams = append(cfg.Streams, s)
	}
	if len(mistakes) > 0 || len(cfg.Streams) == 0 {
		return nil, errors.Join(mistakes...)
	}
	return streams.New(cfg)
}

// deviceTopics returns the rules of a configuration, or their mistakes with the lines.
func (a *App) deviceTopics(l *config.Loaded) (devicetopics.Config, error) {
	all, err := places(l, a.sockets.exist())
	mistakes := []error{err}
	isListener := make(map[string]bool)
	for _, p := range all {
		isListener[p.url] = true
	}
	c := devicetopics.Config{Logger: a.Log}
	check := func(path string, clients config.Clients, one devicetopics.Config) {
		if _, err := devicetopics.New(one); err != nil {
			_, problem, _ := strings.Cut(err.Error(), "[0]: ")
			mistakes = append(mistakes, fmt.Errorf("%s: %s", l.GivenBy(path), problem))
		}
		for _, url := range clients.Listeners {
			if !isListener[url] {
				mistakes = append(mistakes, fmt.Errorf("%s: no listener has the address %q; spell it "+
					"as in the section listeners", l.GivenBy(path+".for.listeners"), url))
			}
		}
	}
	for i, r := range l.Rewrites {
		c.Rewrites = append(c.Rewrites, devicetopics.Rewrite{
			Client: r.Client, Broker: r.Broker, For: devicetopics.Clients(r.For),
		})
		check(fmt.Sprintf("rewrites[%d]", i), r.For, devicetopics.Config{Rewrites: c.Rewrites[i:]})
	}
	for i, s := range l.Subscriptions {
		c.Subscriptions = append(c.Subscriptions, devicetopics.Subscription{
			Filter: s.Filter, For: devicetopics.Clients(s.For),
			QoS: packets.QoS(s.QoS), //nolint:gosec // 0 to 2
		})
		check(fmt.Sprintf("subscriptions[%d]", i), s.For,
			devicetopics.Config{Subscriptions: c.Subscriptions[i:]})
	}
	if err := errors.Join(mistakes...); err != nil {
		return c, &config.UsageError{Err: err}
	}
	return c, nil
}

func (t *topicHooks) options() (opts []shoal.Option) {
	if t.later != nil {
		opts = append(opts, t.later.Option())
	}
	if len(t.origin.Filters) > 0 {
		opts = append(opts, origin.Option(t.origin))
	}
	if t.tracker != nil {
		opts = append(opts, shoal.WithHook(t.tracker))
	}
	if t.streams != nil {
		opts = append(opts, shoal.WithHook(t.streams))
	}
	if t.devices != nil {
		opts = append(opts, shoal.WithHook(t))
	}
	if t.births != nil {
		opts = append(opts, shoal.WithHook(t.births))
	}
	return opts
}

// InterceptConnect implements shoal.ConnectInterceptor. The rules know a listener by its URL.
func (t *topicHooks) InterceptConnect(ctx context.Context, e *shoal.ConnectEvent) error {
	name := e.Client.Listener
	defer func() { e.Client.Listener = name }()
	from := shoal.Credentials{Listener: name, RemoteAddr: e.Client.RemoteAddr}
	e.Client.Listener = t.auth.urlOf(&from)
	return t.devices.InterceptConnect(ctx, e)
}

// reloadTopics applies the rules of fresh, and returns their keys as applied or as needing a
// restart.
func (a *App) reloadTopics(fresh *config.Loaded) (applied, restart []string) {
	t := &a.topics
	keys := []string{"rewrites", "subscriptions"}
	next, err := a.deviceTopics(fresh)
	switch {
	case err != nil:
	case t.devices == nil && len(next.Rewrites)+len(next.Subscriptions) > 0:
		return nil, keys
	case t.devices == nil || reflect.DeepEqual(next, t.inForce):
		return nil, nil
	default:
		err = t.devices.Set(next)
	}
	if err != nil {
		a.Log.Error("rewrites and subscriptions were not changed", "error", err)
		return nil, nil
	}
	t.inForce = next
	return keys, nil
}

func isDeviceTopic(key string) bool {
	return strings.HasPrefix(key, "rewrites") || strings.HasPrefix(key, "subscriptions")
}
