//go:build linux

package load

import (
	"context"
	"fmt"
	"strconv"
	"time"
)

// subsTopics names the topics and filters of the subs scenario. Every topic
// matches exactly one filter.
type subsTopics struct {
	base     string
	filters  int // per client
	wildcard string
}

func (t *subsTopics) appendTopic(b []byte, client, filter int) []byte {
	b = append(b, t.base...)
	b = append(b, "/c"...)
	b = strconv.AppendInt(b, int64(client), 10)
	b = append(b, "/g/f"...)
	return strconv.AppendInt(b, int64(filter), 10)
}

func (t *subsTopics) filter(client, filter int) string {
	kind := t.wildcard
	if kind == "mix" {
		kind = [...]string{"none", "plus", "hash"}[filter%3]
	}
	switch kind {
	case "plus":
		return fmt.Sprintf("%s/c%d/+/f%d", t.base, client, filter)
	case "hash":
		return fmt.Sprintf("%s/c%d/g/f%d/#", t.base, client, filter)
	}
	return string(t.appendTopic(nil, client, filter))
}

// Subs subscribes many distinct filters, then publishes to topics spread over
// them, each of which has one subscriber.
func Subs(ctx context.Context, cfg Config) (*Report, error) {
	total := cfg.Subscribers * cfg.Filters
	rep := &Report{
		Title: fmt.Sprintf(
			"subs: %d clients with %d filters each (wildcards: %s), %d per SUBSCRIBE, QoS %d, MQTT %s",
			cfg.Subscribers,
			cfg.Filters,
			cfg.Wildcard,
			cfg.PerPacket,
			cfg.QoS,
			versionName(cfg.Version),
		),
	}
	rep.describe(&cfg)
	rep.add("filters", total, "")
	run, err := run(ctx, cfg, func(r *runner) error {
		topics := &subsTopics{fmt.Sprintf("%s/%s/subs", cfg.Topic, r.id), cfg.Filters, cfg.Wildcard}
		for i := range cfg.Subscribers {
			s := r.newSubscriber(i, 0, 0)
			s.total = cfg.Filters
			s.filters = func(k int) string { return topics.filter(i, k) }
			r.subs = append(r.subs, s)
		}
		probing := false
		for i := range cfg.Publishers {
			p := r.newPublisher(i, topics.base)
			p.topic = func(b []byte, seq uint32) []byte {
				if probing { // the filters that were subscribed last
					return topics.appendTopic(b, int(seq)%cfg.Subscribers, cfg.Filters-1)
				}
				k := int((uint64(seq)*2654435761 + uint64(i)*7919) % uint64(total))
				return topics.appendTopic(b, k%cfg.Subscribers, k/cfg.Subscribers)
			}
			r.publishers = append(r.publishers, p)
		}
		r.shared = make([]tracker, cfg.Publishers)
		r.unordered = true
		r.fan = 1
		if err := r.connectAll(); err != nil {
			return err
		}
		r.usage.start()
		began := r.loop.Tick()
		err := r.subscribe(r.subs)
		r.usage.stop()
		rep.add("subacks", r.subacks, "subscriptions acknowledged")
		rep.add("seconds_sub", round(float64(r.lastSuback-began)/1e9, 3), "seconds to subscribe")
		rep.add("suback/s", rate(uint64(r.subacks), r.lastSuback-began), "subscriptions per second")
		rep.quantiles("suback_", &r.subLatency, "SUBACK latency µs")
		rep.broker(&r.usage, uint64(r.subacks), "sub")
		if err != nil {
			return err
		}
		if cfg.Publishers > 0 && cfg.Probe {
			probing = true
			took, err := r.visible()
			probing = false
			if err != nil {
				return err
			}
			rep.add("visible_ms", round(took.Seconds()*1e3, 1),
				"ms from the last SUBACK until the last subscriptions work")
		}
		r.settle()
		if len(cfg.PIDs) > 0 {
			r.usage.stop()
			rep.add("broker_bytes_per_sub", round(float64(r.usage.grown())/float64(total), 0),
				"broker RSS bytes per subscription")
		}
		if cfg.Publishers == 0 || cfg.Messages == 0 && cfg.Duration == 0 {
			return nil
		}
		if cfg.Warmup > 0 {
			if err := r.publish(0, cfg.Warmup); err != nil {
				return err
			}
		}
		r.usage.start()
		err = r.publish(cfg.Messages, cfg.Duration)
		r.usage.stop()
		if err == nil {
			r.linger()
		}
		rep.traffic(r)
		return err
	})
	if run != nil && run.disconnects > 0 && run.sent == 0 {
		rep.failf("%d connections lost, the first: %v", run.disconnects, run.reason)
	}
	return rep, err
}

// visible publishes to each client's last filter until all have heard of it.
func (r *runner) visible() (time.Duration, error) {
	began := r.lastSuback
	r.startPhase(0, false)
	p := r.publishers[0]
	heard := func() bool {
		for _, s := range r.subs {
			if s.got == 0 {
				return false
			}
		}
		return true
	}
	for range 2000 {
		p.limit += uint32(len(r.subs))
		r.quota = uint64(p.limit)
		p.wake()
		r.until(10*time.Millisecond, heard)
		if r.err != nil {
			return 0, r.err
		}
		if heard() {
			break
		}
	}
	var last int64
	for _, s := range r.subs {
		if s.got == 0 {
			return 0, fmt.Errorf("client %s hears nothing on its last subscription", s.id)
		}
		last = max(last, s.firstAt)
	}
	r.until(5*time.Second, func() bool { return r.allDone() && r.delivered >= r.sent })
	return time.Duration(last - began), r.err
}
