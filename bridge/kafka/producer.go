package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/shoalmq/shoal/bridge/internal/delivery"
)

// producer writes records to Kafka in their order, and refuses only those that fail alone.
//
// Kafka refuses whole batches, and the library then fails all records that it has for the
// partition. To send them again without being overtaken, each topic has one batch in flight at a
// time. A batch that is refused is sent again in smaller ones.
type producer struct {
	*running
	cfg    *Config
	cl     *kgo.Client
	causes *causes
	fail   func(error)     // stops the bridge, which leaves the remaining messages in its session
	stop   chan struct{}   // closed to end the lingering and the pauses
	life   context.Context //nolint:containedctx // it ends with the client
	end    context.CancelFunc

	// handing is held while a batch is handed to the library; see OnBrokerRead.
	handing sync.RWMutex
	writers sync.WaitGroup

	mu     sync.Mutex // guards what follows, and the fields records and busy of the queues
	queues map[string]*queue
	topics map[string]knownTopic
	// missedAt is when a topic has last failed to appear; see impatientFor.
	missedAt time.Time
}

// record is a record that waits to be written.
type record struct {
	*kgo.Record
	queued time.Time
	// restamped says that the record has the time of sending, because Kafka has refused its own.
	restamped bool
	// rule is the index of the Out that has made the record.
	rule int
	// truncate is set for an event. It makes the record smaller, and returns false if it cannot.
	truncate func(cause error) bool
	// remainder is why Kafka has refused the whole record, if its message must still be kept.
	remainder error
	// done is called with nil when Kafka has the record, or with the reason why it is refused.
	done func(refusal error)
}

// size returns an upper bound for the bytes that the record adds to a batch.
func (r *record) size() int {
	const overhead = 32 // the lengths, the offset and the time
	n := overhead + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += 10 + len(h.Key) + len(h.Value)
	}
	return n
}

// queue has the records for one topic. The fields below busy belong to its writer.
type queue struct {
	topic   string
	records []*record
	busy    bool // a writer is running, or has stopped the bridge

	maxBytes int // of a batch; it is halved when Kafka finds a batch too large
	// maxRecords is halved to find an invalid record. It starts with 1, because the library queues
	// records for a topic that it does not know yet where OnBrokerRead has no effect.
	maxRecords  int
	deniedUntil time.Time
	denial      error // the answer that has set deniedUntil
	pauses      delivery.Backoff
}

const (
	// maxIdleQueues limits the topics whose batch sizes are remembered.
	maxIdleQueues = 1024
	// deniedFor is how long records for a missing or denied topic are refused without asking again.
	deniedFor = 2 * time.Second
	// overdue is the time after which a batch without a result is a problem, unless Config.Timeout
	// is shorter.
	overdue = 5 * time.Second
)

func newProducer(ctx context.Context, run *running, fail func(error)) (p *producer, err error) {
	p = &producer{
		running: run, cfg: &run.b.cfg, causes: &causes{log: run.h.Logger()}, fail: fail,
		stop: make(chan struct{}), queues: make(map[string]*queue),
		topics: make(map[string]knownTopic),
	}
	opts := append(p.cfg.connection(p.causes), p.cfg.producing()...)
	p.cl, err = kgo.NewClient(append(opts, kgo.WithHooks(p))...)
	if err != nil {
		return nil, fmt.Errorf("kafka: %w", err)
	}
	p.life, p.end = context.WithCancel(context.WithoutCancel(ctx))
	return p, nil
}

// OnBrokerRead implements kgo.HookBrokerRead. It delays a response until the library has the whole
// batch. Otherwise the start of a batch could fail, and its end could then be written.
func (p *producer) OnBrokerRead(kgo.BrokerMetadata, int16, int, time.Duration, time.Duration,
	error,
) {
	p.handing.RLock()
	p.handing.RUnlock() //nolint:gocritic,staticcheck // it only waits
}

// close waits up to timeout for the remaining records, and closes the client.
func (p *producer) close(timeout time.Duration) {
	close(p.stop)
	closeClient := sync.OnceFunc(func() {
		p.end()
		p.cl.Close() // this fails the records, which ends the writers
	})
	timer := time.AfterFunc(timeout, closeClient)
	p.writers.Wait()
	timer.Stop()
	closeClient()
}

// add queues a record. It must not be called concurrently with close.
func (p *producer) add(r *record) {
	r.queued = time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.queues[r.Topic]
	if q == nil {
		q = &queue{topic: r.Topic, maxBytes: p.cfg.BatchBytes, maxRecords: 1}
		q.pauses = delivery.Backoff{First: firstPause, Longest: longestPause}
		p.queues[r.Topic] = q
	}
	q.records = append(q.records, r)
	if !q.busy {
		q.busy = true
		p.writers.Go(func() { p.write(q) })
	}
}

// write writes the records of a queue until it is empty, or the bridge ends.
func (p *producer) write(q *queue) {
	part := "write " + q.topic
	for batch := p.next(q); batch != nil; batch = p.next(q) {
		if time.Now().Before(q.deniedUntil) {
			p.finish(q, len(batch), q.denial)
			continue
		}
		err := p.awaitTopic(q)
		if err == nil {
			err = p.send(q, batch)
		}
		// If the bridge has other topics, records must not wait for this one, because they would
		// fill the bridge. If it has none, waiting keeps their order.
		if kindOf(err) == delivery.Missing && !p.cfg.hasOneTopic() {
			q.deniedUntil = time.Now().Add(deniedFor)
			q.denial = err
			q.maxRecords = 1
			err = nil
		}
		if err == nil {
			q.pauses.Reset()
			p.recovered(part)
		} else if !p.backOff(q, err) {
			return
		}
	}
}

// backOff reports why a topic takes no records, and waits. It returns false if the bridge ends.
// The bridge is not restarted for one topic, because the others would get their records again.
func (p *producer) backOff(q *queue, err error) bool {
	if p.life.Err() != nil {
		return false
	}
	p.reportTopic(q.topic, err)
	q.maxRecords = 1
	select {
	case <-time.After(q.pauses.Next()):
		return true
	case <-p.stop:
		return false
	}
}

func (p *producer) reportTopic(topic string, err error) {
	p.report("write "+topic, fmt.Errorf("kafka acknowledges nothing for the topic %q: %w", topic, err))
}

// next returns the next batch, which stays in the queue. If there is none, it marks the queue as
// idle and returns nil.
func (p *producer) next(q *queue) []*record {
	for lingered := false; ; lingered = true {
		p.mu.Lock()
		n, bytes := 0, 0
		for ; n < min(len(q.records), q.maxRecords); n++ {
			bytes += q.records[n].size()
			if bytes > q.maxBytes && n > 0 {
				break
			}
		}
		if n == 0 {
			q.busy = false
			q.records = nil
			if len(p.queues) > maxIdleQueues {
				delete(p.queues, q.topic)
			}
			p.mu.Unlock()
			return nil
		}
		batch := slices.Clone(q.records[:n])
		full := n < len(q.records)
		p.mu.Unlock()
		wait := p.cfg.Linger - time.Since(batch[0].queued)
		if full || lingered || wait <= 0 {
			return batch
		}
		select {
		case <-time.After(wait):
		case <-p.stop:
		}
	}
}

// finish removes the first n records from a queue, and reports their result.
func (p *producer) finish(q *queue, n int, refusal error) {
	p.mu.Lock()
	first := q.records[:n]
	q.records = q.records[n:]
	p.mu.Unlock()
	for _, r := range first {
		r.done(refusal)
	}
	clear(first)
}

// produce sends a batch and waits for the results.
func (p *producer) produce(batch []*record) []error {
	errs := make([]error, len(batch))
	answered := make(chan struct{})
	var left atomic.Int64
	left.Store(int64(len(batch)))
	p.handing.Lock()
	for i, r := range batch {
		// Produce does not block, because its buffer has no limit. The context of the bridge is
		// not used: a cancelled record may have been written although later ones were not.
		p.cl.Produce(context.Background(), r.Record, func(_ *kgo.Record, err error) {
			errs[i] = err
			if left.Add(-1) == 0 {
				close(answered)
			}
		})
	}
	p.handing.Unlock()
	p.await(batch[0].Topic, answered)
	return errs
}

// await waits until a batch is answered. If that takes long, it tells the status why.
func (p *producer) await(topic string, answered <-chan struct{}) {
	tick := time.NewTicker(min(overdue, p.cfg.Timeout))
	defer tick.Stop()
	for {
		select {
		case <-answered:
			return
		case <-tick.C:
			p.reportTopic(topic, p.causes.ofBatch())
		}
	}
}

// send sends the batch at the start of a queue. Records that must be sent again stay there. It
// returns an error if the topic takes no records at present.
func (p *producer) send(q *queue, batch []*record) error {
	var written, failed []*record
	var err error
	bytes := 0
	began := time.Now()
	for i, e := range p.produce(batch) {
		bytes += batch[i].size()
		if e == nil {
			written = append(written, batch[i])
		} else {
			failed = append(failed, batch[i])
			err = e
		}
	}
	p.mu.Lock()
	copy(q.records, append(written, failed...)) // the failed ones are in other partitions, or later
	p.mu.Unlock()
	p.finish(q, len(written), nil)

	tooLarge := isAny(err, kerr.MessageTooLarge, kerr.RecordListTooLarge)
	switch {
	case err == nil:
		q.maxRecords = min(8*q.maxRecords, p.inTime(len(batch), time.Since(began)))
		return nil
	case errors.Is(err, kerr.UnknownTopicID):
		p.cl.PurgeTopicsFromProducing(q.topic) // the library keeps to the topic that was deleted
		p.doubtTopic(q.topic)
		return err
	case isMissing(err):
		p.doubtTopic(q.topic)
		return err
	case kindOf(err) != delivery.Refused:
		p.failWithoutProducerID()
		return err
	case errors.Is(err, kerr.InvalidTimestamp) && restamp(failed):
		return nil
	case len(batch) > 1 && tooLarge:
		q.maxBytes = bytes / 2
		return nil
	case len(batch) > 1:
		q.maxRecords = len(batch) / 2
		return nil
	case tooLarge && batch[0].truncate != nil && batch[0].truncate(err):
		return nil
	}
	p.finish(q, 1, err)
	return nil
}

// failWithoutProducerID stops the bridge if Kafka has refused the ID for idempotent writing,
// because the library never asks again.
func (p *producer) failWithoutProducerID() {
	ctx, cancel := context.WithTimeout(p.life, p.cfg.Timeout)
	defer cancel()
	_, _, err := p.cl.ProducerID(ctx)
	e, ok := errors.AsType[*kerr.Error](err)
	if ok && !e.Retriable && !errors.Is(e, kerr.SaslAuthenticationFailed) {
		p.fail(fmt.Errorf("kafka: get a producer ID: %w", err))
	}
}

// restamp gives records the present time, because a topic may limit their age. It returns false if
// all of them have had that already.
func restamp(records []*record) (changed bool) {
	for _, r := range records {
		changed = changed || !r.restamped
		r.restamped = true
		r.Timestamp = time.Now()
	}
	return changed
}

// kindOf says what an answer suggests about the records of a batch.
func kindOf(err error) delivery.Kind {
	switch {
	case isAny(err, kerr.UnknownTopicOrPartition, kerr.TopicAuthorizationFailed,
		kerr.InvalidTopicException, kerr.InvalidReplicationFactor):
		return delivery.Missing
	case isAny(err, recordErrors...):
		return delivery.Refused
	}
	return delivery.Unavailable
}

// recordErrors are the answers that a record may have caused.
var recordErrors = []error{
	kerr.InvalidRecord, kerr.CorruptMessage, kerr.InvalidTimestamp, kerr.PolicyViolation,
	kerr.UnknownServerError, kerr.MessageTooLarge, kerr.RecordListTooLarge,
}

// inTime returns how many records Kafka is sure to take within half of the timeout, if n of them
// took some time. The library would repeat a batch that is too slow forever, without splitting it.
func (p *producer) inTime(n int, took time.Duration) int {
	fit := float64(n) * float64(p.cfg.Timeout/2) / float64(max(took, 1))
	return int(min(max(fit, 1), 1<<16))
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
