//go:build linux

package load

import (
	"context"
	"fmt"
	"strconv"
)

// Sessions leaves persistent sessions with one subscription each at the broker, and measures their
// memory. Then it publishes to a sample of them, whose clients come back for their messages.
func Sessions(ctx context.Context, cfg Config) (*Report, error) {
	const sample = 100
	n := cfg.Subscribers
	cfg.Persistent = true
	cfg.Subscribe = true
	cfg.QoS = 1
	cfg.KeepAlive = 0
	rep := &Report{Title: fmt.Sprintf("sessions: %d absent sessions with one subscription each", n)}
	rep.describe(&cfg)
	_, err := run(ctx, cfg, func(r *runner) error {
		base := fmt.Sprintf("%s/%s/sessions/", cfg.Topic, r.id)
		r.usage.start()
		began := r.loop.Tick()
		r.absent = true
		for i := range n {
			r.newSubscriber(i, 0, 0, base+strconv.Itoa(i))
		}
		if err := r.connect(r.all); err != nil {
			return err
		}
		r.until(stallTime, func() bool { return r.subacks == n })
		if r.subacks-r.subRefused < n {
			return fmt.Errorf("%d of %d subscriptions granted", r.subacks-r.subRefused, n)
		}
		rep.add("sessions/s", rate(uint64(n), r.lastSuback-began), "sessions per second")
		r.settle()
		r.usage.stop()
		rep.broker(&r.usage, uint64(n), "session")
		if len(cfg.PIDs) > 0 {
			rep.add("broker_bytes_per_session", perConn(r.usage.grown(), n*len(cfg.PIDs)),
				"RSS bytes per session, mean of the broker's processes")
		}

		r.absent = false
		r.cfg.Subscribe = false
		r.all = nil
		count := min(n, sample)
		p := r.newPublisher(0, base)
		p.topic = func(b []byte, seq uint32) []byte {
			return strconv.AppendInt(append(b, base...), int64(int(seq)*(n/count)), 10)
		}
		r.publishers = []*publisher{p}
		r.shared = make([]tracker, 1)
		r.unordered = true
		if err := r.connect(r.all); err != nil {
			return err
		}
		if err := r.publish(uint32(count), 0); err != nil {
			return err
		}
		for i := range count {
			r.newSubscriber(i*(n/count), 0, 0)
		}
		if err := r.connect(r.all[1:]); err != nil {
			return err
		}
		r.quiet(func() bool { return r.delivered >= uint64(count) })
		rep.add("delivered", r.delivered, "sampled sessions that had their message")
		if r.delivered < uint64(count) {
			rep.failf("%d of %d sampled sessions had their message", r.delivered, count)
		}
		return nil
	})
	return rep, err
}
