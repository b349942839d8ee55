//go:build linux

package load

import (
	"context"
	"errors"
	"fmt"
)

// Pairs runs publishers that each have one subscriber on a topic of their own.
func Pairs(ctx context.Context, cfg Config) (*Report, error) {
	cfg.Subscribers = cfg.Publishers
	return traffic(ctx, cfg, 1, func(r *runner) {
		for i := range cfg.Publishers {
			topic := fmt.Sprintf("%s/%s/pairs/%d", cfg.Topic, r.id, i)
			r.subs = append(r.subs, r.newSubscriber(i, i, 1, topic))
			r.publishers = append(r.publishers, r.newPublisher(i, topic))
		}
	})
}

// FanIn runs many publishers below one topic, and subscribers of the whole tree.
func FanIn(ctx context.Context, cfg Config) (*Report, error) {
	fan := cfg.Subscribers
	if cfg.Share != "" {
		fan = 1
	}
	return traffic(ctx, cfg, fan, func(r *runner) {
		base := fmt.Sprintf("%s/%s/fanin", cfg.Topic, r.id)
		filter := base + "/#"
		if cfg.Share != "" {
			filter = "$share/" + cfg.Share + "/" + filter
			r.shared = make([]tracker, cfg.Publishers)
		}
		for i := range cfg.Subscribers {
			r.subs = append(r.subs, r.newSubscriber(i, 0, cfg.Publishers, filter))
		}
		for i := range cfg.Publishers {
			r.publishers = append(r.publishers, r.newPublisher(i, fmt.Sprintf("%s/%d", base, i)))
		}
	})
}

// FanOut runs publishers and subscribers on one topic.
func FanOut(ctx context.Context, cfg Config) (*Report, error) {
	return traffic(ctx, cfg, cfg.Subscribers, func(r *runner) {
		topic := fmt.Sprintf("%s/%s/fanout", cfg.Topic, r.id)
		for i := range cfg.Subscribers {
			r.subs = append(r.subs, r.newSubscriber(i, 0, cfg.Publishers, topic))
		}
		for i := range cfg.Publishers {
			r.publishers = append(r.publishers, r.newPublisher(i, topic))
		}
	})
}

// traffic is what those have in common. fan is the number of deliveries that
// each message must have.
func traffic(ctx context.Context, cfg Config, fan int, build func(r *runner)) (*Report, error) {
	rep := &Report{
		Title: fmt.Sprintf("%s: %d publishers, %d subscribers, QoS %d, %d bytes, MQTT %s",
			cfg.Scenario, cfg.Publishers, cfg.Subscribers, cfg.QoS, cfg.Size,
			versionName(cfg.Version)),
	}
	rep.describe(&cfg)
	run, err := run(ctx, cfg, func(r *runner) error {
		build(r)
		r.fan = fan
		if err := r.connectAll(); err != nil {
			return err
		}
		if err := r.subscribe(r.subs); err != nil {
			return err
		}
		r.settle()
		if cfg.Probe {
			took, err := r.probe()
			if err != nil {
				return err
			}
			rep.add("ready_ms", round(took.Seconds()*1e3, 1),
				"ms until every route carried a message")
		}
		if cfg.Warmup > 0 {
			if err := r.publish(0, cfg.Warmup); err != nil {
				return err
			}
		}
		stopBystander := func(*Report) error { return nil }
		if cfg.Bystander {
			stopBystander = startBystander(ctx, cfg)
		}
		r.usage.start()
		err := r.publish(cfg.Messages, cfg.Duration)
		r.usage.stop()
		err = errors.Join(err, stopBystander(rep))
		if err == nil {
			r.linger()
		}
		return err
	})
	if run == nil {
		return rep, err
	}
	rep.traffic(run)
	return rep, err
}

// connectAll connects the subscribers, then the publishers.
func (r *runner) connectAll() error {
	var list []*client
	for _, s := range r.subs {
		list = append(list, &s.client)
	}
	for _, p := range r.publishers {
		list = append(list, &p.client)
	}
	return r.connect(list)
}

func versionName(v byte) string {
	if v == 5 {
		return "5.0"
	}
	return "3.1.1"
}
