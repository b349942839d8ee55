package kafka

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// producer writes records to Kafka in their order, and refuses only those that fail alone.
//
// Kafka refuses whole batches, and the library then fails all records that it has for the
// partition. To send them again without being overtaken, each topic has one batch in flight at a
// time. A batch that is refused is sent again in smaller ones.
type producer struct {
	cfg  *Config
	cl   *kgo.Client
	fail func(error)   // stops the bridge, which leaves the remaining messages in its session
	stop chan struct{} // closed to end the lingering

	// handing is held while a batch is handed to the library; see OnBrokerRead.
	handing sync.RWMutex
	writers sync.WaitGroup

	mu     sync.Mutex // guards queues, and their fields records and busy
	queues map[string]*queue
}

// record is a record that waits to be written.
type record struct {
	*kgo.Record
	// templated says that the topic depends on the message, and so on what a client has sent.
	templated bool
	queued    time.Time
	// rule is the index of the Out that has made the record.
	rule int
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
	// maxRecords is halved to find an invalid record. It begins with 1, because the library
	// queues records for a topic that it does not know yet where OnBrokerRead has no effect.
	maxRecords  int
	deniedUntil time.Time
	denial      error // the answer that has set deniedUntil
}

const (
	// maxIdleQueues limits the topics whose batch sizes are remembered.
	maxIdleQueues = 1024
	// deniedFor is how long records for a templated topic are refused without asking Kafka again.
	deniedFor = 5 * time.Second
)

func newProducer(cfg *Config, log *slog.Logger, fail func(error)) (p *producer, err error) {
	p = &producer{
		cfg: cfg, fail: fail, stop: make(chan struct{}), queues: make(map[string]*queue),
	}
	opts := append(cfg.connection(log), cfg.producing()...)
	p.cl, err = kgo.NewClient(append(opts, kgo.WithHooks(p))...)
	if err != nil {
		return nil, fmt.Errorf("kafka: %w", err)
	}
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
	closeClient := sync.OnceFunc(p.cl.Close) // this fails the records, which ends the writers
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
		p.queues[r.Topic] = q
	}
	q.records = append(q.records, r)
	if !q.busy {
		q.busy = true
		p.writers.Go(func() { p.write(q) })
	}
}

// write writes the records of a queue until it is empty, or the bridge fails.
func (p *producer) write(q *queue) {
	for batch := p.next(q); batch != nil; batch = p.next(q) {
		if time.Now().Before(q.deniedUntil) && batch[0].templated {
			p.finish(q, 1, q.denial)
			continue
		}
		if err := p.send(q, batch); err != nil {
			p.fail(fmt.Errorf("kafka: write to topic %q: %w", q.topic, err))
			return
		}
	}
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
	var answers sync.WaitGroup
	answers.Add(len(batch))
	p.handing.Lock()
	for i, r := range batch {
		// Produce does not block, because its buffer has no limit. The context of the bridge is
		// not used: a cancelled record may have been written although later ones were not.
		p.cl.Produce(context.Background(), r.Record, func(_ *kgo.Record, err error) {
			errs[i] = err
			answers.Done()
		})
	}
	p.handing.Unlock()
	answers.Wait()
	return errs
}

// send sends the batch at the start of a queue. Records that must be sent again stay there. It
// returns an error if the bridge cannot continue.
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
	waiting := len(q.records) - len(written)
	p.mu.Unlock()
	p.finish(q, len(written), nil)

	refused := 1
	tooLarge := isAny(err, kerr.MessageTooLarge, kerr.RecordListTooLarge)
	switch {
	case err == nil:
		q.maxRecords = min(8*q.maxRecords, p.inTime(len(batch), time.Since(began)))
		return nil
	case isAny(err, kerr.InvalidTopicException, kerr.UnknownTopicOrPartition):
		refused = waiting
		q.maxRecords = 1
		q.deniedUntil = time.Now().Add(deniedFor)
		q.denial = err
	case errors.Is(err, kerr.TopicAuthorizationFailed) && failed[0].templated:
		q.deniedUntil = time.Now().Add(deniedFor)
		q.denial = err
	case !tooLarge && !isAny(err, recordErrors...):
		return err // also UnknownTopicID: only a new client can use a topic that was created again
	case len(batch) > 1 && tooLarge:
		q.maxBytes = bytes / 2
		return nil
	case len(batch) > 1:
		q.maxRecords = len(batch) / 2
		return nil
	}
	p.finish(q, refused, err)
	return nil
}

// recordErrors are the answers that a record may have caused, apart from its size.
var recordErrors = []error{
	kerr.InvalidRecord, kerr.CorruptMessage, kerr.InvalidTimestamp, kerr.PolicyViolation,
	kerr.UnknownServerError,
}

// inTime returns how many records Kafka is sure to take within half of the timeout, if n of them
// took some time. The library would repeat a batch that is too slow for ever, without splitting it.
func (p *producer) inTime(n int, took time.Duration) int {
	fit := float64(n) * float64(p.cfg.Timeout/2) / float64(max(took, 1))
	return int(min(max(fit, 1), 1<<16))
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
