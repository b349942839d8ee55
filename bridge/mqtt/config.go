package mqtt

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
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
	// mqtts://host:port for TLS. The bridge tries them in turn.
	Addresses []string
	// TLS is the TLS configuration for mqtts, optionally with a client certificate. Default:
	// the certificate authorities of the system.
	TLS *tls.Config
	// TLSCommonName also accepts a certificate that names the host only in its Common Name, as
	// many self-made ones do. Its authority, its dates and that name are still checked.
	TLSCommonName bool
	// Dial replaces the function that connects to one of Addresses, for example to use a proxy.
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
	// CleanStart does without a session on the other broker. Messages from there are lost while
	// the bridge is disconnected, and those to it may arrive twice, also with QoS 2.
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

	// InFlight is the maximum number of messages of QoS 1 and 2 that the other broker has not
	// acknowledged completely. If that broker states a lower Receive Maximum, that applies.
	// Default: its Receive Maximum, or 16 if it states none, as with MQTT 3.1.1. More than the
	// other broker takes can lose messages without any error. The documentation of the package
	// has the numbers of common brokers.
	InFlight int
	// Buffer and BufferBytes limit the messages that are being sent to the other broker.
	// Defaults 1,024 and 16 MiB. The broker's Limits.InFlight may lower Buffer.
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
}

// MaxHops is the maximum number of bridges that a message may cross.
const MaxHops = 16

func (r *Rule) local() string  { return r.LocalPrefix + r.Filter }
func (r *Rule) remote() string { return r.RemotePrefix + r.Filter }

func (c *Config) setDefaults() {
	if c.Name == "" {
		c.Name = "mqtt"
	}
	if c.Version == 0 {
		c.Version = packets.V5
	}
	if c.KeepAlive == 0 {
		c.KeepAlive = 30 * time.Second
	}
	if c.SessionExpiry == 0 {
		c.SessionExpiry = 7 * 24 * time.Hour
	}
	if c.ConnectTimeout == 0 {
		c.ConnectTimeout = 10 * time.Second
	}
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
		if _, _, err := parseAddress(a); err != nil {
			wrong("Addresses: %q: %w", redact.URL(a), err)
		}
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

// parseAddress returns the host and the port of an address, and whether to use TLS.
func parseAddress(text string) (hostPort string, secure bool, err error) {
	u, err := url.Parse(text)
	if err != nil { // it quotes the address, which may contain a password
		return "", false, errors.New("write it as mqtt://host:port")
	}
	port := "1883"
	switch u.Scheme {
	case "mqtt", "tcp":
	case "mqtts", "tls", "ssl":
		port = "8883"
		secure = true
	default:
		return "", false, fmt.Errorf("the scheme is %q; use mqtt:// or mqtts://", u.Scheme)
	}
	if u.Hostname() == "" {
		return "", false, errors.New("there is no host")
	}
	if u.Port() != "" {
		port = u.Port()
	}
	return net.JoinHostPort(u.Hostname(), port), secure, nil
}
