package program

import (
	"cmp"
	"fmt"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/bridge/postgres"
	"github.com/shoalmq/shoal/bridge/webhook"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/packets"
)

// newBridge creates a bridge from its settings.
func newBridge(n config.Named) (br shoal.Bridge, err error) {
	switch f := n.Settings.(type) {
	case *config.MQTTBridge:
		br, err = bridgeToMQTT(n.Name, f)
	case *config.KafkaBridge:
		br, err = bridgeToKafka(n.Name, f)
	case *config.BridgeWebhook:
		br, err = bridgeToWebhook(n.Name, f)
	case *config.PostgresBridge:
		br, err = bridgeToPostgres(n.Name, f)
	default:
		err = fmt.Errorf("the program does not know the type %s", n.Type)
	}
	if v, ok := br.(interface{ Validate() error }); ok && err == nil {
		err = v.Validate()
	}
	return br, err
}

// bridgeWords has the types of bridges for the log.
var bridgeWords = map[string]string{
	"mqtt": "an MQTT broker", "kafka": "Kafka", "webhook": "a webhook", "postgres": "PostgreSQL",
}

func bridgeToMQTT(name string, f *config.MQTTBridge) (_ shoal.Bridge, err error) {
	cfg := mqtt.Config{
		Name: name, Addresses: f.Addresses, ClientID: f.ClientID, UserName: f.UserName,
		TryPrivate: f.TryPrivate, CleanStart: f.CleanStart, KeepAlive: f.KeepAlive,
		SessionExpiry: f.SessionExpiry, TLSCommonName: f.TLSCommonName,
		StateTopic: f.StateTopic, LocalStateTopic: f.LocalStateTopic, InFlight: f.InFlight,
		Proxy: f.Proxy,
	}
	if f.Password != "" {
		cfg.Password = []byte(f.Password)
	}
	if f.Version == "3.1.1" {
		cfg.Version = packets.V311
	}
	cfg.TLS, err = clientTLS(f.ClientTLS, true)
	if err != nil {
		return nil, err
	}
	cfg.TLS.ServerName = f.TLSServerName
	if f.TLSALPN != "" {
		cfg.TLS.NextProtos = []string{f.TLSALPN}
	}
	for _, t := range f.Topics {
		rule := mqtt.Rule{
			Filter: t.Filter, LocalPrefix: t.LocalPrefix, RemotePrefix: t.RemotePrefix,
			QoS: packets.QoS(t.QoS), QoS0: t.QoS == 0, //nolint:gosec // 0 to 2
			AllTenants: t.AllTenants, Priority: mqtt.Priority(t.Priority),
			RingBytes: t.RingBytes, RingAge: t.RingAge, LatestOnly: t.LatestOnly,
		}
		if t.Direction != "in" {
			cfg.Out = append(cfg.Out, rule)
		}
		if t.Direction != "out" {
			cfg.In = append(cfg.In, rule)
		}
	}
	return mqtt.New(cfg), nil
}

func bridgeToWebhook(name string, f *config.BridgeWebhook) (_ shoal.Bridge, err error) {
	cfg := webhook.Config{
		Name: name, URL: f.URL, Secret: f.Secret, Header: f.Header(), Filters: f.Filters,
		QoS:    packets.QoS(f.QoS), //nolint:gosec // 1 or 2
		Events: webhook.Events{Kinds: f.Events, Filters: f.EventFilters}, Spread: f.Spread,
		Batch: f.Batch, BatchBytes: f.BatchBytes, Linger: f.Linger,
		Body: webhook.Body(f.Body), ContentType: f.ContentType,
		Timeout: f.Timeout, RetryFirst: f.RetryFirst, RetryLongest: f.RetryLongest,
	}
	cfg.Events.Deliveries = f.DeliveryFilters
	if f.AllTenants {
		cfg.Filters = inventory.WithAllTenants(f.Filters)
		cfg.Events.Deliveries = inventory.WithAllTenants(f.DeliveryFilters)
	}
	cfg.TLS, err = clientTLS(f.ClientTLS, false)
	if err != nil {
		return nil, err
	}
	return webhook.New(cfg), nil
}

func bridgeToPostgres(name string, f *config.PostgresBridge) (_ shoal.Bridge, err error) {
	cfg := postgres.Config{
		Name: name, DSN: f.DSN(), Filters: f.Filters, AllTenants: f.AllTenants, Table: f.Table,
		DeadLetterTopic: f.DeadLetterTopic, Batch: f.Batch, BatchBytes: f.BatchBytes,
		Linger: cmp.Or(f.Linger, -1), QueuedBytes: f.QueuedBytes, Timeout: f.Timeout,
		DedupWindow: f.DedupWindow,
	}
	for _, c := range f.Columns {
		cfg.Columns = append(cfg.Columns, postgres.Column(c))
	}
	cfg.TLS, err = clientTLS(f.ClientTLS, false)
	if err != nil {
		return nil, err
	}
	return postgres.New(cfg), nil
}

// The words of a bridge to Kafka.
var (
	kafkaAcks = map[string]kafka.Acks{
		"all": kafka.AcksAll, "leader": kafka.AcksLeader, "none": kafka.AcksNone,
	}
	kafkaCompressions = map[string]kafka.Compression{
		"none": kafka.CompressionNone, "gzip": kafka.CompressionGzip, "lz4": kafka.CompressionLZ4,
		"snappy": kafka.CompressionSnappy, "zstd": kafka.CompressionZstd,
	}
	kafkaPartitioners = map[string]kafka.Partitioner{
		"murmur2": kafka.PartitionMurmur2, "fnv-1a": kafka.PartitionFNV1a,
		"crc32": kafka.PartitionCRC32, "round-robin": kafka.PartitionRoundRobin,
		"least-bytes": kafka.PartitionLeastBackup,
	}
)

func bridgeToKafka(name string, f *config.KafkaBridge) (_ shoal.Bridge, err error) {
	cfg := kafka.Config{
		Name: name, Brokers: f.Brokers, ClientID: f.ClientID, CreateTopics: true, Linger: f.Linger,
		BatchBytes: f.BatchBytes, Timeout: f.Timeout, Spread: f.Spread,
		Compression: kafkaCompressions[f.Compression],
		Partitioner: kafkaPartitioners[f.Partitioner],
		Acks:        kafkaAcks[f.Acks], NotIdempotent: f.Acks != "all",
		SASL: kafka.SASL{Mechanism: f.SASL, User: f.User, Password: f.Password},
		Events: kafka.Events{
			Topic: f.EventsTopic, Filters: f.EventFilters, Publish: f.PublishEvents,
			PublishWaits: f.PublishWaits, Topics: f.PublishTopics, Deliveries: f.DeliveryFilters,
		},
	}
	if f.AllTenants {
		cfg.Events.Deliveries = inventory.WithAllTenants(f.DeliveryFilters)
	}
	if f.Linger == 0 {
		cfg.Linger = -1
	}
	if f.Comqtt {
		cfg.Events.Format = kafka.FormatComqtt
	}
	if f.TLSEnable {
		cfg.TLS, err = clientTLS(f.ClientTLS, true)
		if err != nil {
			return nil, err
		}
	}
	for _, o := range f.Out {
		out := kafka.Out{Filters: o.Filters, Topic: o.Topic, Key: o.Key}
		if f.AllTenants {
			out.Filters = inventory.WithAllTenants(o.Filters)
		}
		if o.Format == "json" {
			out.Format = kafka.FormatJSON
		}
		cfg.Out = append(cfg.Out, out)
	}
	for _, i := range f.In {
		cfg.In = append(cfg.In, kafka.In{
			Topics: i.Topics, Group: i.Group, Topic: i.Topic, Retain: i.Retain,
			FromStart: i.FromStart, QoS: packets.QoS(i.QoS), //nolint:gosec // 0 to 2
		})
	}
	return kafka.New(cfg), nil
}
