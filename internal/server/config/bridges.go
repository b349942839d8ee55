package config

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/topics"
)

// MQTTBridge has the keys of a bridge to another MQTT broker.
type MQTTBridge struct {
	Addresses       []string      `key:"addresses" empty:"literal" is:"url" doc:"addresses of the other broker, which are tried in turn: mqtt://host:1883, mqtts://host:8883 for TLS, or ws://host/path and wss://host/path for WebSocket (default path: /mqtt)"`
	Proxy           string        `key:"proxy" empty:"allowed" is:"url" doc:"proxy for the connection: http://host:port, https://host:port or socks5://host:port, with user:password@ before the host if needed; none ignores the environment (default: HTTPS_PROXY for wss, HTTP_PROXY for ws, and otherwise ALL_PROXY, except for NO_PROXY and loopback addresses)"`
	ClientID        string        `key:"client-id" empty:"allowed" doc:"client ID of the bridge on the other broker, which must be unique there"`
	UserName        string        `key:"user-name" empty:"allowed" doc:"user name on the other broker"`
	Password        string        `key:"password" empty:"literal" is:"secret" doc:"password on the other broker"`
	PasswordFile    string        `key:"password-file" empty:"literal" is:"path" doc:"file with the password"`
	Version         string        `key:"version" empty:"allowed" default:"5" is:"word" doc:"version of MQTT: 5 or 3.1.1"`
	TryPrivate      bool          `key:"try-private" empty:"allowed" doc:"tell a mosquitto or Shoal that this is a bridge, so that it sends no message back; version 5 needs no such key"`
	CleanStart      bool          `key:"clean-start" empty:"allowed" doc:"keep no session on the other broker, which then keeps no messages while the bridge is offline"`
	KeepAlive       time.Duration `key:"keep-alive" empty:"allowed" default:"30s" doc:"Keep Alive of the connection"`
	SessionExpiry   time.Duration `key:"session-expiry" empty:"allowed" default:"7d" doc:"how long the other broker keeps the session of the bridge, with version 5"`
	InFlight        int           `key:"in-flight" empty:"allowed" doc:"maximum number of unacknowledged messages to the other broker; if this is more than that broker accepts, messages can be lost (default: its Receive Maximum, or 16 if it states none, as with version 3.1.1)"`
	StateTopic      string        `key:"state-topic" empty:"allowed" doc:"topic on the other broker with the retained message 1 while the bridge is connected, and otherwise 0 (default: none)"`
	LocalStateTopic string        `key:"local-state-topic" empty:"allowed" doc:"topic on this broker with the same state as state-topic; it must not start with $"`
	Topics          []BridgeTopic `key:"topics" doc:"messages that cross the bridge; the first entry that matches applies"`
	TLSServerName   string        `key:"tls-server-name" empty:"literal" doc:"name for which the server's certificate must be valid (default: the host in the address)"`
	TLSCommonName   bool          `key:"tls-common-name" empty:"allowed" doc:"also accept a certificate that has that name only as its Common Name (CN), as many self-signed ones do"`
	TLSALPN         string        `key:"tls-alpn" empty:"allowed" doc:"protocol that is requested in the TLS handshake (default: none)"`
	ClientTLS
}

// BridgeTopic says which messages cross an MQTT bridge, and how their topics change.
type BridgeTopic struct {
	Filter       string `key:"filter" empty:"literal" doc:"topic filter, without the prefixes"`
	Direction    string `key:"direction" empty:"allowed" default:"out" is:"word" doc:"out (to the other broker), in or both"`
	QoS          int    `key:"qos" empty:"allowed" default:"2" doc:"maximum QoS of the messages"`
	LocalPrefix  string `key:"local-prefix" empty:"literal" doc:"prefix of the topics on this broker"`
	RemotePrefix string `key:"remote-prefix" empty:"literal" doc:"prefix of the topics on the other broker"`
	AllTenants   bool   `key:"all-tenants" empty:"allowed" doc:"apply the entry within each tenant too; the other broker must be a Shoal that has the user of the bridge in tenants.bridge-users"`

	Priority   string        `key:"priority" empty:"allowed" is:"word" doc:"urgent, normal or bulk; outgoing messages of these classes share a busy link in the ratio 16 to 4 to 1 (default: normal, but urgent for responses to requests)"`
	RingBytes  int           `key:"ring-bytes" empty:"refused" is:"bytes" doc:"make the entry's queue a ring buffer of this size, which drops its oldest outgoing messages instead of applying backpressure (default: nothing is dropped)"`
	RingAge    time.Duration `key:"ring-age" empty:"refused" doc:"make the entry's queue a ring buffer that drops outgoing messages at this age (default: none)"`
	LatestOnly bool          `key:"latest-only" empty:"allowed" doc:"keep only the latest outgoing message of each topic in the queue"`
}

// KafkaBridge has the keys of a bridge to Kafka.
type KafkaBridge struct {
	KafkaClient
	Acks            string        `key:"acks" empty:"allowed" default:"all" is:"word" doc:"which replicas must have a record: all, leader, or none (records can be lost)"`
	Compression     string        `key:"compression" empty:"allowed" default:"none" is:"word" doc:"none, gzip, snappy, lz4 or zstd"`
	Partitioner     string        `key:"partitioner" empty:"allowed" default:"murmur2" is:"word" doc:"how the partition is chosen: by the key with murmur2 (as Kafka's own clients), fnv-1a or crc32; round-robin; or least-bytes"`
	Timeout         time.Duration `key:"timeout" empty:"allowed" default:"10s" doc:"maximum duration of a request"`
	Spread          bool          `key:"spread" empty:"allowed" doc:"send from all nodes instead of one; the order is then kept only for each node"`
	EventsTopic     string        `key:"events-topic" empty:"allowed" is:"name" doc:"topic in Kafka for the connections, subscriptions and sessions of clients, as JSON; to know who is online, use presence (default: none)"`
	EventFilters    []string      `key:"event-filters" empty:"refused" doc:"filters for the subscriptions whose events are sent (default: all)"`
	DeliveryFilters []string      `key:"delivery-filters" empty:"literal" doc:"topic filters of the messages for which the events acknowledged and dropped are sent (default: none)"`
	Out             []KafkaOut    `key:"out" doc:"which messages go to Kafka; they are sent at least once"`
	AllTenants      bool          `key:"all-tenants" empty:"allowed" doc:"apply the filters of out, and delivery-filters, within each tenant too; the topics then start with $shoal/tenant/NAME/"`
	In              []KafkaIn     `key:"in" doc:"which records come from Kafka"`

	// These come from the file of bridge-path, which also has an event for each message.
	PublishEvents, PublishWaits, Comqtt bool     `key:"-"`
	PublishTopics                       []string `key:"-"`
}

// The words of a bridge to Kafka, in the order of comqtt's numbers. Those for acks start with -1.
var (
	ackWords         = []string{"all", "none", "leader"}
	compressionWords = []string{"none", "gzip", "snappy", "lz4", "zstd"}
	partitionerWords = []string{"least-bytes", "round-robin", "fnv-1a", "crc32", "murmur2"}
)

func (k *KafkaBridge) validate(v *validator) {
	k.KafkaClient.validate(v, "")
	v.word("acks", k.Acks, ackWords...)
	if k.Acks == "none" {
		v.warn("acks", "Kafka does not confirm records, so they can be lost without a message")
	}
	v.word("compression", k.Compression, compressionWords...)
	k.Partitioner = spelled(k.Partitioner, partitionerWords...)
	v.word("partitioner", k.Partitioner, partitionerWords...)
	if k.Timeout < time.Second || k.Timeout > 15*time.Minute { // as the client library demands
		v.bad("timeout", "it must be from 1s to 15m")
	}
	if k.EventsTopic != "" {
		v.kafkaTopic("events-topic", k.EventsTopic)
	}
	v.filters("event-filters", k.EventFilters)
	v.needs("events-topic", k.EventsTopic != "", "a topic", "event-filters", "delivery-filters")
	v.filters("delivery-filters", k.DeliveryFilters)
	v.required("out, in or events-topic", len(k.Out)+len(k.In) > 0 || k.EventsTopic != "")
	v.requires("all-tenants", k.AllTenants, "out", len(k.Out)+len(k.DeliveryFilters) > 0)
	v.kafkaRules(k.Out, k.In)
}

func (m *MQTTBridge) validate(v *validator) {
	m.validateAddresses(v)
	m.validateProxy(v)
	m.ClientTLS.validate(v)
	v.required("client-id", m.ClientID != "")
	v.secret("password", &m.Password, "password-file", m.PasswordFile)
	if m.Version == "5.0" {
		m.Version = "5"
	}
	v.word("version", m.Version, "5", "3.1.1")
	v.requires("version", m.Version == "3.1.1" && m.Password != "", "user-name", m.UserName != "")
	if m.KeepAlive < time.Second || m.KeepAlive > 65535*time.Second {
		v.bad("keep-alive", "it must be from 1s to 65535s")
	}
	if m.SessionExpiry < time.Second {
		v.bad("session-expiry", "it must be at least 1s; for no session, set clean-start")
	}
	if m.InFlight < 0 || m.InFlight > 65535 {
		v.bad("in-flight", "it must be from 1 to 65535; remove the key for the default")
	}
	for key, topic := range map[string]string{
		"state-topic": m.StateTopic, "local-state-topic": m.LocalStateTopic,
	} {
		if err := topics.ValidateName(topic); topic != "" && err != nil {
			v.bad(key, "%v", err)
		}
	}
	if strings.HasPrefix(m.LocalStateTopic, "$") {
		v.bad("local-state-topic", "topics with $ belong to the server; write one like bridges/hub")
	}
	v.required("topics", len(m.Topics) > 0)
	for i := range m.Topics {
		m.validateTopic(v, i)
	}
}

func (m *MQTTBridge) validateAddresses(v *validator) {
	v.required("addresses", len(m.Addresses) > 0)
	secure := []string{"mqtts", "tls", "ssl", "wss"}
	tlsKey := v.firstSet("tls-ca", "tls-cert", "tls-server-name", "tls-common-name", "tls-alpn")
	for _, address := range m.Addresses {
		u, err := url.Parse(address)
		if err != nil || u.Hostname() == "" || u.User != nil ||
			strings.Trim(u.Path, "/") != "" && u.Scheme != "ws" && u.Scheme != "wss" ||
			!slices.Contains(append(secure, "mqtt", "tcp", "ws"), u.Scheme) {
			v.bad("addresses", "write each as mqtt://host:1883 or mqtts://host:8883, or as "+
				"wss://host/mqtt for WebSocket; user-name and password have keys of their own")
		} else if v.hostPort("addresses", u.Host, "mqtt://host:1883") && tlsKey != "" &&
			!slices.Contains(secure, u.Scheme) {
			remedy := "mqtts://"
			if u.Scheme == "ws" {
				remedy = "wss://"
			}
			v.bad(tlsKey, "the connection to %s would have no TLS; write %s, or remove the key",
				u.Host, remedy)
		}
	}
}

func (m *MQTTBridge) validateProxy(v *validator) {
	if m.Proxy == "" || m.Proxy == "none" {
		return
	}
	u, err := url.Parse(m.Proxy)
	if err != nil || u.Hostname() == "" ||
		!slices.Contains([]string{"http", "https", "socks5", "socks5h"}, u.Scheme) {
		v.bad("proxy", "write it as http://host:port, https://host:port or socks5://host:port, or none")
	}
}

// validateQueue checks the keys of an entry that concern its queue.
func (t *BridgeTopic) validateQueue(v *validator, path string) {
	if t.Priority != "" {
		v.word(path+".priority", t.Priority, "urgent", "normal", "bulk")
	}
	if t.RingBytes < 0 || t.RingAge < 0 {
		v.bad(path, "ring-bytes and ring-age must not be negative; remove the key to keep all messages")
	}
	if t.Direction == "in" && (t.Priority != "" || t.RingBytes > 0 || t.RingAge > 0 || t.LatestOnly) {
		v.bad(path, "priority, ring-bytes, ring-age and latest-only concern only outgoing messages, "+
			"since incoming ones wait in the other broker; remove them, or change direction")
	}
}

func (m *MQTTBridge) validateTopic(v *validator, i int) {
	t := &m.Topics[i]
	path := fmt.Sprintf("topics[%d]", i)
	v.word(path+".direction", t.Direction, "out", "in", "both")
	v.oneOf(path+".qos", t.QoS, 0, 2)
	t.validateQueue(v, path)
	switch {
	case t.AllTenants && (strings.HasPrefix(t.LocalPrefix+t.Filter, "$") ||
		strings.HasPrefix(t.RemotePrefix+t.Filter, "$")):
		v.bad(path, "with all-tenants, write the topics as the clients of a tenant do, without $")
	case topics.HasWildcard(t.LocalPrefix + t.RemotePrefix):
		v.bad(path, "a prefix must not have a wildcard; write that in filter")
	case t.Filter == "" && (t.LocalPrefix == "" || t.RemotePrefix == ""):
		v.bad(path, "it needs filter, or a whole topic in each prefix")
	default:
		both := []string{t.LocalPrefix + t.Filter, t.RemotePrefix + t.Filter}
		v.filters(path, slices.Compact(both))
	}
	if m.getsEchoes() && t.ReturnsBy(m.Topics...) {
		v.warn(path, "the other broker sends these messages back, so subscribers here get them "+
			"twice; set version to 5, or set try-private if that broker is a mosquitto or a Shoal")
	}
}
