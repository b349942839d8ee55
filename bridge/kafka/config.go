package kafka

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Config is the configuration of a [Bridge].
type Config struct {
	// Name is the name of the bridge; see shoal.Bridge. It is also in the header mqtt.bridge.
	// Default "kafka".
	Name string
	// Brokers has the addresses (host:port) of one or more Kafka brokers. Required.
	Brokers []string
	// ClientID is the client ID of the bridge in Kafka. Default "shoal".
	ClientID string
	// TLS enables TLS for the connections to Kafka, if it is not nil.
	TLS *tls.Config
	// SASL has the credentials of the bridge. It is used if its Mechanism is set.
	SASL SASL

	// Acks says when Kafka acknowledges a record. Default AcksAll.
	Acks Acks
	// NotIdempotent disables Kafka's detection of duplicate records. It is required with Acks other
	// than AcksAll.
	NotIdempotent bool
	Compression   Compression
	Partitioner   Partitioner
	// Linger is how long a batch waits for more records. Default 5 ms. A negative value means
	// no waiting.
	Linger time.Duration
	// BatchBytes is the maximum size of a batch before compression. A larger record is sent alone.
	// If Kafka finds a batch too large, the bridge uses smaller ones for that topic. Default
	// 1,000,000, which fits Kafka's default of max.message.bytes.
	BatchBytes int
	// Timeout is the maximum duration of a request, after which it is repeated. Default 10 s.
	Timeout time.Duration
	// CreateTopics lets Kafka create missing topics, if Kafka allows that. The documentation of the
	// package says what happens if a topic stays missing.
	CreateTopics bool

	// Out has the rules for messages to Kafka. A message is sent once for each rule that
	// matches.
	Out []Out
	// QoS is the maximum QoS of the messages that the bridge receives. Default 1.
	QoS packets.QoS
	// Buffer and BufferBytes limit the messages that are being sent to Kafka. Defaults 1,024
	// and 16 MiB. The broker's Limits.InFlight may lower Buffer.
	Buffer, BufferBytes int
	// Spread makes the bridge active on all nodes of a cluster at the same time.
	Spread bool

	// Events says which events are sent. None are sent if its Topic is empty.
	Events Events

	// In has the rules for records from Kafka.
	In []In
}

// SASL has the credentials of the bridge for Kafka.
type SASL struct {
	// Mechanism is "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512" or "OAUTHBEARER".
	Mechanism string
	User      string
	Password  string
	// Token returns a token for OAUTHBEARER. It is called for each connection.
	Token func(ctx context.Context) (string, error)
}

// Acks says which replicas must have a record before Kafka acknowledges it.
type Acks byte

// The values of Config.Acks.
const (
	AcksAll    Acks = iota // all replicas that are in sync
	AcksLeader             // the leader; records may be lost when it fails
	AcksNone               // none; records may be lost at any time
)

// Compression is the compression of batches.
type Compression byte

// The values of Config.Compression.
const (
	CompressionNone Compression = iota
	CompressionGzip
	CompressionSnappy
	CompressionLZ4
	CompressionZstd
)

// Partitioner says how the partition of a record is chosen.
type Partitioner byte

// The values of Config.Partitioner. All of them distribute records without a key among the
// partitions.
const (
	// PartitionMurmur2 hashes the key like Kafka's own clients.
	PartitionMurmur2 Partitioner = iota
	// PartitionFNV1a hashes the key like Sarama and kafka-go's Hash.
	PartitionFNV1a
	// PartitionCRC32 hashes the key like librdkafka.
	PartitionCRC32
	// PartitionRoundRobin chooses the partitions in turn and ignores the key, so the order of
	// messages is not kept.
	PartitionRoundRobin
	// PartitionLeastBackup chooses the partition with the fewest waiting records and ignores
	// the key.
	PartitionLeastBackup
)

// Format is the format of a record's value.
type Format byte

// The formats.
const (
	FormatRaw    Format = iota // the payload, and all else in headers
	FormatJSON                 // a document.Message or a document.Event
	FormatComqtt               // for Events only: as comqtt's bridge sends them
)

// Out is a rule for messages to Kafka.
type Out struct {
	// Filters are the TopicFilters of the messages.
	Filters []string
	// Topic is the topic in Kafka, or a template for it: ${topic} is the TopicName with dots
	// instead of slashes, ${1} its first level, and ${client} the ClientID of the publisher.
	// Characters that Kafka does not allow in topics are replaced by "_".
	Topic string
	// Key is a template for the key of the record, in which ${topic} keeps its slashes. Default
	// "${topic}". Use NoKey for records without a key.
	Key    string
	Format Format // FormatRaw or FormatJSON
	// NoHeaders omits the headers.
	NoHeaders bool
}

// NoKey as Out.Key writes records without a key.
const NoKey = "-"

// In is a rule for records from Kafka.
type In struct {
	// Topics are the topics in Kafka.
	Topics []string
	// Group is the consumer group. It is required, and each rule needs its own.
	Group string
	// Topic is a template for the TopicName: ${topic} is the topic in Kafka, ${key} the key of the
	// record, and ${header:NAME} a header. Default "${header:mqtt.topic}". It may name a tenant, as
	// in "$shoal/tenant/acme/${key}", but a key or a header cannot choose one. Records that lead to
	// an invalid TopicName, or to one that starts with $, become dead letters.
	Topic string
	// QoS and Retain are set in the published messages. QoS is 1 by default; set QoS0 for 0.
	QoS    packets.QoS
	QoS0   bool
	Retain bool
	// FromStart makes a new consumer group start with the oldest record. By default it starts with
	// the records that are written after the bridge has started for the first time.
	FromStart bool
	// Batch is how many records are published before their offsets are committed. Default 500.
	Batch int
}

// Events says which events are sent to Kafka.
type Events struct {
	// Topic is the topic in Kafka for all events.
	Topic  string
	Format Format // FormatJSON, which is the default, or FormatComqtt
	// Publish also sends an event for each PUBLISH of a client, like comqtt. Topics restricts
	// this to certain topics. Prefer rules in Config.Out, because their messages have the
	// guarantees of a session. With PublishWaits, the publisher gets its acknowledgement only
	// when the event is stored.
	Publish      bool
	PublishWaits bool
	Topics       []string
	// Filters restricts the events about subscriptions to those whose filter is covered by one
	// of Filters. Default: all.
	Filters []string
	// Deliveries are filters for the topics of messages. An event is sent when a client has
	// acknowledged such a message, and when the broker has dropped it. Default: none.
	Deliveries []string
}

func (c *Config) setDefaults() {
	c.Name = cmp.Or(c.Name, "kafka")
	c.ClientID = cmp.Or(c.ClientID, "shoal")
	c.QoS = cmp.Or(c.QoS, 1)
	c.Linger = cmp.Or(c.Linger, 5*time.Millisecond)
	c.BatchBytes = cmp.Or(c.BatchBytes, 1_000_000)
	c.Timeout = cmp.Or(c.Timeout, 10*time.Second)
	if c.Events.Format == FormatRaw {
		c.Events.Format = FormatJSON
	}
	for i := range c.Out {
		if c.Out[i].Key == "" {
			c.Out[i].Key = "${topic}"
		}
	}
	for i := range c.In {
		in := &c.In[i]
		in.Topic = cmp.Or(in.Topic, "${header:mqtt.topic}")
		if in.QoS == 0 && !in.QoS0 {
			in.QoS = 1
		}
		in.Batch = cmp.Or(in.Batch, 500)
	}
}

// validate returns all errors in the configuration.
func (c *Config) validate() error {
	var errs []error
	wrong := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("kafka: "+format, args...))
	}
	if len(c.Brokers) == 0 {
		wrong("Brokers is empty; name at least one, host:port")
	}
	switch c.SASL.Mechanism {
	case "":
	case "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512":
		if c.SASL.User == "" {
			wrong("SASL.User is empty; %s needs it", c.SASL.Mechanism)
		}
	case "OAUTHBEARER":
		if c.SASL.Token == nil {
			wrong("SASL.Token is nil; OAUTHBEARER needs it")
		}
	default:
		wrong("SASL.Mechanism is %q; use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER",
			c.SASL.Mechanism)
	}
	if c.Acks > AcksNone || c.Compression > CompressionZstd ||
		c.Partitioner > PartitionLeastBackup {
		wrong("Acks %d, Compression %d and Partitioner %d must be among the constants of the package", c.Acks, c.Compression, c.Partitioner)
	}
	if c.Acks != AcksAll && !c.NotIdempotent {
		wrong("Acks is not AcksAll, which idempotent writing needs; set NotIdempotent, too")
	}
	if c.QoS > 2 || c.Buffer < 0 || c.BufferBytes < 0 || c.Timeout < 0 {
		wrong("QoS %d must be 1 or 2, and Buffer %d, BufferBytes %d and Timeout %v must not be negative", c.QoS, c.Buffer, c.BufferBytes, c.Timeout)
	}
	if c.BatchBytes < 0 || c.BatchBytes > largestRequest {
		wrong("BatchBytes %d must be from 1 to %d", c.BatchBytes, largestRequest)
	}
	if len(c.Out) == 0 && len(c.In) == 0 && c.Events.Topic == "" {
		wrong("nothing crosses: give Out, In or Events")
	}
	for i := range c.Out {
		errs = append(errs, c.Out[i].validate(i))
	}
	groups := make(map[string]bool)
	for i := range c.In {
		errs = append(errs, c.In[i].validate(i, groups))
	}
	errs = append(errs, c.Events.validate())
	return errors.Join(errs...)
}

func (o *Out) validate(i int) error {
	if len(o.Filters) == 0 || o.Topic == "" {
		return fmt.Errorf("kafka: Out[%d]: Filters and Topic are required", i)
	}
	if o.Format > FormatJSON {
		return fmt.Errorf("kafka: Out[%d]: Format %d must be FormatRaw or FormatJSON; FormatComqtt is for Events", i, o.Format)
	}
	if err := validFilters(o.Filters); err != nil {
		return fmt.Errorf("kafka: Out[%d]: Filters: %w", i, err)
	}
	for field, text := range map[string]string{"Topic": o.Topic, "Key": o.Key} {
		if _, err := parseTemplate(text, outNames); err != nil {
			return fmt.Errorf("kafka: Out[%d]: %s %q: %w", i, field, text, err)
		}
	}
	return nil
}

func (in *In) validate(i int, groups map[string]bool) error {
	if len(in.Topics) == 0 || in.Group == "" {
		return fmt.Errorf("kafka: In[%d]: Topics and Group are required", i)
	}
	if groups[in.Group] {
		return fmt.Errorf("kafka: In[%d]: Group %q has another rule already; give each rule its own", i, in.Group)
	}
	groups[in.Group] = true
	if in.QoS > 2 || in.Batch < 0 {
		return fmt.Errorf("kafka: In[%d]: QoS %d must be 0, 1 or 2, and Batch %d must not be negative", i, in.QoS, in.Batch)
	}
	topic, err := parseTemplate(in.Topic, inNames)
	if err == nil {
		err = topic.checkReserved()
	}
	if err != nil {
		return fmt.Errorf("kafka: In[%d]: Topic %q: %w", i, in.Topic, err)
	}
	return nil
}

func (e *Events) validate() error {
	if e.Format > FormatComqtt {
		return fmt.Errorf("kafka: Events.Format %d must be FormatJSON or FormatComqtt", e.Format)
	}
	if err := validFilters(e.Topics); err != nil {
		return fmt.Errorf("kafka: Events.Topics: %w", err)
	}
	if err := validFilters(e.Filters); err != nil {
		return fmt.Errorf("kafka: Events.Filters: %w", err)
	}
	if err := validFilters(e.Deliveries); err != nil {
		return fmt.Errorf("kafka: Events.Deliveries: %w", err)
	}
	if len(e.Deliveries) > 0 && (e.Topic == "" || e.Format == FormatComqtt) {
		return errors.New("kafka: Events.Deliveries needs Events.Topic, and FormatJSON")
	}
	return nil
}

func validFilters(filters []string) error {
	for _, f := range filters {
		if err := topics.ValidateFilter(f); err != nil {
			return fmt.Errorf("%q: %w", f, err)
		}
	}
	return nil
}
