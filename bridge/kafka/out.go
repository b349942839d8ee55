package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/deadletter"
	"github.com/shoalmq/shoal/topics"
)

// rule is an Out with its parsed templates.
type rule struct {
	Out
	topic, key template
}

func newRule(o Out) rule {
	r := rule{Out: o}
	r.topic, _ = parseTemplate(o.Topic, outNames) // validate reports errors
	r.key, _ = parseTemplate(o.Key, outNames)
	return r
}

func (r *rule) matches(name string) bool {
	for _, f := range r.Filters {
		if topics.Match(f, name) {
			return true
		}
	}
	return false
}

// record returns the record for a message, or false if the rule leads to an invalid topic.
func (r *rule) record(m *shoal.Message, bridge string) (*record, bool) {
	value := func(name string) string {
		switch name {
		case "topic":
			return m.TopicName
		case "client":
			return m.Publisher
		}
		n, _ := strconv.Atoi(name) // parseTemplate has checked it
		return level(m.TopicName, n)
	}
	topic, ok := kafkaTopic(r.topic.fill(value))
	if !ok {
		return nil, false
	}
	rec := &kgo.Record{Topic: topic, Value: m.Payload}
	if r.Key != NoKey {
		rec.Key = []byte(r.key.fill(value))
	}
	if r.Format == FormatJSON {
		rec.Value = encodeMessage(m)
	}
	if !r.NoHeaders {
		rec.Headers = headersOf(m, bridge)
	}
	return &record{Record: rec, templated: strings.Contains(r.Topic, "${")}, true
}

// filters returns the TopicFilters to which the bridge subscribes.
func (b *Bridge) filters(h *shoal.BridgeHost) (list []string) {
	seen := make(map[string]bool)
	add := func(f string) {
		if !seen[f] {
			seen[f] = true
			list = append(list, f)
		}
	}
	for _, r := range b.outs {
		for _, f := range r.Filters {
			add(f)
		}
	}
	if b.cfg.Events.Topic != "" {
		add(h.Topic(eventTopic))
	}
	return list
}

// outgoing sends messages to Kafka.
type outgoing struct {
	b        *Bridge
	h        *shoal.BridgeHost
	producer *producer

	mu       sync.Mutex
	out      int       // messages that are being sent
	progress time.Time // time of the last acknowledgement, or when the first was sent
}

// runOut sends the messages in the bridge's session to Kafka.
func (b *Bridge) runOut(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{
		Filters: b.filters(h), QoS: b.cfg.QoS, Buffer: b.cfg.Buffer, BufferBytes: b.cfg.BufferBytes,
		RetainAsPublished: true, Spread: b.cfg.Spread, Inbox: len(b.outs) > 0,
	})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // cannot fail
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	o := &outgoing{b: b, h: h}
	o.producer, err = newProducer(&b.cfg, h.Logger(), fail)
	if err != nil {
		return err
	}
	watching := make(chan struct{})
	go func() {
		defer close(watching)
		o.watch(ctx)
	}()
	err = o.run(ctx, sub)
	cause := context.Cause(ctx)
	o.producer.close(finishTime) // waits, so that records are not sent again that Kafka already has
	fail(nil)
	<-watching
	if errors.Is(err, context.Canceled) && cause != nil {
		err = cause
	}
	return err
}

// finishTime is how long a bridge that is stopped waits for Kafka's acknowledgements.
const finishTime = 3 * time.Second

func (o *outgoing) run(ctx context.Context, sub *shoal.Subscription) error {
	for {
		m, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		o.send(ctx, &m, o.records(&m))
	}
}

// records returns the records for a message. Those of rules that lead to an invalid topic are
// empty. A dead letter gets only the record that was refused, because Kafka has the others.
func (o *outgoing) records(m *shoal.Message) (recs []*record) {
	if m.TopicName == o.h.Topic(eventTopic) {
		return []*record{{Record: &kgo.Record{
			Topic: o.b.cfg.Events.Topic, Key: []byte(eventKey(m)), Value: m.Payload,
		}}}
	}
	// A message from another bridge whose topic matches no rule follows the first one.
	unmatched := m.Forwarded() &&
		!slices.ContainsFunc(o.b.outs, func(r rule) bool { return r.matches(m.TopicName) })
	for i := range o.b.outs {
		r := &o.b.outs[i]
		if applies := r.matches(m.TopicName) || unmatched && i == 0; !applies {
			continue
		}
		rec, ok := r.record(m, o.b.cfg.Name)
		if !ok {
			rec = new(record)
		}
		rec.rule = i
		recs = append(recs, rec)
	}
	if why, resent := m.Refusal(); resent {
		// If that rule no longer applies, the rules have been changed, and all of them get it.
		if i := slices.IndexFunc(recs, func(r *record) bool { return r.key() == why.Key }); i >= 0 {
			return recs[i : i+1]
		}
	}
	return recs
}

// key tells the dead letters of one message apart.
func (r *record) key() string { return strconv.Itoa(r.rule) }

// refusal says why a record becomes a dead letter. err is nil if its topic is invalid.
func (r *record) refusal(err error) shoal.Refusal {
	why := shoal.Refusal{Key: r.key()}
	switch {
	case err == nil:
		why.Reason = fmt.Sprintf("Out[%d] leads to a topic that Kafka does not allow", r.rule)
		return why
	case isAny(err, kerr.UnknownTopicOrPartition, kerr.TopicAuthorizationFailed):
		why.Retry = shoal.RetryAlways
	default:
		why.Retry = shoal.RetryInDoubt
	}
	if e, ok := errors.AsType[*kerr.Error](err); ok {
		err = e // without the sizes that the library adds
	}
	why.Reason = fmt.Sprintf("kafka refuses the record (%v) for the topic: %q", err, r.Topic)
	return why
}

// send sends the records of a message. It acknowledges the message when each of them is in Kafka or
// has a dead letter.
func (o *outgoing) send(ctx context.Context, m *shoal.Message, recs []*record) {
	if len(recs) == 0 { // the subscription belongs to a rule that was removed
		if _, resent := m.Refusal(); resent {
			o.h.SetAside(m, shoal.Refusal{Reason: "no rule of Out matches the topic any more"})
		}
		m.Acknowledge()
		return
	}
	o.begin()
	var left atomic.Int32
	var refused atomic.Pointer[shoal.Refusal] // the first; only this one is published
	left.Store(int32(len(recs)))
	done := func(why *shoal.Refusal) {
		if why != nil && !refused.CompareAndSwap(nil, why) {
			o.h.SetAside(m, *why)
		}
		if left.Add(-1) > 0 {
			return
		}
		o.end()
		if first := refused.Load(); first != nil {
			deadletter.SetAside(ctx, o.h, deadletter.TopicOf(o.h.Name()), m, *first)
		} else {
			m.Acknowledge()
		}
	}
	for _, rec := range recs {
		if rec.Record == nil {
			done(new(rec.refusal(nil)))
			continue
		}
		rec.done = func(err error) {
			if err == nil {
				done(nil)
			} else {
				done(new(rec.refusal(err)))
			}
		}
		o.producer.add(rec)
	}
}

// begin and end count the messages that are being sent, so that watch can notice when Kafka is
// unavailable.
func (o *outgoing) begin() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.out++
	if o.out == 1 {
		o.progress = time.Now()
	}
}

func (o *outgoing) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.out--
	o.progress = time.Now()
}

// stuck returns the time since which nothing was acknowledged. ok is false if no message is being
// sent.
func (o *outgoing) stuck() (since time.Time, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.progress, o.out > 0
}

// awayAfter is the time without an acknowledgement after which Kafka is considered unavailable.
// This is logged once, and again when Kafka is available.
const awayAfter = 10 * time.Second

func (o *outgoing) watch(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	away := false
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		since, waits := o.stuck()
		waits = waits && time.Since(since) > awayAfter
		switch {
		case waits && !away:
			o.h.SetProblem(fmt.Errorf("kafka at %s acknowledges nothing",
				strings.Join(o.b.cfg.Brokers, ", ")))
			o.h.Logger().Warn("kafka acknowledges nothing; the bridge keeps trying, and messages wait in its session",
				"brokers", o.b.cfg.Brokers, "since", since)
		case !waits && away:
			o.h.SetProblem(nil)
			o.h.Logger().Info("kafka acknowledges again")
		}
		away = waits
	}
}
