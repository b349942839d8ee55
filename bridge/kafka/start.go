package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group that starts with new records must commit where it starts. Otherwise it would start at the
// end again after a restart, and miss what was written in between.

// startMark is the metadata of all commits. It says that the start of the topic was committed, so
// that a partition without an offset was added later. Earlier versions did not write it.
const startMark = "shoal"

// marked returns a context with which commits get the startMark.
func marked(ctx context.Context) context.Context {
	return kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
		for _, topic := range req.Topics {
			for i := range topic.Partitions {
				topic.Partitions[i].Metadata = new(startMark)
			}
		}
		return nil
	})
}

// starts has the ends that the topics of a rule had when the bridge first saw them. A new group
// starts there. All methods may be called concurrently.
type starts struct {
	mu    sync.Mutex
	first map[string]topicState
}

// observe returns the present ends of topics, and notes those that it sees for the first time.
func (s *starts) observe(ctx context.Context, cl *kgo.Client, topics []string,
) (map[string]topicState, error) {
	states, err := describe(ctx, cl, topics, false)
	if err != nil {
		return nil, err
	}
	ends := listOffsets(ctx, cl, states, atEnd)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.first == nil {
		s.first = make(map[string]topicState)
	}
	for name, end := range ends {
		if _, seen := s.first[name]; !seen && (end.err == nil || isMissing(states[name].err)) {
			s.first[name] = end
		}
	}
	return ends, nil
}

// of returns where a new group starts in a topic. It returns nil, which stands for the oldest
// record, if the topic was created after the bridge first asked for it.
func (s *starts) of(topic string, id topicID) map[int32]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if first := s.first[topic]; first.id == id {
		return first.offsets
	}
	return nil
}

// commitStart is called when partitions are assigned. For topics that are new to the group, it
// commits their starts, and changes assigned to start there. Other partitions without an offset are
// younger than the group, and are read from their start.
func commitStart(ctx context.Context, cl *kgo.Client, group string, starts *starts,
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
		now, err := starts.observe(ctx, cl, []string{topic})
		if err := cmp.Or(err, now[topic].err); err != nil {
			return fmt.Errorf("the end of the topic %q cannot be read: %w", topic, err)
		}
		end := starts.of(topic, now[topic].id)
		// All partitions are committed, including those of other members, which may fail before
		// they do so.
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
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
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
