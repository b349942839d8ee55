package program

import (
	"errors"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/server/config"
)

// setLimits applies the limits in fresh that can change while the broker runs.
func (a *App) setLimits(b *shoal.Broker, fresh *config.Loaded) error {
	inventory.Of(b).SetRefusing(fresh.Limits.RefuseWhenFull, fresh.Limits.DropWhenFull)
	return errors.Join(b.SetLimits(a.changedLimits(fresh)), a.limitConnections(b, fresh),
		b.SetRateLimits(rateLimits(&fresh.Limits)), a.tenants.SetDefaults(tenantDefaults(fresh)),
		b.SetTotalLimits(total(&fresh.Limits.Total)))
}

// changedLimits returns the limits in fresh, as far as a running broker can take them.
func (a *App) changedLimits(fresh *config.Loaded) shoal.Limits {
	l := limits(fresh)
	if !a.isLimit(keyAliases, fresh) {
		l.TopicAliasMaximum = a.MQTT.Options.Capabilities.TopicAliasMaximum
	}
	return l
}

const keyAliases = "mqtt.options.capabilities.topic-alias-maximum"

// isLimit reports whether key is a limit whose value in fresh setLimits can apply.
func (a *App) isLimit(key string, fresh *config.Loaded) bool {
	switch key {
	case "limits.memory", "limits.backlog-bytes",
		"limits.backlog-window", "limits.table-bytes", "limits.dead-letter-bytes",
		"limits.dead-letter-age", "limits.file-reserve", "limits.stream-readers",
		"limits.flapping.connections", "limits.flapping.window", "limits.flapping.ban":
		return false
	case keyAliases: // 0 disables topic aliases, which only a restart can change
		return (a.MQTT.Options.Capabilities.TopicAliasMaximum == 0) ==
			(fresh.MQTT.Options.Capabilities.TopicAliasMaximum == 0)
	case "mqtt.options.capabilities.maximum-session-expiry-interval",
		"mqtt.options.capabilities.maximum-packet-size",
		"mqtt.options.capabilities.receive-maximum":
		return true
	}
	return strings.HasPrefix(key, "limits.") || strings.HasPrefix(key, "tenants.defaults.")
}

// limitConnections applies the limits for connections, including those of the open
// listeners.
func (a *App) limitConnections(b *shoal.Broker, l *config.Loaded) error {
	limits := connectionLimits(&l.Limits)
	limits.Listeners = make(map[string]shoal.ConnectionLimit)
	for _, o := range a.listeners.opened {
		if n := a.auth.now.Load().entries[o.url].Connections; n > 0 {
			limits.Listeners[o.name] = shoal.ConnectionLimit{Open: n}
		}
	}
	return b.SetConnectionLimits(limits)
}

func connectionLimits(l *config.Limits) shoal.ConnectionLimits {
	return shoal.ConnectionLimits{
		Broker:  shoal.ConnectionLimit{Open: l.Connections, PerSecond: l.ConnectionsPerSecond},
		Address: shoal.ConnectionLimit{Open: l.ConnectionsPerIP},
	}
}

func rateLimits(l *config.Limits) shoal.RateLimits {
	return shoal.RateLimits{Client: shoal.RateLimit{MessagesPerSecond: l.PublishesPerClient}}
}

var whenFull = map[string]shoal.QueuePolicy{
	"wait-always": shoal.QueueWaitAlways,
	"drop-newest": shoal.QueueDropNewest,
	"drop-oldest": shoal.QueueDropOldest,
}

func limits(l *config.Loaded) shoal.Limits {
	c := &l.MQTT.Options.Capabilities
	m := &l.Limits
	return shoal.Limits{
		ReceiveMaximum: c.ReceiveMaximum, MaximumPacketSize: c.MaximumPacketSize,
		TopicAliasMaximum:    c.TopicAliasMaximum,
		SessionExpiryMaximum: c.MaximumSessionExpiryInterval,
		MessageExpiryMaximum: m.MessageExpiryMaximum,
		InFlight:             m.InFlight, InFlightBytes: m.InFlightBytes,
		InFlightMinimum: m.InFlightMinimum, BurstBytes: m.BurstBytes, QoS0Wait: m.QoS0Wait,
		TopicLevels: m.TopicLevels, TopicLength: m.TopicLength, UserProperties: m.UserProperties,
		QueuedMessages: m.QueuedMessages, QueuedBytes: m.QueuedBytes,
		ClientQueuesOnly: m.ClientQueuesOnly,
		WhenFull:         whenFull[m.WhenFull],
		ConnectTimeout:   m.ConnectTimeout, WriteTimeout: m.WriteTimeout,
		StickyTimeout:    m.StickyTimeout,
		KeepAliveMaximum: m.KeepAliveMaximum, Subscriptions: m.Subscriptions,
	}
}

func total(t *config.Total) shoal.TotalLimits {
	return shoal.TotalLimits{
		Sessions: t.Sessions, Subscriptions: t.Subscriptions, QueuedBytes: int64(t.QueuedBytes),
		RetainedMessages: t.RetainedMessages, RetainedBytes: int64(t.RetainedBytes),
	}
}
