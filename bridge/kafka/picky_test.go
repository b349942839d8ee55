package kafka_test

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// picky makes a simulated Kafka refuse records, or take a sixtieth of the timeout for each.
type picky struct {
	prefix atomic.Pointer[string]
	slow   atomic.Bool
}

func (p *picky) refuse(_ testing.TB, prefix string) (mend func()) {
	p.prefix.Store(&prefix)
	return func() { p.prefix.Store(nil) }
}

// answer returns nil if the records of a request are to be written. They are not compressed.
func (p *picky) answer(c *kfake.Cluster, req *kmsg.ProduceRequest) kmsg.Response {
	var refusal *kerr.Error
	var took time.Duration
	timeout := time.Duration(req.TimeoutMillis) * time.Millisecond
	for _, topic := range req.Topics {
		for _, part := range topic.Partitions {
			var batch kmsg.RecordBatch
			if batch.ReadFrom(part.Records) != nil {
				continue
			}
			took += time.Duration(batch.NumRecords) * timeout / 60
			if prefix := p.prefix.Load(); prefix != nil && bytes.Contains(batch.Records, []byte(*prefix)) {
				refusal = kerr.InvalidRecord
			}
		}
	}
	if p.slow.Load() {
		c.SleepControl(func() { time.Sleep(min(took, timeout)) })
		if took > timeout {
			refusal = kerr.RequestTimedOut
		}
	}
	if refusal == nil {
		return nil
	}
	resp := req.ResponseKind().(*kmsg.ProduceResponse)
	for _, topic := range req.Topics {
		answer := kmsg.ProduceResponseTopic{Topic: topic.Topic, TopicID: topic.TopicID}
		for _, part := range topic.Partitions {
			answer.Partitions = append(answer.Partitions,
				kmsg.ProduceResponseTopicPartition{Partition: part.Partition, ErrorCode: refusal.Code})
		}
		resp.Topics = append(resp.Topics, answer)
	}
	return resp
}
