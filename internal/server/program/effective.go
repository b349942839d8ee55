package program

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/server/config"
)

// print writes the settings. It creates the broker to know its limits. If that fails, print returns
// the error after it has written the settings.
func (a *App) print() error {
	b, err := a.tryCreate(io.Discard)
	values := effective(a.Loaded, b)
	if ip, err := a.AdvertiseIP(context.Background()); err == nil && ip != "" {
		values["cluster.advertise-addr"] = ip
	}
	return errors.Join(a.Print(a.Out, values), err)
}

// effective returns the values in force of settings for which an empty text or a zero means a
// default, by key. b may be nil.
func effective(l *config.Loaded, b *shoal.Broker) map[string]string {
	values := make(map[string]string)
	set := func(key string, value any) { values[key] = fmt.Sprint(value) }
	for i, e := range l.Listeners {
		if !l.IsLocalOnly(e.Sources) {
			set(fmt.Sprintf("listeners[%d].sources", i), strings.Join(l.SourcesOf(e.Sources), ","))
		}
	}
	set("storage-way",
		slices.Index([]string{storeMemory, storeDisk, storeBadger, storeRedis}, l.Storage))
	if l.Durability == "" {
		set("durability", shoal.DurabilityQuorum)
		if l.IsNode && l.Storage != storeMemory && l.Storage != storeRedis {
			set("durability", shoal.DurabilityFsync)
		}
	}
	if consoleFormat(l) == "" {
		set("log.format", "console")
	}
	set("mqtt.options.sys-topic-resend-interval",
		sysInterval(l.MQTT.Options.SysTopicResendInterval).Seconds())
	effectivePlaces(l, set)
	if b == nil {
		return values
	}
	limits := b.Limits()
	set("mqtt.options.capabilities.maximum-session-expiry-interval", limits.SessionExpiryMaximum)
	set("mqtt.options.capabilities.maximum-packet-size", limits.MaximumPacketSize)
	set("mqtt.options.capabilities.receive-maximum", limits.ReceiveMaximum)
	set("limits.in-flight", limits.InFlight)
	set("limits.queued-messages", limits.QueuedMessages)
	set("limits.queued-bytes", limits.QueuedBytes)
	set("limits.qos0-wait", limits.QoS0Wait)
	set("limits.connect-timeout", limits.ConnectTimeout)
	set("limits.write-timeout", limits.WriteTimeout)
	set("limits.sticky-timeout", limits.StickyTimeout)
	set("limits.subscriptions", limits.Subscriptions)
	set("limits.topic-levels", limits.TopicLevels)
	set("limits.topic-length", limits.TopicLength)
	set("limits.user-properties", limits.UserProperties)
	return values
}

// effectivePlaces sets where the data is, and the addresses of a node.
func effectivePlaces(l *config.Loaded, set func(key string, value any)) {
	dir := l.Data()
	c := &l.Cluster
	inLog := l.IsNode && l.Storage != storeMemory && !c.Disposable
	if l.Storage != storeMemory && !c.Disposable {
		set("data-dir", dir)
	}
	if inLog && c.RaftDir == "" {
		set("cluster.raft-dir", filepath.Join(dir, c.NodeName, "raft"))
	}
	if name := fileIn[l.Storage]; !l.IsNode && l.StoragePath == "" && name != "" {
		set("storage-path", filepath.Join(dir, name))
	}
	if c.AdvertiseAddr == "" {
		set("cluster.advertise-addr", c.BindAddr)
	}
	if c.AdvertisePort == 0 {
		set("cluster.advertise-port", c.BindPort)
	}
}
