//go:build linux

package load

import (
	"context"
	"fmt"
	"strconv"
	"time"
)

// Returning leaves persistent sessions with one subscription each at the broker. Then it measures
// how each client returns with a will at the next address, and how all of them disconnect again.
func Returning(ctx context.Context, cfg Config) (*Report, error) {
	n := cfg.Subscribers
	cfg.Persistent = true
	cfg.Subscribe = true
	cfg.Will = true
	cfg.QoS = 1
	cfg.KeepAlive = 0
	cfg.Settle = max(cfg.Settle, time.Second/2)
	rep := &Report{Title: fmt.Sprintf("returning: %d clients move their sessions", n)}
	rep.describe(&cfg)
	_, err := run(ctx, cfg, func(r *runner) error {
		r.absent = true
		for i := range n {
			r.newSubscriber(i, 0, 0, cfg.Topic+"/"+r.id+"/"+strconv.Itoa(i))
		}
		if err := r.connect(r.all); err != nil {
			return err
		}
		if !r.until(stallTime, func() bool { return r.subacks == n }) {
			return fmt.Errorf("%d of %d subscriptions acknowledged", r.subacks, n)
		}
		r.settle()

		r.absent = false
		r.cfg.Subscribe = false
		r.all = nil
		for i := range n {
			r.newSubscriber(i, 0, 0).addr = cfg.Sub[(i+1)%len(cfg.Sub)]
		}
		r.usage.start()
		if err := r.connect(r.all); err != nil {
			return err
		}
		for _, c := range r.all {
			c.leave()
		}
		r.settle()
		r.usage.stop()
		rep.broker(&r.usage, uint64(n), "return")
		return nil
	})
	return rep, err
}
