package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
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

// appendRules appends the positions of the rules that match a TopicName, in order.
func (b *Bridge) appendRules(positions []int, name string) []int {
	for i := range b.outFilters.Matching(name) {
		positions = append(positions, b.outOf[i])
	}
	return slices.Compact(positions)
}

// valuesOf returns the values of the placeholders for a message.
func valuesOf(m *shoal.Message) func(name string) string {
	return func(name string) string {
		switch name {
		case "topic":
			return m.TopicName
		case "client":
			return m.Publisher
		}
		n, _ := strconv.Atoi(name) // parseTemplate has checked it
		return level(m.TopicName, n)
	}
}

// record returns the record for a message, or false if the rule leads to an invalid topic.
func (r *rule) record(m *shoal.Message, bridge string) (*record, bool) {
	value := valuesOf(m)
	topic, ok := kafkaTopic(r.topic.fill(value))
	if !ok {
		return nil, false
	}
	rec := &kgo.Record{Topic: topic, Value: m.Payload, Timestamp: m.Time()}
	if r.Key != NoKey {
		rec.Key = []byte(r.key.fill(value))
	}
	if r.Format == FormatJSON {
		rec.Value = encodeMessage(m)
	}
	if !r.NoHeaders {
		rec.Headers = headersOf(m, bridge)
	}
	return &record{Record: rec}, true
}

// hasOneTopic reports whether all records go to the same topic.
func (c *Config) hasOneTopic() bool {
	only := c.Events.Topic
	for _, o := range c.Out {
		only = cmp.Or(only, o.Topic)
		if o.Topic != only || strings.Contains(o.Topic, "${") {
			return false
		}
	}
	return true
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
	*running
	producer *producer
}

// runOut sends the messages in the bridge's session to Kafka. A bridge that only reads has a
// session too, for its dead letters. It is spread, so that no node seems to stand by.
func (r *running) runOut(ctx context.Context) error {
	cfg := &r.b.cfg
	filters := r.b.filters(r.h)
	sub, err := r.h.Subscribe(ctx, shoal.BridgeSubscription{
		Filters: filters, QoS: cfg.QoS, Buffer: cfg.Buffer, BufferBytes: cfg.BufferBytes,
		RetainAsPublished: true, Spread: cfg.Spread || len(filters) == 0, Inbox: len(cfg.Out) > 0,
	})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // cannot fail
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	o := &outgoing{running: r}
	o.producer, err = newProducer(ctx, r, fail)
	if err != nil {
		return err
	}
	err = o.run(ctx, sub)
	cause := context.Cause(ctx)
	o.producer.close(finishTime) // waits, so that records are not sent again that Kafka already has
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
		if !o.inbound.Resend(ctx, &m) {
			o.send(ctx, &m, o.records(&m))
		}
	}
}

// records returns the records for a message. Those of rules that lead to an invalid topic are
// empty. A dead letter gets only the record that was refused, because Kafka has the others.
func (o *outgoing) records(m *shoal.Message) (recs []*record) {
	if m.TopicName == o.h.Topic(eventTopic) {
		return []*record{o.eventRecord(m)}
	}
	rules := o.b.appendRules(make([]int, 0, 4), m.TopicName)
	// A message from another bridge whose topic matches no rule follows the first one.
	if len(rules) == 0 && m.Forwarded() && len(o.b.outs) > 0 {
		rules = append(rules, 0)
	}
	for _, i := range rules {
		rec, ok := o.b.outs[i].record(m, o.b.cfg.Name)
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

// eventRecord returns the record for an event.
func (o *outgoing) eventRecord(m *shoal.Message) *record {
	events := &o.b.cfg.Events
	key := []byte(eventKey(m))
	r := &record{Record: &kgo.Record{Topic: events.Topic, Key: key, Value: m.Payload}}
	if events.Format == FormatComqtt {
		return r
	}
	r.Timestamp = m.Time()
	r.Headers = []kgo.RecordHeader{idHeader(m)}
	r.truncate = func(cause error) bool {
		truncated, kind := delivery.Truncate(r.Value)
		if truncated == nil {
			return false
		}
		// A published event may be the only way on which its payload reaches Kafka. So the whole
		// event becomes a dead letter too, and that letter is never truncated.
		if kind == document.KindPublished {
			if _, resent := m.Refusal(); resent {
				return false
			}
			r.remainder = cause
		}
		r.Value = truncated
		return true
	}
	return r
}

// key tells the dead letters of one message apart.
func (r *record) key() string { return strconv.Itoa(r.rule) }

// refusal says why a record becomes a dead letter. err is nil if its topic is invalid.
func (r *record) refusal(err error) shoal.Refusal {
	if err == nil {
		reason := fmt.Sprintf("Out[%d] leads to a topic that Kafka does not allow", r.rule)
		return shoal.Refusal{Key: r.key(), Reason: reason}
	}
	if e, ok := errors.AsType[*kerr.Error](err); ok {
		err = e // without the sizes that the library adds
	}
	e := delivery.Error{
		Kind: kindOf(err),
		Err:  fmt.Errorf("kafka refuses the record (%w) for the topic: %q", err, r.Topic),
	}
	why := e.Refusal()
	why.Key = r.key()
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
		if first := refused.Load(); first != nil {
			delivery.DeadLetter(ctx, o.h, delivery.LetterTopic(o.h.Name()), m, *first)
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
			err = cmp.Or(err, rec.remainder)
			if err == nil {
				done(nil)
			} else {
				done(new(rec.refusal(err)))
			}
		}
		o.producer.add(rec)
	}
}
