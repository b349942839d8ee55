package config

import (
	"fmt"
	"strings"
	"time"
)

// The values of Config.BridgeWay.
const (
	BridgeNone = iota
	BridgeToKafka
	BridgeToWebhook
)

// BridgeKafka has the keys of comqtt's bridge-kafka.yml, and the additional lists out and in with
// rules for messages to and from Kafka.
type BridgeKafka struct {
	Kafka KafkaOptions `key:"kafka-options"`
	Rules KafkaRules   `key:"rules"`
	Out   []KafkaOut   `key:"out" doc:"rules for messages to Kafka, which are sent at least once"`
	In    []KafkaIn    `key:"in" doc:"rules for records from Kafka"`
}

// KafkaOptions says how to connect to Kafka and how to write records.
type KafkaOptions struct {
	Brokers      []string `key:"brokers" default:"localhost:9092" doc:"addresses of one or more Kafka brokers"`
	Topic        string   `key:"topic" doc:"topic in Kafka for the events of clients; if it is empty, no events are sent"`
	Balancer     int      `key:"balancer" doc:"how the partition is chosen: 0 fewest waiting records, 1 in turn, 2 FNV-1a hash of the key, 3 CRC32 of the key, 4 like Kafka's own clients"`
	Async        bool     `key:"async" doc:"acknowledge a message before its event is stored"`
	RequiredAcks int      `key:"required-acks" doc:"which replicas must have a record: 0 none (records can be lost), 1 the leader, -1 all in-sync replicas"`
	Compression  int      `key:"compression" doc:"compression: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd"`
	WriteTimeout int      `key:"write-timeout" default:"10" is:"seconds" doc:"maximum duration of a request in seconds"`

	Format       string        `key:"format" default:"comqtt" is:"word" doc:"format of the events: comqtt or json"`
	ClientID     string        `key:"client-id" default:"shoal"`
	Linger       time.Duration `key:"linger" default:"5ms" doc:"how long a batch waits for more messages"`
	BatchBytes   int           `key:"batch-bytes" default:"1000000" is:"bytes" doc:"maximum size of a batch in bytes; a larger record is sent alone"`
	TLSEnable    bool          `key:"tls-enable"`
	TLSCA        string        `key:"tls-ca" is:"path" doc:"certificates of the authorities that sign Kafka's certificates (default: those of the system)"`
	TLSCert      string        `key:"tls-cert" is:"path"`
	TLSKey       string        `key:"tls-key" is:"path"`
	SASL         string        `key:"sasl-mechanism" doc:"PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512"`
	User         string        `key:"sasl-user"`
	Password     string        `key:"sasl-password" is:"secret"`
	PasswordFile string        `key:"sasl-password-file" is:"path" doc:"file with the password"`
}

// KafkaRules says which events of clients are sent to Kafka.
type KafkaRules struct {
	Topics  []string `key:"topics" doc:"filters for the topics of published messages whose events are sent (default: all)"`
	Filters []string `key:"filters" doc:"filters for the subscriptions whose events are sent (default: all)"`
}

// KafkaOut is a rule for messages to Kafka.
type KafkaOut struct {
	Filters []string `key:"filters" doc:"topic filters of the messages"`
	Topic   string   `key:"topic" is:"template" doc:"topic in Kafka, which may contain ${topic}, ${1} for the first level, and ${client}"`
	Key     string   `key:"key" is:"template" doc:"key of the record, with the same placeholders; - means no key (default ${topic})"`
	Format  string   `key:"format" is:"word" doc:"format of the record: raw or json (default raw)"`
}

// KafkaIn is a rule for records from Kafka.
type KafkaIn struct {
	Topics    []string `key:"topics" doc:"topics in Kafka"`
	Group     string   `key:"group" doc:"consumer group"`
	Topic     string   `key:"topic" is:"template" doc:"topic in MQTT, which may contain ${topic}, ${key} and ${header:NAME}"`
	QoS       int      `key:"qos" doc:"QoS of the messages: 1 or 2 (default 1)"`
	Retain    bool     `key:"retain"`
	FromStart bool     `key:"from-start" doc:"let a new consumer group begin with the oldest record"`
}

// Bridge reads the file bridge-path. It returns a *BridgeKafka or a *BridgeWebhook, or nil if there
// is no bridge.
func (l *Loaded) Bridge() (any, error) {
	switch l.BridgeWay {
	case BridgeToKafka:
		return l.bridgeKafka()
	case BridgeToWebhook:
		return l.bridgeWebhook()
	}
	return nil, nil
}

func (l *Loaded) bridgeKafka() (*BridgeKafka, error) {
	f := new(BridgeKafka)
	v, err := l.readOther(l.BridgePath, f)
	if err != nil {
		return nil, err
	}
	const o = "kafka-options."
	k := &f.Kafka
	k.SASL = strings.ToUpper(k.SASL)
	v.secret(o+"sasl-password", &k.Password, o+"sasl-password-file", k.PasswordFile)
	v.oneOf(o+"balancer", k.Balancer, 0, 4)
	v.oneOf(o+"required-acks", k.RequiredAcks, -1, 1)
	v.oneOf(o+"compression", k.Compression, 0, 4)
	v.oneOf(o+"write-timeout", k.WriteTimeout, 0, 3600)
	v.oneOf(o+"batch-bytes", k.BatchBytes, 1, 100<<20)
	v.word(o+"format", k.Format, "comqtt", "json")
	v.pair(o+"tls-cert", k.TLSCert, o+"tls-key", k.TLSKey)
	v.needs(o+"tls-enable", k.TLSEnable, "true", o+"tls-ca", o+"tls-cert")
	v.needs(o+"sasl-mechanism", k.SASL != "", "PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512",
		o+"sasl-user", o+"sasl-password", o+"sasl-password-file")
	if k.Topic == "" && len(f.Rules.Topics)+len(f.Rules.Filters) > 0 {
		v.warn(o+"topic", "it is empty, so no events are sent and rules has no effect")
	}
	for i := range f.Out {
		v.word(fmt.Sprintf("out[%d].format", i), f.Out[i].Format, "", "raw", "json")
	}
	for i := range f.In {
		v.oneOf(fmt.Sprintf("in[%d].qos", i), f.In[i].QoS, 0, 2)
	}
	return f, v.usageError()
}
