package kafka

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group that begins with new records must commit where it begins. Otherwise it would begin at the
// end again after a restart, and miss what was written in between.

// startMark is the metadata of all commits. It says that the start of the topic was committed, so
// that a partition without an offset was added later. Earlier versions did not write it.
const startMark = "shoal"

// marked returns a context with which commits get the startMark.
func marked(ctx context.Context) context.Context {
	return kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
		for _, topic := range req.Topics {
			for i := range topic.Partitions {
				topic.Partitions[i].Metadata = kmsg.StringPtr(startMark)
			}
		}
		return nil
	})
}

// offsets has an offset for partitions, by topic.
type offsets map[string]map[int32]int64

// endOffsets returns the ends of the partitions of topics. A topic that does not exist has no
// partitions. A topic whose ends cannot be read now is omitted, so that it does not delay the
// others.
func endOffsets(ctx context.Context, cl *kgo.Client, topics []string) (offsets, error) {
	ask := kmsg.NewPtrMetadataRequest()
	for _, name := range topics {
		ask.Topics = append(ask.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	metadata, err := ask.RequestWith(ctx, cl)
	if err != nil {
		return nil, err
	}
	ends := make(offsets)
	list := kmsg.NewPtrListOffsetsRequest()
	for _, t := range metadata.Topics {
		if t.ErrorCode == kerr.UnknownTopicOrPartition.Code {
			ends[*t.Topic] = nil
		}
		if t.ErrorCode != 0 {
			continue
		}
		topic := kmsg.ListOffsetsRequestTopic{Topic: *t.Topic}
		for _, p := range t.Partitions {
			partition := kmsg.NewListOffsetsRequestTopicPartition()
			partition.Partition = p.Partition
			partition.Timestamp = -1 // the end
			topic.Partitions = append(topic.Partitions, partition)
		}
		list.Topics = append(list.Topics, topic)
	}
	if len(list.Topics) == 0 {
		return ends, nil
	}
	listed, err := list.RequestWith(ctx, cl)
	if err != nil {
		return nil, err
	}
	for _, t := range listed.Topics {
		if ends[t.Topic] == nil { // each leader answers for its own partitions
			ends[t.Topic] = make(map[int32]int64)
		}
		for _, p := range t.Partitions {
			if p.ErrorCode == 0 {
				ends[t.Topic][p.Partition] = p.Offset
			}
		}
	}
	for _, t := range list.Topics {
		if len(ends[t.Topic]) < len(t.Partitions) {
			delete(ends, t.Topic)
		}
	}
	return ends, nil
}

// commitStart is called when partitions are assigned. For topics that are new to the group, it
// commits ends, the ends at the start of the bridge, and changes assigned to begin there. Other
// partitions without an offset are younger than the group, and are read from their start.
func commitStart(ctx context.Context, cl *kgo.Client, group string, ends offsets,
	assigned map[string]map[int32]kgo.Offset,
) error {
	committed, started, err := committedOffsets(ctx, cl, group)
	if err != nil {
		return err
	}
	commits := make(map[string]map[int32]kgo.EpochOffset)
	for topic, partitions := range assigned {
		complete := true
		for p := range partitions {
			at, ok := committed[topic][p]
			complete = complete && ok
			if ok && partitions[p].EpochOffset().Offset < 0 {
				partitions[p] = kgo.NewOffset().At(at) // another member has just committed it
			}
		}
		if started[topic] || complete {
			continue
		}
		end, known := ends[topic]
		if !known { // it could not be read at the start
			now, err := endOffsets(ctx, cl, []string{topic})
			if err != nil {
				return err
			}
			end, known = now[topic]
			if !known {
				return fmt.Errorf("kafka: the end of topic %q cannot be read", topic)
			}
		}
		// All partitions are committed, also those of other members, which may fail before they
		// do so.
		start := make(map[int32]kgo.EpochOffset)
		for p := range partitions {
			start[p] = kgo.EpochOffset{Epoch: -1}
		}
		for p, at := range end {
			start[p] = kgo.EpochOffset{Epoch: -1, Offset: at}
		}
		for p := range committed[topic] {
			delete(start, p)
		}
		for p, at := range start {
			if _, mine := partitions[p]; mine {
				partitions[p] = kgo.NewOffset().At(at.Offset)
			}
			commits[topic] = start
		}
	}
	if len(commits) == 0 {
		return nil
	}
	cl.CommitOffsetsSync(marked(ctx), commits, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest,
		resp *kmsg.OffsetCommitResponse, failed error,
	) {
		err = failed
		if err != nil {
			return
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode != kerr.TopicAuthorizationFailed.Code {
					err = errors.Join(err, kerr.ErrorForCode(p.ErrorCode))
				}
			}
		}
	})
	return err
}

// committedOffsets returns all offsets of a group, and the topics that have the startMark.
func committedOffsets(ctx context.Context, cl *kgo.Client,
	group string,
) (committed offsets, started map[string]bool, err error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = group
	resp, err := req.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, nil, err
	}
	committed = make(offsets)
	started = make(map[string]bool)
	for _, t := range resp.Topics {
		committed[t.Topic] = make(map[int32]int64)
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return nil, nil, err
			}
			if p.Offset >= 0 {
				committed[t.Topic][p.Partition] = p.Offset
				started[t.Topic] = started[t.Topic] || p.Metadata != nil && *p.Metadata == startMark
			}
		}
	}
	return committed, started, nil
}
