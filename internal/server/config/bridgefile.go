package config

import (
	"fmt"
	"regexp"
	"slices"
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
	Out   []KafkaOut   `key:"out" doc:"which messages go to Kafka; they are sent at least once"`
	In    []KafkaIn    `key:"in" doc:"which records come from Kafka"`
}

// KafkaOptions says how to connect to Kafka and how to write records.
type KafkaOptions struct {
	KafkaClient
	Topic        string `key:"topic" empty:"allowed" is:"name" doc:"topic in Kafka for the events of clients; if it is empty, no events are sent"`
	Balancer     int    `key:"balancer" empty:"allowed" names:"balancer" doc:"how the partition is chosen: 0 fewest waiting records, 1 in turn, 2 FNV-1a hash of the key, 3 CRC32 of the key, 4 like Kafka's own clients"`
	Async        bool   `key:"async" empty:"allowed" doc:"acknowledge a message before its event is stored"`
	RequiredAcks int    `key:"required-acks" empty:"allowed" names:"acks" doc:"which replicas must have a record: 0 none (records can be lost), 1 the leader, -1 all in-sync replicas"`
	Compression  int    `key:"compression" empty:"allowed" names:"compression" doc:"compression: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd"`
	WriteTimeout int    `key:"write-timeout" empty:"allowed" default:"10" is:"seconds" doc:"maximum duration of a request in seconds"`

	Format string `key:"format" empty:"allowed" default:"comqtt" is:"word" doc:"format of the events: comqtt or json"`
}

// KafkaClient says how to connect to Kafka.
type KafkaClient struct {
	Brokers      []string      `key:"brokers" empty:"allowed" default:"localhost:9092" doc:"addresses of one or more Kafka brokers"`
	ClientID     string        `key:"client-id" empty:"allowed" default:"shoal" doc:"client ID of the bridge in Kafka"`
	Linger       time.Duration `key:"linger" empty:"allowed" default:"5ms" doc:"how long a batch waits for more messages"`
	BatchBytes   int           `key:"batch-bytes" empty:"allowed" default:"1000000" is:"bytes" doc:"maximum size of a batch in bytes; a larger record is sent alone"`
	SASL         string        `key:"sasl-mechanism" empty:"literal" doc:"PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512"`
	User         string        `key:"sasl-user" empty:"allowed" doc:"user name in Kafka"`
	Password     string        `key:"sasl-password" empty:"literal" is:"secret" doc:"password in Kafka"`
	PasswordFile string        `key:"sasl-password-file" empty:"literal" is:"path" doc:"file with the password"`
	TLSEnable    bool          `key:"tls-enable" empty:"refused" doc:"connect with TLS"`
	ClientTLS
}

// KafkaRules says which events of clients are sent to Kafka.
type KafkaRules struct {
	Topics  []string `key:"topics" empty:"literal" doc:"filters for the topics of published messages whose events are sent (default: all)"`
	Filters []string `key:"filters" empty:"literal" doc:"filters for the subscriptions whose events are sent (default: all)"`
}

// KafkaOut is a rule for messages to Kafka.
type KafkaOut struct {
	Filters []string `key:"filters" empty:"literal" doc:"topic filters of the messages"`
	Topic   string   `key:"topic" empty:"literal" is:"template" doc:"topic in Kafka, which may contain ${topic}, ${1} for the first level, and ${client}"`
	Key     string   `key:"key" empty:"allowed" is:"template" doc:"key of the record, with the same placeholders; - means no key (default ${topic})"`
	Format  string   `key:"format" empty:"allowed" is:"word" doc:"format of the record: raw or json (default raw)"`
}

// KafkaIn is a rule for records from Kafka.
type KafkaIn struct {
	Topics    []string `key:"topics" empty:"allowed" doc:"topics in Kafka"`
	Group     string   `key:"group" empty:"allowed" doc:"consumer group"`
	Topic     string   `key:"topic" empty:"literal" is:"template" doc:"topic in MQTT, which may contain ${topic}, ${key} and ${header:NAME}"`
	QoS       int      `key:"qos" empty:"allowed" doc:"QoS of the messages: 1 or 2 (default 1)"`
	Retain    bool     `key:"retain" empty:"allowed" doc:"publish the messages as retained ones"`
	FromStart bool     `key:"from-start" empty:"allowed" doc:"let a new consumer group start with the oldest record"`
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
	f.Kafka.validate(v)
	v.filters("rules.topics", f.Rules.Topics)
	v.filters("rules.filters", f.Rules.Filters)
	switch {
	case f.Kafka.Topic != "":
	case len(f.Out)+len(f.In) == 0:
		v.bad("kafka-options.topic", "nothing would be sent; set it, or add a rule to out or in")
	case len(f.Rules.Topics)+len(f.Rules.Filters) > 0:
		v.warn("kafka-options.topic", "it is empty, so no events are sent and rules has no effect")
	}
	v.kafkaRules(f.Out, f.In)
	return f, v.usageError()
}

func (v *validator) kafkaRules(out []KafkaOut, ins []KafkaIn) {
	for i := range out {
		out[i].validate(v, fmt.Sprintf("out[%d]", i))
	}
	for i, in := range ins {
		rule := fmt.Sprintf("in[%d]", i)
		in.validate(v, rule)
		if slices.ContainsFunc(ins[:i], func(o KafkaIn) bool { return o.Group == in.Group }) {
			v.bad(rule+".group", "an earlier rule has it too; give each rule its own")
		}
	}
}

func (k *KafkaOptions) validate(v *validator) {
	const o = "kafka-options."
	k.KafkaClient.validate(v, o)
	if k.Topic != "" {
		v.kafkaTopic(o+"topic", k.Topic)
	}
	v.oneOf(o+"balancer", k.Balancer, 0, 4)
	v.oneOf(o+"required-acks", k.RequiredAcks, -1, 1)
	v.oneOf(o+"compression", k.Compression, 0, 4)
	v.oneOf(o+"write-timeout", k.WriteTimeout, 0, 900) // the most that the client library accepts
	v.word(o+"format", k.Format, "comqtt", "json")
	if k.RequiredAcks == 0 {
		v.l.Notes = append(v.l.Notes, v.l.BridgePath+": kafka-options.required-acks is 0: Kafka does "+
			"not confirm records, so they can be lost without a message; use -1 if none may be lost")
	}
}

// validate checks the keys, which start with o.
func (k *KafkaClient) validate(v *validator, o string) {
	k.Brokers = strings.Fields(strings.ReplaceAll(strings.Join(k.Brokers, " "), ",", " "))
	if len(k.Brokers) == 0 {
		v.bad(o+"brokers", "name at least one, such as kafka:9092")
	}
	for _, address := range k.Brokers {
		v.hostPort(o+"brokers", address, "kafka:9092; tls-enable and sasl-mechanism set the protocol")
	}
	v.oneOf(o+"batch-bytes", k.BatchBytes, 1, 100<<20)
	v.pair(o+"tls-cert", k.TLSCert, o+"tls-key", k.TLSKey)
	v.needs(o+"tls-enable", k.TLSEnable, "true", o+"tls-ca", o+"tls-cert")
	if k.TLSEnable {
		v.clientTLS(o, k.TLSCert, k.TLSKey, k.TLSCA)
	}

	mechanisms := []string{"", "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"}
	k.SASL = spelled(k.SASL, mechanisms...)
	v.word(o+"sasl-mechanism", k.SASL, mechanisms...)
	v.secret(o+"sasl-password", &k.Password, o+"sasl-password-file", k.PasswordFile)
	v.needs(o+"sasl-mechanism", k.SASL != "", "PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512",
		o+"sasl-user", o+"sasl-password", o+"sasl-password-file")
	v.requires(o+"sasl-mechanism", k.SASL != "", o+"sasl-user", k.User != "")
	v.requires(o+"sasl-mechanism", k.SASL != "", o+"sasl-password", k.Password != "")
	if k.SASL == "PLAIN" && !k.TLSEnable {
		v.warn(o+"sasl-mechanism", "PLAIN sends the password in plain text without tls-enable")
	}
}

func (o *KafkaOut) validate(v *validator, rule string) {
	v.requires(rule, true, rule+".filters", len(o.Filters) > 0)
	v.requires(rule, true, rule+".topic", o.Topic != "")
	v.filters(rule+".filters", o.Filters)
	v.word(rule+".format", o.Format, "", "raw", "json")
	for key, text := range map[string]string{".topic": o.Topic, ".key": o.Key} {
		if strings.Contains(outPlaceholder.ReplaceAllString(text, ""), "${") {
			v.bad(rule+key, "the placeholders are ${topic}, ${client}, and levels from ${1}")
		}
	}
}

func (in *KafkaIn) validate(v *validator, rule string) {
	v.requires(rule, true, rule+".topics", len(in.Topics) > 0)
	v.requires(rule, true, rule+".group", in.Group != "")
	for _, topic := range in.Topics {
		v.kafkaTopic(rule+".topics", topic)
	}
	v.oneOf(rule+".qos", in.QoS, 0, 2)
	if in.QoS == 0 && v.given(rule+".qos") {
		v.warn(rule+".qos", "0 is not supported; the messages have QoS 1")
	}
	switch rest := inPlaceholder.ReplaceAllString(in.Topic, ""); {
	case strings.Contains(rest, "${"):
		v.bad(rule+".topic", "the placeholders are ${topic}, ${key} and ${header:NAME}")
	case strings.ContainsAny(rest, "+#"):
		v.bad(rule+".topic", "messages are published to it, so it cannot have a wildcard")
	}
}

var (
	outPlaceholder = regexp.MustCompile(`\$\{(topic|client|0*[1-9]\d*)\}`)
	inPlaceholder  = regexp.MustCompile(`\$\{(topic|key|header:[^}]+)\}`)
	kafkaTopicName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)
)

func (v *validator) kafkaTopic(path, name string) {
	if !kafkaTopicName.MatchString(name) {
		v.bad(path, "%q is no topic of Kafka, which has up to 249 letters, digits, dots, hyphens "+
			"and underscores", name)
	}
}
