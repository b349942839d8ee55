package kafka

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// metadataMaxAge is how soon a consumer finds a topic that was missing when it joined its group,
// such as one that is being created again. The library's default is five minutes.
const metadataMaxAge = 10 * time.Second

// runIn publishes the records that a consumer group reads. It processes one batch after another: it
// reads the next batch when all messages were accepted and the offsets are committed.
func (b *Bridge) runIn(ctx context.Context, h *shoal.BridgeHost, in *In) error {
	opts := append(b.cfg.connection(h.Logger()),
		kgo.ConsumerGroup(in.Group), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.MetadataMaxAge(metadataMaxAge))
	var cl *kgo.Client
	var ends offsets
	if !in.FromStart {
		opts = append(opts, kgo.AdjustFetchOffsetsFn(func(ctx context.Context,
			assigned map[string]map[int32]kgo.Offset,
		) (map[string]map[int32]kgo.Offset, error) {
			return assigned, commitStart(ctx, cl, in.Group, ends, assigned)
		}))
	}
	cl, err := kgo.NewClient(opts...)
	if err != nil {
		return fmt.Errorf("kafka: In %q: %w", in.Group, err)
	}
	defer cl.CloseAllowingRebalance()
	if !in.FromStart {
		// After an error, commitStart reads the ends when Kafka is reachable.
		ends, _ = endOffsets(ctx, cl, in.Topics)
	}
	cl.AddConsumeTopics(in.Topics...)            // the client joins the group now
	topic, _ := parseTemplate(in.Topic, inNames) // validate reports errors
	r := &incoming{b: b, h: h, in: in, topic: topic}
	for {
		fetches := cl.PollRecords(ctx, in.Batch)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		for _, e := range fetches.Errors() {
			if errors.Is(e.Err, kerr.UnknownTopicID) {
				// Only a new client can read a topic that was deleted and created again.
				return fmt.Errorf("kafka: read topic %q: %w", e.Topic, e.Err)
			}
			h.Logger().Warn("kafka: records cannot be read; the bridge keeps trying",
				"kafka_topic", e.Topic, "partition", e.Partition, "error", e.Err)
		}
		records := fetches.Records()
		if err := r.publish(ctx, records); err != nil {
			return err
		}
		if len(records) > 0 {
			if err := cl.CommitRecords(marked(ctx), records...); err != nil {
				// The records may be published again, as after a crash.
				h.Logger().Warn("kafka: offsets cannot be committed", "group", in.Group,
					"error", err)
			}
		}
		cl.AllowRebalance()
	}
}

// incoming publishes the records of one rule.
type incoming struct {
	b     *Bridge
	h     *shoal.BridgeHost
	in    *In
	topic template
}

// retryPause is the pause before messages that were not accepted are published again.
const retryPause = 500 * time.Millisecond

// publish returns when the broker has accepted all records in their order. If one is not accepted,
// it publishes this one and all later ones again.
func (r *incoming) publish(ctx context.Context, records []*kgo.Record) error {
	for len(records) > 0 {
		done, err := r.try(ctx, records)
		records = records[done:]
		if err == nil {
			continue
		}
		if errors.Is(err, shoal.ErrClosed) || ctx.Err() != nil {
			return err
		}
		r.h.Logger().Debug("kafka: the broker does not accept a record yet", "error", err)
		select {
		case <-time.After(retryPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// try publishes records and waits for all results. It returns the number of records before the
// first one that must be published again.
func (r *incoming) try(ctx context.Context, records []*kgo.Record) (done int, err error) {
	type outcome struct {
		i   int
		err error
	}
	outcomes := make(chan outcome, len(records))
	sent := 0
	first := len(records) // index of the first record that was not accepted
	for i, rec := range records {
		m, ok := r.message(rec)
		if !ok {
			continue
		}
		err = r.h.PublishAsync(ctx, m, func(err error) {
			outcomes <- outcome{i, err}
		})
		if err != nil {
			if permanent(err) {
				r.drop(rec, m.TopicName, err)
				err = nil
				continue
			}
			first = i
			break
		}
		sent++
	}
	for range sent {
		select {
		case o := <-outcomes:
			if o.err != nil && o.i < first {
				first, err = o.i, o.err
			}
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	return first, err
}

// permanent reports whether the broker will never accept the message.
func permanent(err error) bool {
	switch shoal.ReasonCodeOf(err, packets.Success) {
	case packets.TopicNameInvalid, packets.PacketTooLarge, packets.QoSNotSupported:
		return true
	}
	return false
}

func (r *incoming) drop(rec *kgo.Record, topicName string, why error) {
	r.h.Drop(topicName, r.in.QoS, shoal.DropRefused)
	r.h.Logger().Warn("kafka: a record cannot be published and is skipped",
		"kafka_topic", rec.Topic, "partition", rec.Partition,
		"offset", rec.Offset, "topic", topicName, "error", why)
}

// errOwnTopic refuses topics in which only the broker itself publishes.
var errOwnTopic = errors.New("topics that begin with $ are not for records from Kafka")

// message returns the message for a record, or false if the record is skipped.
func (r *incoming) message(rec *kgo.Record) (m shoal.Message, ok bool) {
	if headerOf(rec.Headers, headerBridge) == r.b.cfg.Name {
		return m, false // the bridge itself has written it
	}
	m = shoal.Message{Payload: rec.Value, QoS: r.in.QoS, Retain: r.in.Retain}
	m.TopicName = r.topic.fill(func(name string) string {
		switch name {
		case "topic":
			return rec.Topic
		case "key":
			return string(rec.Key)
		}
		header, _ := strings.CutPrefix(name, "header:")
		return headerOf(rec.Headers, header)
	})
	err := topics.ValidateName(m.TopicName)
	if err == nil && m.TopicName[0] == '$' {
		err = errOwnTopic
	}
	if err != nil {
		r.drop(rec, m.TopicName, err)
		return m, false
	}
	readHeaders(rec.Headers, &m.Properties)
	return m, true
}
