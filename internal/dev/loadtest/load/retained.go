//go:build linux

package load

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/shoalmq/shoal/internal/dev/loadtest/hist"
	"github.com/shoalmq/shoal/internal/testkit/wire"
)

// Retained stores many retained messages and then times their delivery to new
// subscribers of the whole tree.
func Retained(ctx context.Context, cfg Config) (*Report, error) {
	each := uint32((cfg.Count + cfg.Publishers - 1) / cfg.Publishers)
	cfg.Count = int(each) * cfg.Publishers
	rep := &Report{
		Title: fmt.Sprintf("retained: %d messages of %d bytes, %d subscribers, QoS %d, MQTT %s",
			cfg.Count, cfg.Size, cfg.Subscribers, cfg.QoS, versionName(cfg.Version)),
	}
	rep.describe(&cfg)
	rep.add("count", cfg.Count, "")
	_, err := run(ctx, cfg, func(r *runner) error {
		base := fmt.Sprintf("%s/%s/retained", cfg.Topic, r.id)
		topic := func(b []byte, publisher int, seq uint32) []byte {
			b = append(b, base...)
			b = append(b, '/')
			b = strconv.AppendInt(b, int64(publisher), 10)
			b = append(b, '/')
			b = strconv.AppendInt(b, int64(seq/100), 10)
			b = append(b, '/')
			return strconv.AppendInt(b, int64(seq%100), 10)
		}
		for i := range cfg.Publishers {
			p := r.newPublisher(i, base)
			p.retain = true
			p.topic = func(b []byte, seq uint32) []byte { return topic(b, i, seq) }
			r.publishers = append(r.publishers, p)
		}
		r.unordered = true
		if err := r.connectAll(); err != nil {
			return err
		}
		r.usage.start()
		if err := r.publish(each, 0); err != nil {
			return err
		}
		if err := r.barrier(); err != nil { // QoS 0 is not acknowledged
			return err
		}
		stored := r.loop.Now
		r.settle()
		r.usage.stop()
		rep.add("stored/s", rate(uint64(cfg.Count), stored-r.firstSend), "stored per second")
		if len(cfg.PIDs) > 0 {
			rep.add("broker_cpu_us_per_store", perUnit(r.usage.used(), uint64(cfg.Count)),
				"broker CPU µs per message stored")
			rep.add("broker_bytes_per_retained",
				round(float64(r.usage.grown())/float64(cfg.Count), 0),
				"broker RSS bytes per message")
		}

		var list []*client
		for i := range cfg.Subscribers {
			s := r.newSubscriber(i, 0, cfg.Publishers, base+"/#")
			r.subs = append(r.subs, s)
			list = append(list, &s.client)
		}
		if err := r.connect(list); err != nil {
			return err
		}
		r.usage.start()
		began := r.loop.Tick()
		want := uint64(cfg.Count) * uint64(len(r.subs))
		if err := r.subscribe(r.subs); err != nil {
			return err
		}
		r.quiet(func() bool { return r.delivered >= want })
		r.usage.stop()
		if r.err == nil {
			r.linger()
		}
		var first, whole hist.Hist
		for _, s := range r.subs {
			if s.got > 0 {
				first.Record(s.firstAt - began)
				whole.Record(s.lastAt - began)
			}
		}
		rep.add("delivered", r.delivered, "delivered")
		rep.add("lost", int64(want)-int64(r.delivered), "lost")
		rep.add("dup", r.dup, "duplicates")
		rep.add("seconds", round(float64(r.lastDelivery-began)/1e9, 3),
			"seconds, SUBSCRIBE to last delivery")
		rep.add("deliver/s", rate(r.delivered, r.lastDelivery-began), "delivered per second")
		rep.quantiles("first_", &first, "first message after, µs")
		rep.quantiles("whole_", &whole, "all messages after, µs")
		rep.broker(&r.usage, r.delivered, "msg")
		if r.delivered < want {
			rep.failf("%d of %d retained messages missing", want-r.delivered, want)
		}
		if r.disconnects > 0 {
			rep.failf("%d connections lost, the first: %v", r.disconnects, r.reason)
		}
		for _, s := range r.subs {
			s.leave()
		}
		for _, p := range r.publishers { // clean up
			for seq := range each {
				r.topicBuf = topic(r.topicBuf[:0], int(p.number), seq)
				r.scratch = appendMessage(r.scratch[:0], cfg.Version, r.topicBuf, 0, true, nil)
				p.write(r.scratch)
			}
		}
		return r.barrier()
	})
	return rep, err
}

// quiet waits for cond until nothing has been delivered for the drain time.
func (r *runner) quiet(cond func() bool) {
	before := r.delivered
	at := r.loop.Tick()
	r.until(0, func() bool {
		if r.delivered != before {
			before = r.delivered
			at = r.loop.Now
		}
		return cond() || r.loop.Now-at > int64(r.cfg.Drain)
	})
}

// barrier waits until the broker has answered a PINGREQ of every publisher, and
// so has read all that they sent.
func (r *runner) barrier() error {
	if r.err != nil {
		return r.err
	}
	r.pongs = 0
	want := 0
	for _, p := range r.publishers {
		if p.state == ready {
			p.write([]byte{wire.PINGREQ, 0})
			want++
		}
	}
	if !r.until(30*time.Second, func() bool { return r.pongs >= want }) && r.err == nil {
		return fmt.Errorf("%d of %d PINGREQs answered in 30s", r.pongs, want)
	}
	return r.err
}
