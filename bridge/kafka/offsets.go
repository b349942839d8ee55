package kafka

import (
	"cmp"
	"context"
	"errors"
	"maps"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// offsets has an offset for partitions, by topic.
type offsets map[string]map[int32]int64

// topicID changes when a topic is deleted and created again. It is zero before Kafka 2.8.
type topicID = [16]byte

// topicState is what Kafka says about a topic.
type topicState struct {
	id         topicID
	partitions []int32
	err        error // why the topic cannot be used at present
	// offsets has the result of listOffsets for each partition, unless there is an error.
	offsets map[int32]int64
}

// describe asks Kafka about topics. With create, Kafka may create those that are missing.
func describe(ctx context.Context, cl *kgo.Client, topics []string, create bool,
) (map[string]topicState, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = create
	states := make(map[string]topicState)
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
		states[name] = topicState{err: errors.New("the answer of Kafka omits the topic")}
	}
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		s := topicState{id: t.TopicID, err: kerr.ErrorForCode(t.ErrorCode)}
		for _, p := range t.Partitions {
			s.partitions = append(s.partitions, p.Partition)
		}
		states[*t.Topic] = s
	}
	return states, nil
}

// The timestamps that stand for the two ends of a partition.
const (
	atEnd   = -1
	atStart = -2
)

// listOffsets asks the leaders for one end of each partition, and returns states with the results.
// An open transaction counts as beyond the end. A topic of which one leader does not answer gets
// an error, so that it does not delay the others.
func listOffsets(ctx context.Context, cl *kgo.Client, states map[string]topicState, at int64,
) map[string]topicState {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = 1 // read committed
	listed := maps.Clone(states)
	for name, s := range states {
		if s.err != nil {
			continue
		}
		topic := kmsg.ListOffsetsRequestTopic{Topic: name}
		for _, p := range s.partitions {
			partition := kmsg.NewListOffsetsRequestTopicPartition()
			partition.Partition = p
			partition.Timestamp = at
			topic.Partitions = append(topic.Partitions, partition)
		}
		req.Topics = append(req.Topics, topic)
		s.offsets = make(map[int32]int64)
		listed[name] = s
	}
	if len(req.Topics) == 0 {
		return listed
	}
	var failed error
	for _, shard := range cl.RequestSharded(ctx, req) { // each leader answers for its partitions
		if shard.Err != nil {
			failed = shard.Err
			continue
		}
		resp := shard.Resp.(*kmsg.ListOffsetsResponse) //nolint:forcetypeassert // the kind of req
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode != 0 {
					failed = kerr.ErrorForCode(p.ErrorCode)
				} else if found := listed[t.Topic].offsets; found != nil {
					found[p.Partition] = p.Offset
				}
			}
		}
	}
	for name, s := range listed {
		if s.err == nil && len(s.offsets) < len(s.partitions) {
			s.err = cmp.Or(failed, error(kerr.LeaderNotAvailable))
			listed[name] = s
		}
	}
	return listed
}

// isMissing reports whether err says that a topic does not exist.
func isMissing(err error) bool { return errors.Is(err, kerr.UnknownTopicOrPartition) }
