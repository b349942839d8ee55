//go:build linux

package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
)

// bystanderRate is how many messages a bystander sends in a second.
const bystanderRate = 500

// startBystander starts a pair of clients that exchange small messages on a thread of their own.
// stop ends them, and adds their latency to a report.
func startBystander(ctx context.Context, cfg Config) (stop func(*Report) error) {
	cfg.Size, cfg.Rate, cfg.E2E, cfg.PIDs = 64, bystanderRate, 0, nil
	cfg.Window, cfg.Batch = bystanderRate, bystanderRate
	ctx, cancel := context.WithCancel(ctx)
	started := make(chan struct{})
	signal := sync.OnceFunc(func() { close(started) })
	var pair *runner
	var failure error
	var wg sync.WaitGroup
	wg.Go(func() {
		defer signal()
		pair, failure = run(ctx, cfg, func(r *runner) error { return r.standBy(signal) })
	})
	<-started
	return func(rep *Report) error {
		cancel()
		wg.Wait()
		if failure != nil && !errors.Is(failure, context.Canceled) {
			return fmt.Errorf("the bystander has failed: %w", failure)
		}
		rep.quantiles("bystander_", &pair.latency, "latency of the bystander µs")
		return nil
	}
}

// standBy connects one pair, calls ready, and then publishes until the run ends, or the broker has
// been silent for stallTime.
func (r *runner) standBy(ready func()) error {
	topic := fmt.Sprintf("%s/%s/bystander", r.cfg.Topic, r.id)
	r.subs = append(r.subs, r.newSubscriber(0, 0, 1, topic))
	r.publishers = append(r.publishers, r.newPublisher(0, topic))
	r.fan = 1
	if err := r.connectAll(); err != nil {
		return err
	}
	if err := r.subscribe(r.subs); err != nil {
		return err
	}
	ready()
	err := r.publish(0, r.cfg.Timeout)
	// Otherwise a broker that delays all messages until the end would have no latency.
	for n := r.delivered; n < r.sched; n++ {
		r.latency.Record(r.loop.Now - r.dueAt(n))
	}
	return cmp.Or(r.reason, err)
}
