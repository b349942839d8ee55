package kafka

import (
	"context"
	"hash/crc32"
	"hash/fnv"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/shoalmq/shoal/internal/base/guard"
)

// connection returns the options that all Kafka clients of the bridge have in common.
func (c *Config) connection(causes *causes) []kgo.Opt {
	opts := []kgo.Opt{
		kgo.SeedBrokers(c.Brokers...), kgo.ClientID(c.ClientID), kgo.WithLogger(causes),
		kgo.WithHooks(causes), kgo.MetadataMinAge(time.Second),
		kgo.DialTimeout(c.Timeout), kgo.RequestTimeoutOverhead(c.Timeout),
	}
	if c.TLS != nil {
		opts = append(opts, kgo.DialTLSConfig(guard.TLS(c.TLS)))
	}
	if m := c.SASL.mechanism(); m != nil {
		opts = append(opts, kgo.SASL(m))
	}
	return opts
}

func (s SASL) mechanism() sasl.Mechanism {
	switch s.Mechanism {
	case "PLAIN":
		return plain.Auth{User: s.User, Pass: s.Password}.AsMechanism()
	case "SCRAM-SHA-256":
		return scram.Auth{User: s.User, Pass: s.Password}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return scram.Auth{User: s.User, Pass: s.Password}.AsSha512Mechanism()
	case "OAUTHBEARER":
		return oauth.Oauth(func(ctx context.Context) (_ oauth.Auth, err error) {
			defer guard.AsError(&err)
			token, err := s.Token(ctx)
			return oauth.Auth{Token: token}, err
		})
	}
	return nil
}

// missingTopicRetries is how often Kafka must answer that a topic no longer exists before the
// library returns its records. It asks every second.
const missingTopicRetries = 3

// largestRequest is the default of Kafka's socket.request.max.bytes.
const largestRequest = 100 << 20

// producing returns the options of the Kafka client that writes.
func (c *Config) producing() []kgo.Opt {
	opts := []kgo.Opt{
		kgo.RecordPartitioner(c.Partitioner.partitioner()),
		kgo.ProducerBatchCompression(c.Compression.codec()),
		// The producer forms the batches, and Config.Buffer limits what waits.
		kgo.ProducerLinger(0), kgo.ProducerBatchMaxBytes(largestRequest),
		kgo.ProduceRequestTimeout(c.Timeout),
		kgo.MaxBufferedRecords(math.MaxInt32),
		// After other errors the library repeats a batch without a limit. Only then can Kafka
		// recognise one that it already has.
		kgo.UnknownTopicRetries(missingTopicRetries),
	}
	switch c.Acks {
	case AcksAll:
		opts = append(opts, kgo.RequiredAcks(kgo.AllISRAcks()))
	case AcksLeader:
		opts = append(opts, kgo.RequiredAcks(kgo.LeaderAck()))
	case AcksNone:
		opts = append(opts, kgo.RequiredAcks(kgo.NoAck()))
	}
	if c.NotIdempotent {
		// Only one request at a time. Otherwise a repeated record could arrive after later ones.
		opts = append(opts, kgo.DisableIdempotentWrite(),
			kgo.MaxProduceRequestsInflightPerBroker(1))
	}
	if c.CreateTopics {
		opts = append(opts, kgo.AllowAutoTopicCreation())
	}
	return opts
}

func (c Compression) codec() kgo.CompressionCodec {
	switch c {
	case CompressionGzip:
		return kgo.GzipCompression()
	case CompressionSnappy:
		return kgo.SnappyCompression()
	case CompressionLZ4:
		return kgo.Lz4Compression()
	case CompressionZstd:
		return kgo.ZstdCompression()
	}
	return kgo.NoCompression()
}

func (p Partitioner) partitioner() kgo.Partitioner {
	switch p {
	case PartitionFNV1a:
		return kgo.StickyKeyPartitioner(fnv1a)
	case PartitionCRC32:
		return kgo.StickyKeyPartitioner(func(key []byte, n int) int {
			return int(crc32.ChecksumIEEE(key) % uint32(n))
		})
	case PartitionRoundRobin:
		return kgo.RoundRobinPartitioner()
	case PartitionLeastBackup:
		return kgo.LeastBackupPartitioner()
	}
	return kgo.StickyKeyPartitioner(nil)
}

// fnv1a chooses the same partition as Sarama, which treats the hash as a signed number, and removes
// the sign of the result.
func fnv1a(key []byte, n int) int {
	h := fnv.New32a()
	_, _ = h.Write(key) // never fails
	partition := int32(h.Sum32()) % int32(n)
	if partition < 0 {
		partition = -partition
	}
	return int(partition)
}
