package kafka

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// The library waits in silence while it cannot reach Kafka, or a topic is missing. So the reader
// also asks for its topics at intervals, which gives it Kafka's errors and its lag.

const (
	checkInterval = 2 * time.Second
	// failureTime is how long an error of the consumer counts. The library repeats a lasting one
	// sooner.
	failureTime = 12 * time.Second
)

// failures has the recent errors of a consumer by topic, and those of its group under "".
type failures struct {
	mu   sync.Mutex
	last map[string]failure
}

type failure struct {
	err error
	at  time.Time
}

func (f *failures) add(topic string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.last == nil {
		f.last = make(map[string]failure)
	}
	f.last[topic] = failure{err, time.Now()}
}

// of returns the latest error that concerns a topic, or nil.
func (f *failures) of(topic string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	latest := f.last[topic]
	if group := f.last[""]; group.at.After(latest.at) {
		latest = group
	}
	if time.Since(latest.at) > failureTime {
		return nil
	}
	return latest.err
}

// watch calls check at intervals, until that fails, the node must hand over, or ctx ends.
func (r *reader) watch(ctx context.Context, cl *kgo.Client, ids map[string]topicID) error {
	for syncx.Sleep(ctx, checkInterval) {
		if err := r.check(ctx, cl, ids); err != nil {
			return err
		}
		r.expireLoss()
		if r.mustHandOver(ctx, cl) {
			return errHandOver
		}
	}
	return ctx.Err()
}

// check updates the status. It returns errDeleted if a topic no longer has its ID in ids.
func (r *reader) check(ctx context.Context, cl *kgo.Client, ids map[string]topicID) error {
	asking, cancel := context.WithTimeout(ctx, r.b.cfg.Timeout)
	defer cancel()
	ends, err := r.starts.observe(asking, cl, r.in.Topics)
	for name, s := range ends {
		if s.err != nil {
			continue
		}
		if id, known := ids[name]; known && id != s.id {
			return errDeleted
		}
		ids[name] = s.id
	}
	if err == nil {
		err = r.measureLag(asking, cl, ends)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	part := "read " + r.in.Group
	var unread []string
	var cause error
	for _, name := range r.in.Topics {
		e := r.causes.explain(cmp.Or(ends[name].err, err, r.failures.of(name)))
		if e != nil && (cause == nil || e.Error() == cause.Error()) {
			cause = e
			unread = append(unread, strconv.Quote(name))
		}
	}
	if cause == nil {
		r.recovered(part)
		return nil
	}
	lag := ""
	if err == nil && r.lag.Load() > 0 {
		lag = fmt.Sprintf(", lag %d", r.lag.Load())
	}
	r.report(part, fmt.Errorf("kafka cannot be read (topic %s, group %q%s): %w",
		strings.Join(unread, ", "), r.in.Group, lag, cause))
	return nil
}

// measureLag counts the offsets between the commits of the group and the ends of its partitions.
func (r *reader) measureLag(ctx context.Context, cl *kgo.Client, ends map[string]topicState) error {
	committed, _, err := committedOffsets(ctx, cl, r.in.Group)
	if err != nil {
		return err
	}
	var lag int64
	for name, oldest := range listOffsets(ctx, cl, ends, atStart) {
		if oldest.err != nil {
			continue
		}
		for p, end := range ends[name].offsets {
			at, ok := committed[name][p]
			if !ok && !r.in.FromStart {
				at = r.starts.of(name, oldest.id)[p]
			}
			lag += max(end-max(at, oldest.offsets[p]), 0)
		}
	}
	r.h.SetLag(r.totalLag.Add(lag - r.lag.Swap(lag)))
	return nil
}
