package mqtt

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Config is the configuration of a [Bridge].
type Config struct {
	// Name is the name of the bridge; see shoal.Bridge. Default "mqtt".
	Name string
	// Addresses has the addresses of the other broker, or of its nodes: mqtt://host:port, or
	// mqtts://host:port for TLS; ws://host:port/path, or wss://host:port/path, for WebSocket, where
	// the default path is /mqtt. The bridge tries them in turn.
	Addresses []string
	// TLS is the TLS configuration for mqtts and wss, optionally with a client certificate.
	// Default: the certificate authorities of the system.
	TLS *tls.Config
	// TLSCommonName also accepts a certificate that names the host only in its Common Name, as
	// many self-made ones do. Its authority, its dates and that name are still checked.
	TLSCommonName bool
	// Proxy is the URL of a proxy: http://host:port, https://host:port or socks5://host:port, with
	// user:password@ before the host if it needs them. By default, wss uses the environment
	// variable HTTPS_PROXY, ws uses HTTP_PROXY, and all addresses otherwise use ALL_PROXY. These do
	// not apply to the hosts in NO_PROXY, nor to loopback addresses. [NoProxy] ignores them.
	Proxy string
	// Dial replaces the function that connects to one of Addresses, including the proxy, TLS and
	// WebSocket.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// ClientID is the ClientID of the bridge on the other broker. It is required, and must be
	// unique there.
	ClientID string
	UserName string
	Password []byte
	// Version is packets.V5, which is the default, or packets.V311.
	Version packets.Version
	// TryPrivate tells the other broker that the client is a bridge, as try_private of mosquitto
	// does. A mosquitto or a Shoal then sends no message back, and keeps the RETAIN flag; other
	// brokers may refuse the connection. Without it, a message comes back once if its topic is in
	// both Out and In. It has no effect with MQTT 5.0, which does both anyway.
	TryPrivate bool
	// CleanStart connects without a persistent session on the other broker. Messages from there are
	// lost while the bridge is disconnected, and messages to it may arrive twice, even with QoS 2.
	CleanStart bool
	// StateTopic is a topic on the other broker, and LocalStateTopic one on this broker, with the
	// retained message "1" while the bridge is connected, and otherwise "0". Default: none.
	StateTopic, LocalStateTopic string
	// KeepAlive is the Keep Alive of the connection. Default 30 s.
	KeepAlive time.Duration
	// SessionExpiry is how long the other broker keeps the session while the bridge is
	// disconnected. MQTT 3.1.1 does not transmit it. Default 7 days.
	SessionExpiry time.Duration
	// ConnectTimeout is the maximum duration of an attempt to connect. Default 10 s.
	ConnectTimeout time.Duration

	// Out has the rules for messages to the other broker, and In those for messages from there.
	// The first rule that matches a message applies.
	Out, In []Rule

	// InFlight is the maximum number of QoS 1 and 2 messages that the other broker has not
	// acknowledged completely. If that broker states a lower Receive Maximum, that applies.
	// Default: its Receive Maximum, or 16 if it states none, as with MQTT 3.1.1. A value above what
	// the other broker accepts can lose messages without any error. The documentation of the
	// package lists the limits of common brokers.
	InFlight int
	// Buffer and BufferBytes limit the messages of each queue that are being sent to the other
	// broker. Defaults 1,024 and 16 MiB. The broker's Limits.InFlight may lower Buffer.
	Buffer, BufferBytes int
	// Via is the name of this broker in the User Property shoal-hop, without spaces. All nodes
	// of a cluster must have the same, and no other broker may have it. Default: ClientID, followed
	// by a space and a random word.
	Via string
}

// Rule says which messages cross the bridge, and how their topics change. A topic consists of a
// prefix, which is LocalPrefix on this broker and RemotePrefix on the other one, and a rest
// that matches Filter.
type Rule struct {
	// Filter is a TopicFilter for the topic without its prefix.
	Filter                    string
	LocalPrefix, RemotePrefix string
	// QoS is the maximum QoS of the messages. Default 2; set QoS0 for 0.
	QoS  packets.QoS
	QoS0 bool
	// AllTenants applies the rule within each tenant too. A message is in the same tenant on both
	// sides, and the prefixes follow the tenant's. The other broker must be a Shoal that names the
	// bridge's user in shoal.WithTenantBridges.
	AllTenants bool

	// The following fields have an effect only in Config.Out.

	// Priority decides the share of the link's bandwidth that the messages get while other messages
	// are waiting too. The default is Normal, except for responses to requests, which are Urgent.
	// These are all topics of a rule with the level response, responses, reply or replies in its
	// prefix or filter, and the Response Topics that shoal.Broker.Request generates.
	Priority Priority
	// RingBytes and RingAge give the rule a ring buffer. It drops its oldest messages above this
	// size, or at this age, and never applies backpressure. A message counts with its topic, its
	// payload, its properties and 128 bytes. By default, no message is dropped.
	RingBytes int
	RingAge   time.Duration
	// LatestOnly keeps only the latest message of each topic in the queue. Such a rule, like one
	// with a ring buffer, also keeps QoS 0 messages through an outage.
	LatestOnly bool
}

// Priority is the class of the messages of a [Rule]. Each class waits in a queue of its own.
type Priority string

// The priorities. Queues that all have a backlog share the link in the ratio 16:4:1, so none
// starves.
const (
	Urgent Priority = "urgent"
	Normal Priority = "normal"
	Bulk   Priority = "bulk"
)

func (r *Rule) isRing() bool { return r.RingBytes > 0 || r.RingAge > 0 }

// discards reports whether the queue of the rule may drop messages in favour of newer ones.
func (r *Rule) discards() bool { return r.isRing() || r.LatestOnly }

// MaxHops is the maximum number of bridges that a message may cross.
const MaxHops = 16

func (r *Rule) local() string  { return r.LocalPrefix + r.Filter }
func (r *Rule) remote() string { return r.RemotePrefix + r.Filter }

func (c *Config) setDefaults() {
	c.Name = cmp.Or(c.Name, "mqtt")
	c.Version = cmp.Or(c.Version, packets.V5)
	c.KeepAlive = cmp.Or(c.KeepAlive, 30*time.Second)
	c.SessionExpiry = cmp.Or(c.SessionExpiry, 7*24*time.Hour)
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, 10*time.Second)
	for _, rules := range [][]Rule{c.Out, c.In} {
		for i := range rules {
			if rules[i].QoS == 0 && !rules[i].QoS0 {
				rules[i].QoS = 2
			}
		}
	}
}

func (c *Config) validate() error {
	var errs []error
	wrong := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("mqtt: "+format, args...))
	}
	if len(c.Addresses) == 0 {
		wrong("Addresses is empty; name at least one, such as mqtts://host:8883")
	}
	for _, a := range c.Addresses {
		if c.Dial != nil {
			break // Dial can support any format
		}
		if _, err := parseAddress(a); err != nil {
			wrong("Addresses: %q: %w", redact.URL(a), err)
		}
	}
	if _, err := parseProxy(c.Proxy); err != nil && c.Proxy != "" && c.Proxy != NoProxy {
		wrong("Proxy: %w", err)
	}
	if c.ClientID == "" {
		wrong("ClientID is empty; the bridge needs one for its session on the other broker")
	}
	if c.Version != packets.V5 && c.Version != packets.V311 {
		wrong("Version is %d; use packets.V5 or packets.V311", c.Version)
	}
	if c.KeepAlive < time.Second || c.KeepAlive > 65535*time.Second || c.SessionExpiry < 0 ||
		c.ConnectTimeout < 0 || c.Buffer < 0 || c.BufferBytes < 0 {
		wrong("KeepAlive %v must be 1 s to 65,535 s, and SessionExpiry, ConnectTimeout, Buffer and BufferBytes must not be negative", c.KeepAlive)
	}
	if c.InFlight < 0 || c.InFlight > math.MaxUint16 {
		wrong("InFlight is %d; it must be 1 to 65,535, or 0 for the default", c.InFlight)
	}
	if len(c.Out) == 0 && len(c.In) == 0 {
		wrong("nothing crosses: give Out or In")
	}
	for name, rules := range map[string][]Rule{"Out": c.Out, "In": c.In} {
		for i := range rules {
			if err := rules[i].validate(); err != nil {
				wrong("%s[%d]: %w", name, i, err)
			}
		}
	}
	for _, topic := range []string{c.StateTopic, c.LocalStateTopic} {
		if err := topics.ValidateName(topic); topic != "" && err != nil {
			wrong("StateTopic or LocalStateTopic %q: %w", topic, err)
		}
	}
	return errors.Join(errs...)
}

func (r *Rule) validate() error {
	if r.QoS > 2 {
		return fmt.Errorf("QoS is %d; it must be 0, 1 or 2", r.QoS)
	}
	if !slices.Contains([]Priority{"", Urgent, Normal, Bulk}, r.Priority) {
		return fmt.Errorf("the Priority is %q; use Urgent, Normal or Bulk", r.Priority)
	}
	if r.RingBytes < 0 || r.RingAge < 0 {
		return errors.New("RingBytes and RingAge must not be negative; 0 means no limit")
	}
	if r.AllTenants && (strings.HasPrefix(r.local(), "$") || strings.HasPrefix(r.remote(), "$")) {
		return errors.New("with AllTenants, write the topics as the clients of a tenant do, without $")
	}
	for _, prefix := range []string{r.LocalPrefix, r.RemotePrefix} {
		if topics.HasWildcard(prefix) {
			return fmt.Errorf("a prefix must not have a wildcard: %q", prefix)
		}
	}
	for _, f := range []string{r.local(), r.remote()} {
		if err := topics.ValidateFilter(f); err != nil {
			return fmt.Errorf("%q: %w", f, err)
		}
	}
	return nil
}
