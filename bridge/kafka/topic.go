package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// The producer asks for a topic itself before it writes there. The library would wait for a missing
// topic without telling why, and with AcksNone it would write before the leaders take records.

const (
	// creationTime is how long a missing topic is waited for, because Kafka gives the same answer
	// while it creates one. Config.Timeout may shorten it.
	creationTime = 5 * time.Second
	// impatientFor is how long no topic is waited for after one has not appeared. Otherwise a
	// client that uses new topics all the time would fill the bridge.
	impatientFor = time.Minute
)

// awaitTopic returns when the topic of a queue takes records, or with the reason why it does not.
func (p *producer) awaitTopic(q *queue) error {
	p.mu.Lock()
	known, seen := p.topics[q.topic]
	patient := time.Since(p.missedAt) > impatientFor
	p.mu.Unlock()
	if known.usable {
		return nil
	}
	pauses := delivery.Backoff{First: 50 * time.Millisecond, Longest: 500 * time.Millisecond}
	deadline := time.Now().Add(min(creationTime, p.cfg.Timeout))
	s := p.askForTopic(q.topic)
	for isComing(s.err) && patient && time.Now().Before(deadline) {
		if !syncx.Sleep(p.life, pauses.Next()) {
			break
		}
		s = p.askForTopic(q.topic)
	}
	if s.err == nil && seen && s.id != known.id {
		p.cl.PurgeTopicsFromProducing(q.topic) // the library keeps to the topic that was deleted
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.err == nil {
		p.topics[q.topic] = knownTopic{id: s.id, usable: true}
	} else if isMissing(s.err) && patient {
		p.missedAt = time.Now()
	}
	return s.err
}

// isComing reports whether Kafka gives this answer while it creates a topic.
func isComing(err error) bool {
	return isAny(err, kerr.UnknownTopicOrPartition, kerr.LeaderNotAvailable,
		kerr.NotLeaderForPartition)
}

func (p *producer) askForTopic(topic string) topicState {
	ctx, cancel := context.WithTimeout(p.life, p.cfg.Timeout)
	defer cancel()
	states, err := describe(ctx, p.cl, []string{topic}, p.cfg.CreateTopics)
	if err != nil {
		return topicState{err: p.causes.explain(err)}
	}
	if p.cfg.Acks != AcksNone || states[topic].err != nil {
		return states[topic]
	}
	s := listOffsets(ctx, p.cl, states, atEnd)[topic] // a leader that answers also takes records
	if isMissing(s.err) {
		s.err = kerr.LeaderNotAvailable // the topic exists, and its leader has yet to learn that
	}
	s.err = p.causes.explain(s.err)
	return s
}

// knownTopic is a topic for which the library has got records. It never forgets one either.
type knownTopic struct {
	id     topicID
	usable bool
}

// doubtTopic makes awaitTopic ask for a topic again.
func (p *producer) doubtTopic(topic string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.topics[topic] = knownTopic{id: p.topics[topic].id}
}
