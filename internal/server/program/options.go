package program

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Options returns the options of the broker from the configuration, except those for the storage
// and the cluster.
func (a *App) Options() ([]shoal.Option, error) {
	l := a.Loaded
	durability, err := parseDurability(l.Durability)
	if err != nil {
		return nil, err
	}
	caps := l.MQTT.Options.Capabilities
	opts := []shoal.Option{
		shoal.WithAuthenticator(a.auth),
		shoal.WithLogger(a.Log),
		shoal.WithDurability(shoal.Durabilities{Broker: durability}),
		shoal.WithSharedStrategy(sharedStrategy(l.SharedStrategy)),
		shoal.WithLimits(limits(l)),
		shoal.WithRefuseWhenFull(l.Limits.RefuseWhenFull...),
		shoal.WithDropWhenFull(l.Limits.DropWhenFull...),
		shoal.WithCapabilities(capabilities(&caps)),
		shoal.WithTotalLimits(total(&l.Limits.Total)),
		shoal.WithMemoryLimit(a.memory.broker),
		shoal.WithAssignedClientIDPrefix(l.Customs.AutoIDPrefix),
		shoal.WithWebSocketOrigins(l.MQTT.WSOrigins...),
		shoal.WithTrustedProxies(l.MQTT.WSProxies...),
		shoal.WithTLSConfig(a.listeners.config()),
		shoal.WithSysInterval(sysInterval(l.MQTT.Options.SysTopicResendInterval)),
		shoal.WithConnectionLimits(connectionLimits(&l.Limits)),
		shoal.WithRateLimits(rateLimits(&l.Limits)),
		shoal.WithBacklogLimit(int64(l.Limits.BacklogBytes)),
		shoal.WithDeadLetterLimits(int64(l.Limits.DeadLetterBytes), l.Limits.DeadLetterAge),
		shoal.WithTableLimit(int64(l.Limits.TableBytes)),
		shoal.WithBacklogWindow(l.Limits.BacklogWindow),
		shoal.WithFileReserve(l.Limits.FileReserve),
		shoal.WithWriteDelay(cmp.Or(l.WriteDelay, -1)),
	}
	if a.traces != nil {
		opts = append(opts, shoal.WithHook(a.traces))
	}
	if template := l.ResponseInformation; template != "" {
		opts = append(opts, shoal.WithResponseInformation(responseInformation(template)))
	}
	if l.Limits.Flapping.Connections > 0 {
		opts = append(opts, shoal.WithFlapping(shoal.Flapping(l.Limits.Flapping)))
	}
	if l.Log.Connections {
		opts = append(opts, shoal.WithConnectionLog())
	}
	opts = append(opts, customs(&l.Customs)...)
	opts = append(opts, shoal.WithHook(a.tenants),
		shoal.WithTenantBridges(l.Tenants.BridgeUsers...))
	opts = append(opts, a.topics.options()...)
	opts = append(opts, a.bridges.options(l.File != "")...)
	for _, l := range a.sockets.others {
		opts = append(opts, shoal.WithListener(l))
	}
	return opts, nil
}

// tcpAddress returns the address for MQTT clients over TCP. It returns "" if there is no such
// listener, or if systemd has opened the sockets.
func (a *App) tcpAddress() string {
	if a.MQTT.TCP == "" || a.sockets.exist() && !a.Given("mqtt.tcp") {
		return ""
	}
	return a.MQTT.TCP
}

// responseInformation returns the function for a template. A client gets nothing if a placeholder
// would be empty or more than a plain level, since the topic could then be that of another client.
func responseInformation(template string) func(shoal.ClientInfo) string {
	return func(c shoal.ClientInfo) string {
		level := func(value string) string {
			if value == "" || strings.ContainsAny(value, "/+#") {
				return "#" // which makes the topic invalid
			}
			return value
		}
		topic := strings.NewReplacer("%%", "%", "%c", level(c.OwnID()), "%u", level(c.Principal.Name)).
			Replace(template)
		if topics.ValidateName(topic) != nil {
			return ""
		}
		return topic
	}
}

func parseDurability(name string) (shoal.Durability, error) {
	if name == "" {
		return shoal.DurabilityDefault, nil
	}
	d, err := shoal.ParseDurability(name)
	if err != nil {
		return d, config.Usagef("-durability: %v", err)
	}
	return d, nil
}

// sharedStrategy returns the strategy with a name that package config has checked.
func sharedStrategy(name string) shoal.SharedStrategy {
	for s := range shoal.SharedLeastLoaded + 1 {
		if s.String() == strings.ReplaceAll(name, "-", " ") {
			return s
		}
	}
	return shoal.SharedRoundRobin
}

func sysInterval(seconds int) time.Duration {
	if seconds == 0 {
		seconds = 1 // as in comqtt
	}
	return time.Duration(seconds) * time.Second
}

func capabilities(c *config.Capabilities) shoal.Capabilities {
	return shoal.Capabilities{
		MaximumQoS: packets.Some(packets.QoS(c.MaximumQoS)), //nolint:gosec // 0 to 2
		NoRetain:   !c.RetainAvailable, NoWildcardSubscriptions: !c.WildcardSubAvailable,
		NoSubscriptionIdentifiers: !c.SubIDAvailable,
		NoSharedSubscriptions:     !c.SharedSubAvailable, NoTopicAliases: c.TopicAliasMaximum == 0,
		MinimumVersion: packets.Version(c.MinimumProtocolVersion), //nolint:gosec // 3 to 5
	}
}

func customs(c *config.Customs) (opts []shoal.Option) {
	if c.UpgradeOutgoingQoS {
		opts = append(opts, shoal.WithQoSOfSubscription())
	}
	if c.QueueQoS0Messages {
		opts = append(opts, shoal.WithQueuedQoS0())
	}
	if c.RefusalCodes {
		opts = append(opts, shoal.WithRefusalCodes())
	}
	if c.StrictReceiveMaximum {
		opts = append(opts, shoal.WithStrictReceiveMaximum())
	}
	if c.KeepSessionsOfDeletedUsers {
		opts = append(opts, shoal.WithSessionsOfDeletedUsers())
	}
	if c.EndDeniedSubscriptions {
		opts = append(opts, shoal.WithEndOfDeniedSubscriptions())
	}
	if c.NoFileReserve {
		opts = append(opts, shoal.WithFileReserve(-1))
	}
	if c.TransportKeepAlive {
		opts = append(opts, shoal.WithTransportKeepAlive())
	}
	if c.ReadOnlySys {
		opts = append(opts, shoal.WithReadOnlySys())
	}
	if c.NoWillOnTakeover {
		opts = append(opts, shoal.WithoutWillOnTakeover())
	}
	if c.CheckRetainSource {
		opts = append(opts, shoal.WithRetainedRights())
	}
	return opts
}

var errNoAddress = errors.New("found no address at which other nodes could reach this one")
